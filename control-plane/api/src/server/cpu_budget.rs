//! Keeps costly requests from delaying cheap ones, such as heartbeats.
//!
//! A costly request leaves the runtime's worker threads before it computes, and only one request per processor does so at a time.
//! Each user runs one costly request at a time, and has a budget of CPU time. Members of `system:masters` have neither limit.

use std::{
    collections::HashMap,
    future::poll_fn,
    num::NonZeroUsize,
    pin::{Pin, pin},
    sync::Arc,
    task::Poll,
    thread::available_parallelism,
    time::Duration,
};

use evenkeel_runtime::off_worker_thread;
use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};
use tokio::{sync::Semaphore, time::Instant};

use super::{PriorityLevel, Server};
use crate::{
    auth::{MASTERS, UserInfo},
    status::StatusError,
};

/// A request is costly if its body and the object that it names have this many bytes together.
const COSTLY_BYTES: usize = 64 << 10;
/// After a request that took this much CPU time, the user's next ones count as costly whatever their size.
const COSTLY_TIME: Duration = Duration::from_millis(20);
/// How long they count as costly.
const COSTLY_FOR: Duration = Duration::from_secs(10);
/// A user who has been idle may use this duration's worth of the budget at once.
const BURST: Duration = Duration::from_secs(40);
/// The default share of one processor that a user may use over time.
pub const DEFAULT_CORES_PER_IDENTITY: f64 = 0.5;

/// The CPU time that users have spent on requests.
pub(super) struct CpuBudget {
    /// The processors that one user may use on average. 0 disables the budget.
    cores: f64,
    slots: Semaphore,
    /// Only users with a recent costly request have an account.
    accounts: Mutex<HashMap<String, Arc<Account>>>,
}

struct Account {
    running: Semaphore,
    state: Mutex<AccountState>,
}

struct AccountState {
    /// The time at which the budget is fully restored if the user sends nothing more.
    refilled_at: Instant,
    costly_until: Instant,
}

impl Server {
    /// Runs the computation of a request: a costly one within its user's CPU budget, any other with a CPU slot of its level. `bytes`
    /// is the size of its input, by which alone a heartbeat is judged.
    pub(super) async fn compute<T, F>(
        &self,
        (user, level): (&UserInfo, PriorityLevel),
        bytes: usize,
        work: Pin<&mut F>,
    ) -> Result<T, StatusError>
    where
        F: Future<Output = Result<T, StatusError>>,
    {
        let budget = &self.cpu_budget;
        if bytes >= COSTLY_BYTES || (level != PriorityLevel::Heartbeats && budget.was_costly(user))
        {
            return budget.run_costly(user, work).await?;
        }
        let work = pin!(budget.run_cheap(user, work));
        self.priority_levels.run_with_cpu_slot(level, work).await
    }
}

impl CpuBudget {
    pub(super) fn new(cores: f64) -> Self {
        Self {
            cores,
            slots: Semaphore::new(available_parallelism().map_or(1, NonZeroUsize::get)),
            accounts: Mutex::default(),
        }
    }

    /// Returns whether a recent request of the user took much CPU time.
    pub(crate) fn was_costly(&self, user: &UserInfo) -> bool {
        let is_recent = |account: &Arc<Account>| account.state.lock().costly_until > Instant::now();
        self.accounts.lock().get(&user.name).is_some_and(is_recent)
    }

    /// Runs a request that is expected to be cheap. If it is not, its user is charged and its next requests count as costly.
    pub(crate) async fn run_cheap<F: Future>(
        &self,
        user: &UserInfo,
        mut work: Pin<&mut F>,
    ) -> F::Output {
        poll_fn(|context| {
            let started = thread_time();
            let polled = work.as_mut().poll(context);
            let used = thread_time().saturating_sub(started);
            if used >= COSTLY_TIME {
                self.charge(&self.account(user), used);
            }
            polled
        })
        .await
    }

