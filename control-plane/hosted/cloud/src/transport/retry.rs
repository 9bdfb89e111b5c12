//! Retries of a single request, with exponential backoff and a retry budget.

use std::{sync::Arc, time::Duration};

use evenkeel_hosted::provider::{Class, CloudError};
use evenkeel_shared::backoff;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::Instant;

/// The upper bound of the first backoff. It doubles with each retry.
const INITIAL_BACKOFF: Duration = Duration::from_millis(500);
/// The upper bound of any backoff.
const MAX_BACKOFF: Duration = Duration::from_secs(10);
/// The maximum number of attempts for one request.
const MAX_ATTEMPTS: u32 = 4;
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
/// Waits for the cloud's `Retry-After` between attempts, or else backs off exponentially with full jitter. If `Retry-After`
/// reaches past the deadline, returns the error at once, and the error carries the delay to the controller.
pub async fn with_retries<'a, T>(
    budget: &RetryBudget,
    kind: RequestKind,
    deadline: Duration,
    mut attempt: impl FnMut() -> BoxFuture<'a, Result<T, CloudError>>,
) -> Result<T, CloudError> {
    let end = Instant::now() + deadline;
    let mut attempts = 0;
    loop {
        let result = tokio::time::timeout_at(end, attempt()).await;
        let error = match result {
            Ok(Ok(value)) => {
                budget.refund();
                return Ok(value);
            }
            Ok(Err(error)) => error,
            Err(_) => return Err(super::TransportError::Late(deadline).told(kind)),
        };
        attempts += 1;
        let delay = error
            .retry_after
            .unwrap_or_else(|| jittered_backoff(attempts, rand::random()));
        let late = Instant::now() + delay >= end
            || (kind == RequestKind::Write && error.retry_after > Some(MAX_WRITE_WAIT));
        if attempts == MAX_ATTEMPTS || late || !is_retryable(&error.class, kind) || !budget.spend()
        {
            return Err(error);
        }
        tokio::time::sleep(delay).await;
    }
}

/// Returns whether another attempt is safe and may succeed.
fn is_retryable(class: &Class, kind: RequestKind) -> bool {
    match class {
        Class::Throttled | Class::Unavailable => true,
        Class::Unanswered => kind == RequestKind::Read,
        _ => false,
    }
}

/// Returns a backoff between zero and a bound that doubles with each attempt. `random` is between 0 and 1.
fn jittered_backoff(attempts: u32, random: f64) -> Duration {
    let bound = backoff::exponential(INITIAL_BACKOFF, MAX_BACKOFF, attempts - 1);
    bound.mul_f64(random.clamp(0.0, 1.0))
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
            let hang = with_retries(&budget, kind, MAX_BACKOFF, || {
                Box::pin(std::future::pending::<Result<(), CloudError>>())
            });
            let error = hang.await.expect_err("it hangs");
            assert_eq!((error.class, error.code.as_str()), (want, "timeout"));
            assert_eq!(start.elapsed(), MAX_BACKOFF);
        }
    }

    #[test]
    fn backoff_doubles_up_to_the_maximum() {
        let table = [(1, 500), (2, 1000), (3, 2000), (6, 10_000), (60, 10_000)];
        for (attempts, bound) in table {
            assert_eq!(
                jittered_backoff(attempts, 1.0),
                Duration::from_millis(bound),
                "{attempts}"
            );
            assert_eq!(
                jittered_backoff(attempts, 0.0),
                Duration::ZERO,
                "{attempts}"
            );
        }
    }
}
