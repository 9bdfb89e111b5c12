//! Response bodies: a single buffer, a list that is encoded while it is sent, a stream of watch events, or a relay's response.

use std::{
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use futures::{FutureExt as _, Stream, future::BoxFuture};
use http_body::{Body as HttpBody, Frame, SizeHint};
use tokio::sync::OwnedSemaphorePermit;

use super::{
    PriorityLevel, Server,
    gzip::GzipStream,
    memory::{PIECE_BYTES, Unread},
    relay::Relayed,
    watch_access::WatchAccess,
};
use crate::{audit::WatchAuditGuard, auth::UserInfo, render::list::ListEncoder};

/// The bytes that a list or a watch encodes in a row. Then it waits for a CPU slot, as a new request does. Otherwise, agents that all read
/// their Works at once would keep heartbeats waiting.
const BYTES_PER_TURN: usize = 128 << 10;

/// The body of a response.
pub struct Body {
    content: Content,
    server: Arc<Server>,
    /// Logs the end of a watch in the audit log when the body is dropped.
    audit_guard: Option<WatchAuditGuard>,
    pub(super) priority_level: PriorityLevel,
    bytes_in_turn: usize,
    next_turn: Option<BoxFuture<'static, ()>>,
    /// The compression of a list or a watch, until its last bytes are sent.
    gzip: Option<GzipStream>,
}

enum Content {
    Whole(Bytes),
    List(Box<ListEncoder>),
    /// A large buffer or list, and the number of its bytes that remain.
    Large(Unread, u64),
    Watch(Watch),
    Relayed(Box<Relayed>),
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
        user: Arc<UserInfo>,
        events: impl Stream<Item = Bytes> + Send + 'static,
        permit: OwnedSemaphorePermit,
    ) -> Self {
        server.metrics.watches.inc();
        let watch = Watch {
            events: Box::pin(server.memory.bound(user, Box::pin(events))),
            access: None,
            _permit: permit,
        };
        Self::new(server, Content::Watch(watch))
    }

    pub(super) fn relayed(server: &Arc<Server>, relayed: Relayed) -> Self {
        Self::new(server, Content::Relayed(Box::new(relayed)))
    }

    fn new(server: &Arc<Server>, content: Content) -> Self {
        Self {
            content,
            server: Arc::clone(server),
            audit_guard: None,
            priority_level: PriorityLevel::Others,
            bytes_in_turn: 0,
            next_turn: None,
            gzip: None,
        }
    }

    /// Compresses each line by itself while it is sent.
    pub(super) fn compress_lines(&mut self) {
        self.gzip = Some(GzipStream::default());
    }

    /// Returns what is sent for the next chunk of the content, or for its end.
    fn encode(&mut self, chunk: Option<Bytes>) -> Option<Bytes> {
        let Some(gzip) = &mut self.gzip else {
            return chunk;
        };
        if let Some(chunk) = chunk {
            return Some(gzip.push(&chunk));
        }
        if self.is_broken() {
            return None;
        }
        // A watch that has ended must not be polled again.
        if let Content::Watch(watch) = &mut self.content {
            watch.events = Box::pin(futures::stream::empty());
        }
        self.gzip.take().map(GzipStream::finish)
    }

    /// Counts a large buffer or list against the memory budget until its client has read it.
    pub(super) fn charge_to(&mut self, user: &Arc<UserInfo>) {
        let memory = &self.server.memory;
        self.content = match std::mem::replace(&mut self.content, Content::Whole(Bytes::new())) {
            Content::Whole(bytes) if bytes.len() > PIECE_BYTES => {
                let length = bytes.len();
                Content::Large(
                    memory.hold(user, length, std::iter::once(bytes)),
                    length as u64,
                )
            }
            Content::List(mut list) if list.held_bytes() > PIECE_BYTES => {
                let length = list.remaining();
                let held = list.held_bytes();
                let chunks = std::iter::from_fn(move || list.next_chunk());
                Content::Large(memory.hold(user, held, chunks), length)
            }
            small => small,
        };
    }

    /// Completes when the body may encode its next chunk.
    fn poll_turn(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let is_encoded = matches!(
            self.content,
            Content::List(_) | Content::Large(..) | Content::Watch(_)
        );
        if is_encoded && self.bytes_in_turn >= BYTES_PER_TURN {
            let turn = self.next_turn.get_or_insert_with(|| {
                let (server, level) = (Arc::clone(&self.server), self.priority_level);
                Box::pin(async move {
                    let levels = &server.priority_levels;
                    levels.run_with_cpu_slot(level, pin!(async {})).await;
                })
            });
            std::task::ready!(turn.poll_unpin(context));
            (self.bytes_in_turn, self.next_turn) = (0, None);
        }
        Poll::Ready(())
    }

    pub(crate) fn is_watch(&self) -> bool {
        matches!(self.content, Content::Watch(_))
    }

    /// Returns whether this is a watch, or a relayed stream that may last as long.
    pub(super) fn is_long_running(&self) -> bool {
        self.is_watch()
            || matches!(&self.content, Content::Relayed(relayed) if relayed.is_long_running)
    }

    /// Returns whether a body that has ended lacks a part.
    fn is_broken(&self) -> bool {
        match &self.content {
            Content::Relayed(relayed) => relayed.is_broken,
            Content::Large(_, remaining) => *remaining > 0,
            Content::Whole(_) | Content::List(_) | Content::Watch(_) => false,
        }
    }

    pub(super) fn is_relayed(&self) -> bool {
        matches!(self.content, Content::Relayed(_))
    }

    /// Completes when a relayed body must end early.
    pub(super) fn poll_cut_off(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let Content::Relayed(relayed) = &mut self.content else {
            return Poll::Pending;
        };
        if relayed.is_cut_off(&self.server, context) {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }

    /// Makes a watch or a relayed body continue only while its access is valid.
    pub(super) fn set_watch_access(&mut self, access: WatchAccess) {
        match &mut self.content {
            Content::Watch(watch) => watch.access = Some(Box::new(access)),
            Content::Relayed(relayed) => relayed.access = Some(access),
            Content::Whole(_) | Content::List(_) | Content::Large(..) => {}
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
        std::task::ready!(this.poll_turn(context));
        let chunk = match &mut this.content {
            Content::Whole(bytes) => Some(std::mem::take(bytes)).filter(|bytes| !bytes.is_empty()),
            Content::List(list) => list.next_chunk(),
            Content::Large(unread, remaining) => unread
                .next_piece()
                .inspect(|piece| *remaining -= piece.len() as u64),
            Content::Relayed(relayed) => {
                std::task::ready!(relayed.poll_chunk(&this.server, context))
            }
            Content::Watch(watch) => {
                let (access, server) = (watch.access.as_mut(), &this.server);
                match watch.events.as_mut().poll_next(context) {
                    Poll::Ready(events) => {
                        events.filter(|_| access.is_none_or(|access| access.allows_event(server)))
                    }
                    Poll::Pending => {
                        this.bytes_in_turn = 0;
                        if access.is_none_or(|access| access.is_valid_while_idle(server, context)) {
                            return Poll::Pending;
                        }
                        None
                    }
                }
            }
        };
        if let Some(chunk) = &chunk {
            this.bytes_in_turn = this.bytes_in_turn.saturating_add(chunk.len());
        }
        let chunk = this.encode(chunk);
        if let Some(chunk) = &chunk {
            this.server.metrics.sent_bytes.inc_by(chunk.len() as u64);
        }
        Poll::Ready(chunk.map(|chunk| Ok(Frame::data(chunk))))
    }

    fn is_end_stream(&self) -> bool {
        if self.gzip.is_some() {
            return false;
        }
        match &self.content {
            Content::Whole(bytes) => bytes.is_empty(),
            Content::List(list) => list.remaining() == 0,
            Content::Large(_, remaining) => *remaining == 0,
            Content::Watch(_) | Content::Relayed(_) => false,
        }
    }

    fn size_hint(&self) -> SizeHint {
        if self.gzip.is_some() {
            return SizeHint::new();
        }
        match &self.content {
            Content::Whole(bytes) => SizeHint::with_exact(bytes.len() as u64),
            Content::List(list) => SizeHint::with_exact(list.remaining()),
            Content::Large(_, remaining) => SizeHint::with_exact(*remaining),
            Content::Watch(_) | Content::Relayed(_) => SizeHint::new(),
        }
    }
}

/// A body on a connection. One that ended early fails here, which resets its stream.
pub(super) struct WireBody(pub Body);

impl HttpBody for WireBody {
    type Data = Bytes;
    type Error = std::io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        Poll::Ready(
            match std::task::ready!(Pin::new(&mut self.0).poll_frame(context)) {
                Some(Ok(frame)) => Some(Ok(frame)),
                None if self.0.is_broken() => Some(Err(std::io::ErrorKind::UnexpectedEof.into())),
                None => None,
            },
        )
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.0.size_hint()
    }
}
