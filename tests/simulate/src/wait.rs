//! Waiting for a condition with a deadline.

use std::{fmt::Display, time::Duration};

use tokio::time::Instant;

/// Interval between two checks.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Calls `check` until it returns `Ok`, and returns that value. Returns the last error at the deadline.
pub async fn within<T, E>(
    deadline: Duration,
    mut check: impl AsyncFnMut() -> Result<T, E>,
) -> Result<T, E> {
    let end = Instant::now() + deadline;
    loop {
        match check().await {
            Err(_) if Instant::now() < end => tokio::time::sleep(POLL_INTERVAL).await,
            result => return result,
        }
    }
}

/// Waits like [`within`], but panics with the last error at the deadline.
pub async fn eventually<T, E: Display>(
    what: &str,
    deadline: Duration,
    check: impl AsyncFnMut() -> Result<T, E>,
) -> T {
    within(deadline, check)
        .await
        .unwrap_or_else(|reason| panic!("{what}: not within {deadline:?}: {reason}"))
}

/// Calls `check` repeatedly for the duration `span`, and panics as soon as it returns `Err`.
pub async fn throughout<E: Display>(
    what: &str,
    span: Duration,
    mut check: impl AsyncFnMut() -> Result<(), E>,
) {
    let end = Instant::now() + span;
    while Instant::now() < end {
        if let Err(reason) = check().await {
            panic!("{what}: did not hold for {span:?}: {reason}");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
