//! Repeats a step of upkeep whose inputs are files or state blobs, which have no watch.

use std::time::Duration;

/// Runs `step` every `period` until the future is dropped. An error is logged once, until it changes or the step succeeds.
pub(super) async fn repeat<F>(action: &'static str, period: Duration, mut step: impl FnMut() -> F)
where
    F: Future<Output = Result<(), String>>,
{
    let mut last_error = None;
    loop {
        let error = step().await.err();
        if let Some(error) = error.as_ref().filter(|_| error != last_error) {
            tracing::warn!(%error, "failed to {action}, retrying");
        }
        last_error = error;
        tokio::time::sleep(period).await;
    }
}
