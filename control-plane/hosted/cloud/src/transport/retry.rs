//! Retries of a single request, with exponential backoff and a retry budget.

use std::{sync::Arc, time::Duration};

use backon::{ExponentialBuilder, Retryable as _};
use evenkeel_hosted::provider::{Class, CloudError};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::Instant;

/// The first backoff, to which jitter adds up to as much again. It doubles with each retry.
const INITIAL_BACKOFF: Duration = Duration::from_millis(250);
/// The maximum number of retries of one request.
const MAX_RETRIES: usize = 3;
/// A write that has to wait for longer is left to the reconciler, which shows the error and keeps to the windows.
const MAX_WRITE_WAIT: Duration = Duration::from_secs(5);
/// The capacity of a retry budget, in tenths of a retry.
const BUDGET_CAPACITY: u32 = 200;
/// The amount that a retry takes from the budget.
const RETRY_COST: u32 = 10;
/// The amount that a success returns to the budget.
const SUCCESS_REFUND: u32 = 1;

/// Whether a request is a read or a write, which determines when it may be retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestKind {
    /// The request is idempotent and is always safe to retry.
    Read,
    /// The request is retried only if it was certainly not applied.
    Write,
}

/// The retry budget of one account, which keeps retries from quadrupling the load on a failing cloud. Clones share it.
#[derive(Clone, Debug)]
pub struct RetryBudget(Arc<Mutex<u32>>);

impl Default for RetryBudget {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(BUDGET_CAPACITY)))
    }
}

impl RetryBudget {
    fn spend(&self) -> bool {
        let mut left = self.0.lock();
        let enough = *left >= RETRY_COST;
        if enough {
            *left -= RETRY_COST;
        }
        enough
    }

    fn refund(&self) {
        let mut left = self.0.lock();
        *left = (*left + SUCCESS_REFUND).min(BUDGET_CAPACITY);
    }
}

/// Calls `attempt` until it succeeds, the error is not retryable, the attempts or budget run out, or the deadline would pass.
/// Waits for the cloud's `Retry-After` between attempts, or else backs off exponentially with jitter. If `Retry-After`
/// reaches past the deadline, returns the error at once, and the error carries the delay to the controller.
pub(crate) async fn with_retries<'a, T>(
    budget: &RetryBudget,
    kind: RequestKind,
    deadline: Duration,
    mut attempt: impl FnMut() -> BoxFuture<'a, Result<T, CloudError>>,
) -> Result<T, CloudError> {
    let end = Instant::now() + deadline;
    let timed_attempt = || {
        let result = tokio::time::timeout_at(end, attempt());
        async move {
            result
                .await
                .unwrap_or_else(|_| Err(super::TransportError::Late(deadline).told(kind)))
        }
    };
    let next_delay = |error: &CloudError, backoff: Option<Duration>| {
        let delay = error.retry_after.unwrap_or(backoff?);
        let is_late = Instant::now() + delay >= end
            || (kind == RequestKind::Write && error.retry_after > Some(MAX_WRITE_WAIT));
        if is_late || !budget.spend() {
            return None;
        }
        Some(delay)
    };
    let backoff = ExponentialBuilder::new()
        .with_min_delay(INITIAL_BACKOFF)
        .with_max_times(MAX_RETRIES)
        .with_jitter();
    let value = timed_attempt
        .retry(backoff)
        .when(|error| is_retryable(&error.class, kind))
        .adjust(next_delay)
        .await?;
    budget.refund();
    Ok(value)
}

/// Returns whether another attempt is safe and may succeed.
fn is_retryable(class: &Class, kind: RequestKind) -> bool {
    match class {
        Class::Throttled | Class::Unavailable => true,
        Class::Unanswered => kind == RequestKind::Read,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(class: Class, retry_after: Option<u64>) -> CloudError {
        CloudError {
            class,
            code: "c".into(),
            message: "m".into(),
            retry_after: retry_after.map(Duration::from_secs),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_retryable_errors_are_retried() {
        let forbidden = Class::Forbidden("eks:DescribeCluster".into());
        let table = [
            (
                "a throttled read",
                RequestKind::Read,
                Class::Throttled,
                None,
                4,
            ),
            (
                "a throttled write",
                RequestKind::Write,
                Class::Throttled,
                None,
                4,
            ),
            (
                "an unreachable cloud",
                RequestKind::Write,
                Class::Unavailable,
                None,
                4,
            ),
            (
                "a lost response to a read",
                RequestKind::Read,
                Class::Unanswered,
                None,
                4,
            ),
            (
                "a lost response to a write",
                RequestKind::Write,
                Class::Unanswered,
                None,
                1,
            ),
            (
                "an invalid request",
                RequestKind::Read,
                Class::Invalid,
                None,
                1,
            ),
            (
                "a missing permission",
                RequestKind::Read,
                forbidden,
                None,
                1,
            ),
            ("a busy cluster", RequestKind::Write, Class::Busy, None, 1),
            (
                "a rejected credential",
                RequestKind::Read,
                Class::Credentials,
                None,
                1,
            ),
            (
                "Retry-After within the deadline",
                RequestKind::Read,
                Class::Throttled,
                Some(10),
                4,
            ),
            (
                "Retry-After past the deadline",
                RequestKind::Read,
                Class::Throttled,
                Some(90),
                1,
            ),
        ];
        for (name, kind, class, after, want) in table {
            let mut attempts = 0;
            let deadline = Duration::from_mins(1);
            let got = with_retries(&RetryBudget::default(), kind, deadline, || {
                attempts += 1;
                let error = error(class.clone(), after);
                Box::pin(async { Err::<(), _>(error) })
            })
            .await;
            assert_eq!(attempts, want, "{name}");
            let got = got.expect_err(name);
            assert_eq!(
                got,
                error(class, after),
                "{name}: the last error comes back"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn failures_drain_the_budget_and_successes_refill_it() {
        let budget = RetryBudget::default();
        let mut attempts = 0;
        for _ in 0..100 {
            let deadline = Duration::from_mins(2);
            let got = with_retries(&budget, RequestKind::Read, deadline, || {
                attempts += 1;
                Box::pin(async { Err::<(), _>(error(Class::Unavailable, None)) })
            });
            got.await.expect_err("the cloud is unavailable");
        }
        assert_eq!(attempts, 100 + BUDGET_CAPACITY / RETRY_COST);
        for _ in 0..RETRY_COST {
            let healthy = with_retries(&budget, RequestKind::Read, INITIAL_BACKOFF, || {
                Box::pin(async { Ok::<_, CloudError>(()) })
            });
            healthy.await.expect("the cloud is healthy");
        }
        assert!(budget.spend());
        assert!(!budget.spend());
    }

    #[tokio::test(start_paused = true)]
    async fn a_hanging_attempt_ends_with_the_deadline() {
        let table = [
            (RequestKind::Read, Class::Unavailable),
            (RequestKind::Write, Class::Unanswered),
        ];
        for (kind, want) in table {
            let start = Instant::now();
            let budget = RetryBudget::default();
            let hang = with_retries(&budget, kind, MAX_WRITE_WAIT, || {
                Box::pin(std::future::pending::<Result<(), CloudError>>())
            });
            let error = hang.await.expect_err("it hangs");
            assert_eq!((error.class, error.code.as_str()), (want, "timeout"));
            assert_eq!(start.elapsed(), MAX_WRITE_WAIT);
        }
    }
}
