//! Retries of a single request, with exponential backoff and a retry budget.

use std::{sync::Arc, time::Duration};

use evenkeel_hosted::provider::{Class, CloudError};
use evenkeel_shared::backoff;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::Instant;

/// The upper bound of the first backoff. It doubles with each retry.
const FIRST: Duration = Duration::from_millis(500);
/// The upper bound of any backoff.
const LAST: Duration = Duration::from_secs(10);
/// The maximum number of attempts for one request.
const ATTEMPTS: u32 = 4;
/// The capacity of a retry budget, in tenths of a retry.
const FULL: u32 = 200;
/// The amount that a retry takes from the budget.
const COST: u32 = 10;
/// The amount that a success returns to the budget.
const REFUND: u32 = 1;

/// Whether a request is a read or a write, which determines when it may be retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The request is idempotent and is always safe to retry.
    Read,
    /// The request is retried only if it was certainly not applied.
    Write,
}

/// The retry budget of one account, which keeps retries from quadrupling the load on a failing cloud. Clones share it.
#[derive(Clone, Debug)]
pub struct Budget(Arc<Mutex<u32>>);

impl Default for Budget {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(FULL)))
    }
}

impl Budget {
    fn spend(&self) -> bool {
        let mut left = self.0.lock();
        let enough = *left >= COST;
        if enough {
            *left -= COST;
        }
        enough
    }

    fn refund(&self) {
        let mut left = self.0.lock();
        *left = (*left + REFUND).min(FULL);
    }
}

/// Calls `attempt` until it succeeds, the error is not retryable, the attempts or budget run out, or the deadline would pass.
/// Waits for the cloud's `Retry-After` between attempts, or else backs off exponentially with full jitter. If `Retry-After`
/// reaches past the deadline, returns the error at once, and the error carries the delay to the controller.
pub async fn call<'a, T>(
    budget: &Budget,
    kind: Kind,
    deadline: Duration,
    mut attempt: impl FnMut() -> BoxFuture<'a, Result<T, CloudError>>,
) -> Result<T, CloudError> {
    let end = Instant::now() + deadline;
    let mut made = 0;
    loop {
        let answer = tokio::time::timeout_at(end, attempt()).await;
        let error = match answer {
            Ok(Ok(value)) => {
                budget.refund();
                return Ok(value);
            }
            Ok(Err(error)) => error,
            Err(_) => return Err(super::Failure::Late(deadline).told(kind)),
        };
        made += 1;
        let pause = error
            .retry_after
            .unwrap_or_else(|| jitter(made, rand::random()));
        let late = Instant::now() + pause >= end;
        if made == ATTEMPTS || late || !is_worth_it(&error.class, kind) || !budget.spend() {
            return Err(error);
        }
        tokio::time::sleep(pause).await;
    }
}

/// Returns whether another attempt is safe and may succeed.
fn is_worth_it(class: &Class, kind: Kind) -> bool {
    match class {
        Class::Throttled | Class::Unavailable => true,
        Class::Unanswered => kind == Kind::Read,
        _ => false,
    }
}

/// Returns a backoff between zero and a bound that doubles with each attempt. `random` is between 0 and 1.
fn jitter(made: u32, random: f64) -> Duration {
    let bound = backoff::exponential(FIRST, LAST, made - 1);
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
    async fn what_is_tried_again() {
        let forbidden = Class::Forbidden("eks:DescribeCluster".into());
        let table = [
            ("a throttled read", Kind::Read, Class::Throttled, None, 4),
            ("a throttled write", Kind::Write, Class::Throttled, None, 4),
            (
                "an unreachable cloud",
                Kind::Write,
                Class::Unavailable,
                None,
                4,
            ),
            (
                "a lost response to a read",
                Kind::Read,
                Class::Unanswered,
                None,
                4,
            ),
            (
                "a lost response to a write",
                Kind::Write,
                Class::Unanswered,
                None,
                1,
            ),
            ("an invalid request", Kind::Read, Class::Invalid, None, 1),
            ("a missing permission", Kind::Read, forbidden, None, 1),
            ("a busy cluster", Kind::Write, Class::Busy, None, 1),
            (
                "a rejected credential",
                Kind::Read,
                Class::Credentials,
                None,
                1,
            ),
            (
                "Retry-After within the deadline",
                Kind::Read,
                Class::Throttled,
                Some(10),
                4,
            ),
            (
                "Retry-After past the deadline",
                Kind::Read,
                Class::Throttled,
                Some(90),
                1,
            ),
        ];
        for (name, kind, class, after, want) in table {
            let mut made = 0;
            let deadline = Duration::from_mins(1);
            let got = call(&Budget::default(), kind, deadline, || {
                made += 1;
                let error = error(class.clone(), after);
                Box::pin(async { Err::<(), _>(error) })
            })
            .await;
            assert_eq!(made, want, "{name}");
            let got = got.expect_err(name);
            assert_eq!(
                got,
                error(class, after),
                "{name}: the last error comes back"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_ill_cloud_spends_the_budget_and_a_well_one_fills_it() {
        let budget = Budget::default();
        let mut made = 0;
        for _ in 0..100 {
            let deadline = Duration::from_mins(2);
            let got = call(&budget, Kind::Read, deadline, || {
                made += 1;
                Box::pin(async { Err::<(), _>(error(Class::Unavailable, None)) })
            });
            got.await.expect_err("the cloud is unavailable");
        }
        assert_eq!(made, 100 + FULL / COST);
        for _ in 0..COST {
            let well = call(&budget, Kind::Read, FIRST, || {
                Box::pin(async { Ok::<_, CloudError>(()) })
            });
            well.await.expect("the cloud is healthy");
        }
        assert!(budget.spend());
        assert!(!budget.spend());
    }

    #[tokio::test(start_paused = true)]
    async fn a_hanging_attempt_ends_with_the_deadline() {
        let table = [
            (Kind::Read, Class::Unavailable),
            (Kind::Write, Class::Unanswered),
        ];
        for (kind, want) in table {
            let start = Instant::now();
            let budget = Budget::default();
            let hang = call(&budget, kind, LAST, || {
                Box::pin(std::future::pending::<Result<(), CloudError>>())
            });
            let error = hang.await.expect_err("it hangs");
            assert_eq!((error.class, error.code.as_str()), (want, "timeout"));
            assert_eq!(start.elapsed(), LAST);
        }
    }

    #[test]
    fn pauses_double_up_to_a_bound() {
        let table = [(1, 500), (2, 1000), (3, 2000), (6, 10_000), (60, 10_000)];
        for (made, most) in table {
            assert_eq!(jitter(made, 1.0), Duration::from_millis(most), "{made}");
            assert_eq!(jitter(made, 0.0), Duration::ZERO, "{made}");
        }
    }
}
