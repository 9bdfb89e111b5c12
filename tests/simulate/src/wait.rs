//! Waiting for a condition with a deadline.

use std::{fmt::Display, time::Duration};

use tokio::time::Instant;

/// Sleeps between two checks, for longer the longer the wait has lasted. The checks of a slow test would otherwise slow it further.
async fn pause(start: Instant) {
    let interval = start.elapsed() / 4;
    tokio::time::sleep(interval.clamp(Duration::from_millis(50), Duration::from_millis(250))).await;
}

/// Calls `check` until it returns `Ok`, and returns that value. Returns the last error at the deadline.
pub async fn within<T, E>(
    deadline: Duration,
    mut check: impl AsyncFnMut() -> Result<T, E>,
) -> Result<T, E> {
    let start = Instant::now();
    loop {
        let checked = Instant::now();
        match check().await {
            Err(_) if start.elapsed() < deadline => {
                // A costly check leaves the processor to what it waits for at least half of the time.
                tokio::time::sleep(checked.elapsed().min(Duration::from_secs(2))).await;
                pause(start).await;
            }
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
    let start = Instant::now();
    while start.elapsed() < span {
        if let Err(reason) = check().await {
            panic!("{what}: did not hold for {span:?}: {reason}");
        }
        pause(start).await;
    }
}
