//! Watches and watch events.

use std::{
    fmt,
    future::poll_fn,
    sync::Arc,
    task::{Context, Poll},
};

use crate::{
    Object, Revision, Scope,
    cache::{Cache, Missed, queue::Queue},
};

/// The type of a watch event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventKind {
    Added,
    Modified,
    Deleted,
}

/// One change to an object. For a deletion, `object` is the last state with the revision of the deletion.
#[derive(Clone, Debug)]
pub struct Event {
    pub kind: EventKind,
    pub object: Arc<Object>,
    /// The state before the change, if known. It is unknown in events replayed to a watch that starts before the ring buffer of
    /// recent events, or before this process started. That replay has only the last change of each object, and `kind` is relative
    /// to the state at the watch's start revision.
    pub previous: Option<Arc<Object>>,
    /// Equal to `object.revision`. A volatile write does not advance it.
    pub revision: Revision,
}

/// The watcher's queue overflowed and events were dropped. The client must relist.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the watcher is too slow and events were dropped")]
pub struct Lagged;

/// A subscription to changes. Dropping it unsubscribes.
pub struct Watch {
    cache: Arc<Cache>,
    queue: Arc<Queue>,
    scope: Scope,
    after: Revision,
    /// The revision of the last event delivered from the queue.
    last_delivered: Revision,
    /// The events between the start revision and the moment of subscription.
    backlog: std::vec::IntoIter<Missed>,
}

impl Watch {
    pub(crate) fn new(
        cache: Arc<Cache>,
        queue: Arc<Queue>,
        scope: Scope,
        after: Revision,
        backlog: Vec<Missed>,
    ) -> Self {
        Self {
            cache,
            queue,
            scope,
            after,
            last_delivered: Revision(0),
            backlog: backlog.into_iter(),
        }
    }

    /// Returns the next event in revision order, or `None` after the store was closed or [`Lagged`] was returned. This method is
    /// cancel-safe.
    pub async fn next(&mut self) -> Option<Result<Event, Lagged>> {
        poll_fn(|cx| self.poll_next(cx)).await
    }

    /// Polls for the [`next`](Self::next) event.
    pub fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Event, Lagged>>> {
        if let Some(missed) = self.backlog.next() {
            if self.backlog.len() == 0 {
                self.backlog = Vec::new().into_iter();
            }
            return Poll::Ready(Some(Ok(missed.into_event())));
        }
        let polled = self.queue.poll(cx);
        if let Poll::Ready(Some(Ok(event))) = &polled {
            self.last_delivered = event.revision;
        }
        polled.map(|event| event.map(|event| event.map(Arc::unwrap_or_clone)))
    }

    /// Returns the revision for a bookmark: every event up to it has been delivered. Returns `None` while events are queued, and
    /// while the start revision is still in the future.
    pub fn progress(&self) -> Option<Revision> {
        // Read the revision before checking the queue, because events are queued before their revision is published.
        let published = self.cache.revision().max(self.last_delivered);
        let drained = self.backlog.len() == 0 && self.queue.is_drained();
        (drained && published >= self.after).then_some(published)
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.cache.unsubscribe(&self.scope, &self.queue);
    }
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch")
            .field("scope", &self.scope)
            .field("after", &self.after)
            .finish_non_exhaustive()
    }
}
