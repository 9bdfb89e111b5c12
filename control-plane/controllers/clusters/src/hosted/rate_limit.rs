//! Rate limits per cloud account and region, whose clusters share the cloud's API quota. Reconciles are limited in concurrency
//! and start rate, and when the cloud throttles one cluster, all of them back off. Clusters whose last reconcile timed out have a
//! separate concurrency limit, so that they do not delay the others.

use std::{collections::HashMap, sync::Arc, time::Duration};

use evenkeel_cloud::transport::RateLimiter;
use evenkeel_shared::{backoff, hosted::Provider};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::Instant,
};

use super::credentials::SecretName;

/// The maximum number of concurrent reconciles per account and region.
const MAX_CONCURRENT: usize = 16;
/// The separate limit for clusters whose last reconcile timed out.
const MAX_CONCURRENT_SLOW: usize = 4;
/// The most reconciles that start in a second.
const STARTS_PER_SECOND: u32 = 20;
/// The upper bound of the first backoff. It doubles each time the cloud throttles again.
const INITIAL_BACKOFF: Duration = Duration::from_secs(2);
/// The cap on the exponential backoff.
const MAX_BACKOFF: Duration = Duration::from_mins(2);
/// The cap on a cloud's `Retry-After`.
const MAX_RETRY_AFTER: Duration = Duration::from_mins(15);

/// The scope of a cloud's API quota: a credential and a region, plus the project in GKE.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Account {
    pub provider: Provider,
    /// The credential's Secret, or `None` for the control plane's ambient credentials.
    pub secret: Option<SecretName>,
    pub project: String,
    pub location: String,
}

impl Account {
    /// Returns the account that a provider config uses.
    pub(crate) fn of(provider: Provider, config: &Value) -> Self {
        Self {
            provider,
            secret: SecretName::of(provider, config),
            project: config["projectID"].as_str().unwrap_or_default().to_owned(),
            location: provider.location(config).to_owned(),
        }
    }
}

/// The rate limits of all accounts in use.
#[derive(Debug, Default)]
pub struct AccountLimiter {
    limits: Mutex<HashMap<Account, Arc<Limits>>>,
}

#[derive(Debug)]
struct Limits {
    slots: Arc<Semaphore>,
    slow_slots: Arc<Semaphore>,
    starts: RateLimiter,
    rate: Mutex<RateState>,
}

#[derive(Debug, Default)]
struct RateState {
    /// The end of the current backoff, before which no reconcile starts.
    backoff_until: Option<Instant>,
    /// The number of consecutive times that the cloud has throttled.
    throttles: u32,
}

impl RateState {
    fn is_idle(&self, now: Instant) -> bool {
        self.throttles == 0 && self.backoff_until.is_none_or(|until| until <= now)
    }
}

/// The permission to run one reconcile. Dropping it frees the concurrency slot.
#[derive(Debug)]
pub struct Permit {
    _slot: OwnedSemaphorePermit,
    _limits: Arc<Limits>,
}

impl AccountLimiter {
    fn limits(&self, account: &Account) -> Arc<Limits> {
        let mut limits = self.limits.lock();
        if let Some(known) = limits.get(account) {
            return Arc::clone(known);
        }
        // Drop the limits of accounts that are not in use.
        let now = Instant::now();
        limits
            .retain(|_, limits| Arc::strong_count(limits) > 1 || !limits.rate.lock().is_idle(now));
        let new = Arc::new(Limits {
            slots: Arc::new(Semaphore::new(MAX_CONCURRENT)),
            slow_slots: Arc::new(Semaphore::new(MAX_CONCURRENT_SLOW)),
            starts: RateLimiter::new(STARTS_PER_SECOND, 1),
            rate: Mutex::default(),
        });
        limits.insert(account.clone(), Arc::clone(&new));
        new
    }

    /// Returns the remaining backoff of an account.
    pub(crate) fn remaining_backoff(&self, account: &Account) -> Duration {
        let limits = self.limits.lock().get(account).cloned();
        let backoff_until = limits.and_then(|limits| limits.rate.lock().backoff_until);
        backoff_until.map_or(Duration::ZERO, |until| {
            until.saturating_duration_since(Instant::now())
        })
    }

    /// Waits for a concurrency slot and for the rate limit. `slow` means that the cluster's last reconcile timed out.
    pub(crate) async fn acquire(&self, account: &Account, slow: bool) -> Option<Permit> {
        let limits = self.limits(account);
        let slots = if slow {
            &limits.slow_slots
        } else {
            &limits.slots
        };
        // The semaphore is never closed, so this does not fail.
        let slot = Arc::clone(slots).acquire_owned().await.ok()?;
        limits.starts.wait().await;
        Some(Permit {
            _slot: slot,
            _limits: limits,
        })
    }

