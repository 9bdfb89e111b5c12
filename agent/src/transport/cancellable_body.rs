//! A response body that can be cancelled, so that watches end and restart on the new server after a server switch.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

/// A response body that ends early when its token is cancelled.
pub(crate) struct CancellableBody {
    body: Incoming,
    cancelled: Option<Pin<Box<WaitForCancellationFutureOwned>>>,
}

impl CancellableBody {
    /// Wraps a body. Without a `cancelled` token, the body is passed through unchanged.
    pub(crate) fn new(body: Incoming, cancelled: Option<CancellationToken>) -> Self {
        Self {
            body,
            cancelled: cancelled.map(|cancelled| Box::pin(cancelled.cancelled_owned())),
        }
    }
}

impl Body for CancellableBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        if let Some(cancelled) = &mut self.cancelled
            && cancelled.as_mut().poll(context).is_ready()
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