    /// Runs a costly request off the worker threads.
    ///
    /// # Errors
    /// Fails with 429 if the user's budget is used up.
    pub(crate) async fn run_costly<F: Future>(
        &self,
        user: &UserInfo,
        mut work: Pin<&mut F>,
    ) -> Result<F::Output, StatusError> {
        let account = self.account(user);
        // The semaphores are never closed.
        let mut running = None;
        if !user.is_in(MASTERS) {
            running = Some(account.running.acquire().await);
            let debt = account
                .state
                .lock()
                .refilled_at
                .saturating_duration_since(Instant::now());
            if let Some(wait) = debt.checked_sub(BURST) {
                let seconds = u32::try_from(wait.as_secs() + 1).unwrap_or(u32::MAX);
                return Err(StatusError::busy_for(
                    "your requests have used too much CPU time, please try again later",
                    seconds,
                ));
            }
        }
        // The first poll does nearly all of the computation. The later ones wait for the store.
        let mut permits = Some((running, self.slots.acquire().await));
        let output = poll_fn(|context| -> Poll<F::Output> {
            let polled = off_worker_thread(|| {
                let started = thread_time();
                let polled = work.as_mut().poll(context);
                self.charge(&account, thread_time().saturating_sub(started));
                polled
            });
            permits = None;
            polled
        });
        Ok(output.await)
    }

    fn account(&self, user: &UserInfo) -> Arc<Account> {
        let (mut accounts, now) = (self.accounts.lock(), Instant::now());
        if let Some(account) = accounts.get(&user.name) {
            return Arc::clone(account);
        }
        accounts.retain(|_, account| {
            let state = account.state.lock();
            Arc::strong_count(account) > 1 || state.refilled_at.max(state.costly_until) > now
        });
        let account = Arc::new(Account {
            running: Semaphore::new(1),
            state: Mutex::new(AccountState {
                refilled_at: now,
                costly_until: now,
            }),
        });
        accounts.insert(user.name.clone(), Arc::clone(&account));
        account
    }

    fn charge(&self, account: &Account, used: Duration) {
        let (mut state, now) = (account.state.lock(), Instant::now());
        if used >= COSTLY_TIME {
            state.costly_until = now + COSTLY_FOR;
        }
        if let Ok(refill_time) = Duration::try_from_secs_f64(used.as_secs_f64() / self.cores) {
            state.refilled_at = state.refilled_at.max(now) + refill_time;
        }
    }
}

/// Returns the CPU time of the current thread. Unlike the wall clock, it does not charge a user for a busy machine.
fn thread_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use super::*;

    fn user(name: &str, group: &str) -> UserInfo {
        UserInfo {
            name: name.into(),
            groups: vec![group.into()],
            ..UserInfo::default()
        }
    }

    fn compute(time: Duration) -> impl Future<Output = ()> {
        poll_fn(move |_| {
            let end = thread_time() + time;
            while thread_time() < end {}
            Poll::Ready(())
        })
    }

    #[tokio::test(start_paused = true)]
    async fn a_used_up_budget_rejects_only_its_user_until_it_is_refilled() {
        // At this share, 50 ms of CPU time take 50 s to refill.
        let budget = CpuBudget::new(0.001);
        let [alice, bob, admin] = [user("alice", "a"), user("bob", "b"), user("admin", MASTERS)];
        for user in [&alice, &admin] {
            assert!(!budget.was_costly(user));
            budget
                .run_cheap(user, pin!(compute(Duration::from_millis(50))))
                .await;
            assert!(budget.was_costly(user));
        }
        let rejected = budget.run_costly(&alice, pin!(async {})).await.unwrap_err();
        assert_eq!(rejected.code, 429);
        for user in [&bob, &admin] {
            budget.run_costly(user, pin!(async {})).await.unwrap();
        }
        tokio::time::sleep(Duration::from_secs(rejected.retry_after.unwrap().into())).await;
        budget.run_costly(&alice, pin!(async {})).await.unwrap();
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_during_a_costly_request() {
        let (sender, receiver) = std::sync::mpsc::channel();
        let costly = tokio::spawn(async move {
            let work = async move {
                tokio::spawn(async move { sender.send(()) });
                receiver.recv_timeout(Duration::from_secs(10))
            };
            CpuBudget::new(1.0)
                .run_costly(&user("alice", "a"), pin!(work))
                .await
        });
        assert_eq!(costly.await.unwrap(), Ok(Ok(())));
    }
}
