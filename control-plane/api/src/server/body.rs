//! Bodies of answers: a few bytes, a list that is made while it is sent, or a stream of events.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use futures::Stream;
use http_body::{Body as HttpBody, Frame, SizeHint};
use tokio::sync::OwnedSemaphorePermit;

use super::{Server, handle::authenticate, peer::Peer};
use crate::{
    audit::Ending,
    auth::{UserInfo, chain},
    render::list::ListBytes,
};

/// The body of an answer.
pub struct Body {
    content: Content,
    server: Arc<Server>,
    /// Goes into the audit log when the body is dropped.
    ending: Option<Ending>,
}

enum Content {
    Whole(Bytes),
    List(Box<ListBytes>),
    Watch(Watch),
}

/// A watch, and its place among the open ones, which it gives back when it is dropped.
struct Watch {
    events: Pin<Box<dyn Stream<Item = Bytes> + Send>>,
    asker: Option<Box<Asker>>,
    _place: OwnedSemaphorePermit,
}

/// Who opened a watch with a certificate. They are told nothing more once it does not say so any more.
struct Asker {
    peer: Arc<Peer>,
    user: Arc<UserInfo>,
    /// That of the authenticators when they were last asked.
    edition: Option<u64>,
}

impl Asker {
    fn is_still(&mut self, server: &Server) -> bool {
        let edition = Some(chain::edition(&server.authenticators));
        if edition == self.edition {
            return true;
        }
        let is_still = authenticate(server, &self.peer, None).is_ok_and(|user| user == self.user);
        if is_still {
            self.edition = edition;
        }
        is_still
    }
}

impl Body {
    pub(super) fn whole(server: &Arc<Server>, bytes: impl Into<Bytes>) -> Self {
        Self::new(server, Content::Whole(bytes.into()))
    }

    pub(super) fn list(server: &Arc<Server>, list: ListBytes) -> Self {
        Self::new(server, Content::List(Box::new(list)))
    }

    pub(super) fn watch(
        server: &Arc<Server>,
        events: impl Stream<Item = Bytes> + Send + 'static,
        place: OwnedSemaphorePermit,
    ) -> Self {
        server.metrics.watches.inc();
        let watch = Watch {
            events: Box::pin(events),
            asker: None,
            _place: place,
        };
        Self::new(server, Content::Watch(watch))
    }

    fn new(server: &Arc<Server>, content: Content) -> Self {
        Self {
            content,
            server: Arc::clone(server),
            ending: None,
        }
    }

    pub(crate) fn is_watch(&self) -> bool {
        matches!(self.content, Content::Watch(_))
    }

    /// Whose watch it is: it goes on for as long as the certificate of the connection is theirs.
    pub(super) fn opened_by(&mut self, peer: Arc<Peer>, user: Arc<UserInfo>) {
        if let Content::Watch(watch) = &mut self.content {
            watch.asker = Some(Box::new(Asker {
                peer,
                user,
                edition: None,
            }));
        }
    }

    /// What is dropped with the body.
    pub(crate) fn when_it_ends(&mut self, ending: Ending) {
        self.ending = Some(ending);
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
                let events = std::task::ready!(watch.events.as_mut().poll_next(context));
                let asker = &mut watch.asker;
                events.filter(|_| {
                    asker
                        .as_mut()
                        .is_none_or(|asker| asker.is_still(&this.server))
                })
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