    /// Starts or extends the account's backoff after the cloud throttled, and returns its length. That is `retry_after` plus an
    /// exponential delay scaled by `jitter`, a random number from 0 to 1.
    pub(crate) fn back_off(
        &self,
        account: &Account,
        retry_after: Option<Duration>,
        jitter: f64,
    ) -> Duration {
        let limits = self.limits(account);
        let mut rate = limits.rate.lock();
        let now = Instant::now();
        // Concurrent reconciles are throttled together, which counts as one time.
        if rate.backoff_until.is_none_or(|until| until <= now) {
            rate.throttles = rate.throttles.saturating_add(1);
        }
        let longest = backoff::exponential(
            INITIAL_BACKOFF,
            MAX_BACKOFF,
            rate.throttles.saturating_sub(1),
        );
        let retry_after = retry_after.unwrap_or_default().min(MAX_RETRY_AFTER);
        let until = now + retry_after + longest.mul_f64(jitter.clamp(0.0, 1.0));
        let until = rate
            .backoff_until
            .map_or(until, |backoff_until| backoff_until.max(until));
        rate.backoff_until = Some(until);
        until.saturating_duration_since(now)
    }

    /// Resets the exponential backoff after a response without throttling, unless a backoff is still in progress.
    pub(crate) fn reset_backoff(&self, account: &Account) {
        let limits = self.limits.lock().get(account).cloned();
        if let Some(limits) = limits {
            let mut rate = limits.rate.lock();
            if rate
                .backoff_until
                .is_none_or(|until| until <= Instant::now())
            {
                rate.throttles = 0;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn account(location: &str) -> Account {
        Account {
            provider: Provider::Eks,
            secret: None,
            project: String::new(),
            location: location.into(),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn concurrency_is_per_account_and_separate_for_slow_clusters() {
        let limiter = AccountLimiter::default();
        let (here, there) = (account("a"), account("b"));
        let mut held = Vec::new();
        for _ in 0..MAX_CONCURRENT_SLOW {
            held.push(limiter.acquire(&here, true).await);
        }
        let minute = Duration::from_mins(1);
        let slow = tokio::time::timeout(minute, limiter.acquire(&here, true));
        assert!(slow.await.is_err(), "slow ones wait for each other");
        for _ in 0..MAX_CONCURRENT {
            held.push(limiter.acquire(&here, false).await);
        }
        let more = tokio::time::timeout(minute, limiter.acquire(&here, false));
        assert!(more.await.is_err(), "concurrency is limited");
        let elsewhere = tokio::time::timeout(minute, limiter.acquire(&there, false));
        assert!(elsewhere.await.is_ok(), "another region has its own");
        held.clear();
        let again = tokio::time::timeout(minute, limiter.acquire(&here, false));
        assert!(again.await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn reconciles_start_at_a_bounded_rate() {
        let limiter = AccountLimiter::default();
        let began = Instant::now();
        for _ in 0..41 {
            limiter.acquire(&account("a"), false).await;
        }
        assert_eq!(began.elapsed(), Duration::from_secs(2));
    }

    #[tokio::test(start_paused = true)]
    async fn throttling_backs_off_the_whole_account() {
        let limiter = AccountLimiter::default();
        let (here, there) = (account("a"), account("b"));
        let seconds = Duration::from_secs;
        assert_eq!(limiter.back_off(&here, None, 0.5), seconds(1));
        assert_eq!(
            limiter.back_off(&here, None, 0.5),
            seconds(1),
            "counted once"
        );
        assert_eq!(limiter.remaining_backoff(&here), seconds(1));
        assert_eq!(limiter.remaining_backoff(&there), Duration::ZERO);
        tokio::time::advance(seconds(1)).await;
        assert_eq!(limiter.back_off(&here, None, 1.0), seconds(4), "it grows");
        assert_eq!(limiter.back_off(&here, Some(seconds(30)), 0.0), seconds(30));
        assert_eq!(
            limiter.back_off(&here, None, 0.0),
            seconds(30),
            "never shorter"
        );
        tokio::time::advance(seconds(30)).await;
        let day = Duration::from_hours(24);
        assert_eq!(limiter.back_off(&here, Some(day), 0.0), MAX_RETRY_AFTER);
        tokio::time::advance(MAX_RETRY_AFTER).await;
        limiter.reset_backoff(&here);
        assert_eq!(limiter.back_off(&here, None, 1.0), INITIAL_BACKOFF, "reset");
    }
}
