//! The event queue of one watcher. Ten thousand agents hold a few watches each, so an idle queue must be small: it allocates
//! nothing before the first event and frees its buffer after a burst.

use std::{
    collections::VecDeque,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use parking_lot::Mutex;

use crate::{Event, Lagged, Revision};

/// The largest capacity, in events, that a drained queue keeps. A larger buffer is freed.
const MAX_IDLE_CAPACITY: usize = 8;

/// A bounded queue of the events that one watcher has not received yet.
pub(crate) struct Queue {
    state: Mutex<State>,
    /// The start revision of the watch. Events at or before it are skipped.
    after: Revision,
    capacity: usize,
}

struct State {
    events: VecDeque<Arc<Event>>,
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
    pub fn new(after: Revision, capacity: usize) -> Self {
        Self {
            state: Mutex::new(State {
                events: VecDeque::new(),
                waker: None,
                phase: Phase::Open,
            }),
            after,
            capacity,
        }
    }

    /// Appends an event unless `revision` is at or before the start revision. Returns `false` if the queue overflowed or ended.
    pub fn push(&self, event: &Arc<Event>, revision: Revision, wakers: &mut Vec<Waker>) -> bool {
        if revision <= self.after {
            return true;
        }
        let mut state = self.state.lock();
        if state.phase != Phase::Open {
            return false;
        }
        let has_capacity = state.events.len() < self.capacity;
        if has_capacity {
            state.events.push_back(Arc::clone(event));
        } else {
            state.phase = Phase::Lagged;
            state.events = VecDeque::new();
        }
        wakers.extend(state.waker.take());
        has_capacity
    }

    pub fn poll(&self, cx: &Context<'_>) -> Poll<Option<Result<Arc<Event>, Lagged>>> {
        let mut state = self.state.lock();
        if let Some(event) = state.events.pop_front() {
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
    pub fn is_drained(&self) -> bool {
        let state = self.state.lock();
        state.events.is_empty() && state.phase == Phase::Open
    }

    /// Stops accepting events. Queued events are still delivered.
    pub fn close(&self) -> Option<Waker> {
        let mut state = self.state.lock();
        if state.phase == Phase::Open {
            state.phase = Phase::Ended;
        }
        state.waker.take()
    }
}
