//! Response bodies: a single buffer, a list that is encoded while it is sent, or a stream of watch events.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use futures::Stream;
use http_body::{Body as HttpBody, Frame, SizeHint};
use tokio::sync::OwnedSemaphorePermit;

use super::{Server, watch_access::WatchAccess};
use crate::{audit::WatchAuditGuard, render::list::ListEncoder};

/// The body of a response.
pub struct Body {
    content: Content,
    server: Arc<Server>,
    /// Logs the end of a watch in the audit log when the body is dropped.
    audit_guard: Option<WatchAuditGuard>,
}

enum Content {
    Whole(Bytes),
    List(Box<ListEncoder>),
    Watch(Watch),
}

/// A watch stream, with the permit that counts it against `max_watches` until it is dropped.
struct Watch {
    events: Pin<Box<dyn Stream<Item = Bytes> + Send>>,
    access: Option<Box<WatchAccess>>,
    _permit: OwnedSemaphorePermit,
}

impl Body {
    pub(super) fn whole(server: &Arc<Server>, bytes: impl Into<Bytes>) -> Self {
        Self::new(server, Content::Whole(bytes.into()))
    }

    pub(super) fn list(server: &Arc<Server>, list: ListEncoder) -> Self {
        Self::new(server, Content::List(Box::new(list)))
    }

    pub(super) fn watch(
        server: &Arc<Server>,
        events: impl Stream<Item = Bytes> + Send + 'static,
        permit: OwnedSemaphorePermit,
    ) -> Self {
        server.metrics.watches.inc();
        let watch = Watch {
            events: Box::pin(events),
            access: None,
            _permit: permit,
        };
        Self::new(server, Content::Watch(watch))
    }

    fn new(server: &Arc<Server>, content: Content) -> Self {
        Self {
            content,
            server: Arc::clone(server),
            audit_guard: None,
        }
    }

    pub(crate) fn is_watch(&self) -> bool {
        matches!(self.content, Content::Watch(_))
    }

    /// Makes a watch continue only while its access is valid.
    pub(super) fn set_watch_access(&mut self, access: WatchAccess) {
        if let Content::Watch(watch) = &mut self.content {
            watch.access = Some(Box::new(access));
        }
    }

    /// Attaches the guard that logs the end of a watch when the body is dropped.
    pub(crate) fn set_audit_guard(&mut self, audit_guard: WatchAuditGuard) {
        self.audit_guard = Some(audit_guard);
    }
}

impl Drop for Body {
    fn drop(&mut self) {
        if self.is_watch() {
            self.server.metrics.watches.dec();
        }
    }
}

impl HttpBody for Body {
    type Data = Bytes;
    type Error = std::convert::Infallible;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let this = self.get_mut();
        let chunk = match &mut this.content {
            Content::Whole(bytes) => Some(std::mem::take(bytes)).filter(|bytes| !bytes.is_empty()),
            Content::List(list) => list.next_chunk(),
            Content::Watch(watch) => {
                let (access, server) = (watch.access.as_mut(), &this.server);
                match watch.events.as_mut().poll_next(context) {
                    Poll::Ready(events) => {
                        events.filter(|_| access.is_none_or(|access| access.is_valid(server)))
                    }
                    Poll::Pending => {
                        if access.is_none_or(|access| access.is_valid_while_idle(server, context)) {
                            return Poll::Pending;
                        }
                        None
                    }
                }
            }
        };
        if let Some(chunk) = &chunk {
            this.server.metrics.sent_bytes.inc_by(chunk.len() as u64);
        }
        Poll::Ready(chunk.map(|chunk| Ok(Frame::data(chunk))))
    }

    fn is_end_stream(&self) -> bool {
        match &self.content {
            Content::Whole(bytes) => bytes.is_empty(),
            Content::List(list) => list.remaining() == 0,
            Content::Watch(_) => false,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.content {
            Content::Whole(bytes) => SizeHint::with_exact(bytes.len() as u64),
            Content::List(list) => SizeHint::with_exact(list.remaining()),
            Content::Watch(_) => SizeHint::new(),
        }
    }
}
