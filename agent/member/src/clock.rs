//! The agent's only access to the wall clock. Decision functions take `now` as an argument.

use jiff::Timestamp;

/// Returns the wall-clock time, for timestamps in API objects. Timeouts and thresholds use tokio's monotonic clock.
#[expect(
    clippy::disallowed_methods,
    reason = "the agent's only access to the wall clock"
)]
pub fn now() -> Timestamp {
    Timestamp::now()
}
