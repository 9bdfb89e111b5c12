//! The event queue of one watcher. Ten thousand agents hold a few watches each, so an idle queue must be small: it allocates
//! nothing before the first event and frees its buffer after a burst.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::{
    collections::VecDeque,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use parking_lot::Mutex;

use crate::{Event, Lagged, Revision};

/// The largest capacity, in events, that a drained queue keeps. A larger buffer is freed.
const MAX_IDLE_CAPACITY: usize = 8;

/// The bytes of the events in all queues of the process, beyond which a queue that is behind overflows.
fn max_total_bytes() -> usize {
    (crate::memory::limit() / 8).min(1 << 30)
}

/// The bytes from which a queue counts as behind. Only such a queue adds to [`TOTAL_BYTES`], so that others share no cache line.
const BEHIND_BYTES: usize = 256 << 10;
static TOTAL_BYTES: AtomicUsize = AtomicUsize::new(0);

fn size(event: &Event) -> usize {
    event.object.json.len() + event.previous.as_ref().map_or(0, |one| one.json.len())
}

impl State {
    fn set_bytes(&mut self, bytes: usize) {
        let counted = |bytes: usize| if bytes < BEHIND_BYTES { 0 } else { bytes };
        let (before, after) = (
            counted(std::mem::replace(&mut self.bytes, bytes)),
            counted(bytes),
        );
        if before != after {
            TOTAL_BYTES.fetch_add(after.wrapping_sub(before), Ordering::Relaxed);
        }
    }
}

impl Drop for State {
    fn drop(&mut self) {
        self.set_bytes(0);
    }
}

/// A bounded queue of the events that one watcher has not received yet.
pub(crate) struct Queue {
    state: Mutex<State>,
    /// The start revision of the watch. Events at or before it are skipped.
    after: Revision,
    capacity: usize,
}

struct State {
    events: VecDeque<Arc<Event>>,
    bytes: usize,
    waker: Option<Waker>,
    phase: Phase,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Open,
    /// The queue overflowed, and the watcher has not received the error yet.
    Lagged,
    /// The queue accepts no more events.
    Ended,
}

impl Queue {
    pub(crate) fn new(after: Revision, capacity: usize) -> Self {
        Self {
            state: Mutex::new(State {
                events: VecDeque::new(),
                bytes: 0,
                waker: None,
                phase: Phase::Open,
            }),
            after,
            capacity,
        }
    }

    /// Appends an event unless `revision` is at or before the start revision. Returns `false` if the queue overflowed or ended.
    pub(crate) fn push(
        &self,
        event: &Arc<Event>,
        revision: Revision,
        wakers: &mut Vec<Waker>,
    ) -> bool {
        if revision <= self.after {
            return true;
        }
        let mut state = self.state.lock();
        if state.phase != Phase::Open {
            return false;
        }
        let is_behind = state.bytes >= BEHIND_BYTES && state.events.len() > 1;
        let has_capacity = state.events.len() < self.capacity
            && !(is_behind && TOTAL_BYTES.load(Ordering::Relaxed) > max_total_bytes());
        let bytes = if has_capacity {
            state.bytes + size(event)
        } else {
            0
        };
        state.set_bytes(bytes);
        if has_capacity {
            state.events.push_back(Arc::clone(event));
        } else {
            state.phase = Phase::Lagged;
            state.events = VecDeque::new();
        }
        wakers.extend(state.waker.take());
        has_capacity
    }

    pub(crate) fn poll(&self, cx: &Context<'_>) -> Poll<Option<Result<Arc<Event>, Lagged>>> {
        let mut state = self.state.lock();
        if let Some(event) = state.events.pop_front() {
            let bytes = state.bytes - size(&event);
            state.set_bytes(bytes);
            if state.events.is_empty() && state.events.capacity() > MAX_IDLE_CAPACITY {
                state.events = VecDeque::new();
            }
            return Poll::Ready(Some(Ok(event)));
        }
        match state.phase {
            Phase::Open => {
                match &mut state.waker {
                    Some(waker) => waker.clone_from(cx.waker()),
                    empty => *empty = Some(cx.waker().clone()),
                }
                Poll::Pending
            }
            Phase::Lagged => {
                state.phase = Phase::Ended;
                Poll::Ready(Some(Err(Lagged)))
            }
            Phase::Ended => Poll::Ready(None),
        }
    }

    /// Returns whether the queue is empty and still open.
    pub(crate) fn is_drained(&self) -> bool {
        let state = self.state.lock();
        state.events.is_empty() && state.phase == Phase::Open
    }

    /// Stops accepting events. Queued events are still delivered.
    pub(crate) fn close(&self) -> Option<Waker> {
        let mut state = self.state.lock();
        if state.phase == Phase::Open {
            state.phase = Phase::Ended;
        }
        state.waker.take()
    }
}
