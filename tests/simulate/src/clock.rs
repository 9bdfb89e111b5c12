//! Wall clock access for this crate, and a manual clock for tests.

use std::{sync::Arc, time::Duration};

use jiff::Timestamp;
use parking_lot::Mutex;

/// Returns the current system time.
#[expect(
    clippy::disallowed_methods,
    reason = "the only place where this crate reads the wall clock"
)]
pub fn now() -> Timestamp {
    Timestamp::now()
}

/// Returns the current time of a clock that is skewed by `seconds`.
pub fn now_off_by(seconds: i64) -> Timestamp {
    now()
        .checked_add(jiff::SignedDuration::from_secs(seconds))
        .unwrap_or_else(|_| now())
}

/// Returns the time since `then`, or zero if `then` is in the future.
pub fn since(then: Timestamp) -> Duration {
    now()
        .duration_since(then)
        .try_into()
        .unwrap_or(Duration::ZERO)
}

/// A wall clock that advances only when the test tells it to. Clones share the same time.
#[derive(Clone, Debug)]
pub struct ManualClock(Arc<Mutex<Timestamp>>);

impl ManualClock {
    /// Creates a clock that is set to `at`.
    pub fn new(at: Timestamp) -> Self {
        Self(Arc::new(Mutex::new(at)))
    }

    /// Returns the clock's current time.
    pub fn now(&self) -> Timestamp {
        *self.0.lock()
    }

    /// Advances the clock by `time`.
    pub fn advance(&self, time: Duration) {
        *self.0.lock() += time;
    }

    /// Returns a function that reads this clock, for the code under test.
    pub fn shared(&self) -> Arc<dyn Fn() -> Timestamp + Send + Sync> {
        let clock = self.clone();
        Arc::new(move || clock.now())
    }
}
