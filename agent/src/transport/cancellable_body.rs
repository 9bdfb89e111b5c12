//! The body of an answer, which ends early when the agent goes to another server: what is watched is watched there.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

/// See the [module](self).
pub struct Ending {
    body: Incoming,
    left: Option<Pin<Box<WaitForCancellationFutureOwned>>>,
}

impl Ending {
    /// With `left` it ends when that is cancelled.
    pub fn new(body: Incoming, left: Option<CancellationToken>) -> Self {
        Self {
            body,
            left: left.map(|left| Box::pin(left.cancelled_owned())),
        }
    }
}

impl Body for Ending {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        if let Some(left) = &mut self.left
            && left.as_mut().poll(context).is_ready()
        {
            return Poll::Ready(None);
        }
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
