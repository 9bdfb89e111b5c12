//! The wall clock and the monotonic clock of this process.

use std::{sync::Arc, time::Duration};

use evenkeel_api::auth;
use jiff::Timestamp;
use tokio::time::Instant;

/// Returns the wall-clock time, for timestamps and certificates. Heartbeat ages use [`Stopwatch`], which cannot jump.
#[expect(
    clippy::disallowed_methods,
    reason = "the only place that reads the wall clock"
)]
pub fn now() -> Timestamp {
    Timestamp::now()
}

/// Returns the wall-clock time in microseconds, at which an epoch of the store's revisions starts.
pub fn now_micros() -> u64 {
    u64::try_from(now().as_microsecond()).unwrap_or(0)
}

/// Returns the wall clock as an injectable function.
pub fn wall() -> auth::Clock {
    Arc::new(now)
}

/// A monotonic clock that measures from its start. Tests control it by pausing tokio's time.
#[derive(Clone, Copy, Debug)]
pub struct Stopwatch {
    origin: Instant,
}

impl Stopwatch {
    /// Starts a stopwatch at the current instant.
    pub fn start() -> Self {
        Self {
            origin: Instant::now(),
        }
    }

    /// Returns the time since the start.
    pub fn read(&self) -> Duration {
        self.origin.elapsed()
    }
}

/// Returns the start of the second after `now`. Certificate times are whole seconds, so this is later than any issued so far.
pub fn next_second(now: jiff::Timestamp) -> jiff::Timestamp {
    jiff::Timestamp::from_second(now.as_second() + 1).unwrap_or(now)
}
