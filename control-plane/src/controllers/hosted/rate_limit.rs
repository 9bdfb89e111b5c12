//! Rate limits per cloud account and region, whose clusters share the cloud's API quota. Reconciles are limited in concurrency
//! and start rate, and when the cloud throttles one cluster, all of them back off. Clusters whose last reconcile timed out have a
//! separate concurrency limit, so that they do not delay the others.

use std::{collections::HashMap, sync::Arc, time::Duration};

use evenkeel_shared::{backoff, hosted::Provider};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::Instant,
};

use super::credentials::SecretName;

/// The maximum number of concurrent reconciles per account and region.
const PLACES: usize = 16;
/// The separate limit for clusters whose last reconcile timed out.
const SLOW_PLACES: usize = 4;
/// The minimum time between the starts of two reconciles, which allows 20 per second.
const SPACING: Duration = Duration::from_millis(50);
/// The upper bound of the first backoff. It doubles each time the cloud throttles again.
const FIRST_PAUSE: Duration = Duration::from_secs(2);
/// The cap on the exponential backoff.
const LAST_PAUSE: Duration = Duration::from_mins(2);
/// The cap on a cloud's `Retry-After`.
const LONGEST_ASKED: Duration = Duration::from_mins(15);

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
    pub fn of(provider: Provider, config: &Value) -> Self {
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
pub struct Accounts {
    limits: Mutex<HashMap<Account, Arc<Limits>>>,
}

#[derive(Debug)]
struct Limits {
    places: Arc<Semaphore>,
    slow_places: Arc<Semaphore>,
    pace: Mutex<Pace>,
}

#[derive(Debug, Default)]
struct Pace {
    /// The earliest time at which the next reconcile may start.
    next: Option<Instant>,
    /// The end of the current backoff, before which no reconcile starts.
    paused: Option<Instant>,
    /// The number of consecutive times that the cloud has throttled.
    throttles: u32,
}

impl Pace {
    fn is_idle(&self, now: Instant) -> bool {
        self.throttles == 0 && self.paused.is_none_or(|until| until <= now)
    }
}

/// The permission to run one reconcile. Dropping it frees the concurrency slot.
#[derive(Debug)]
pub struct Permit {
    _place: OwnedSemaphorePermit,
    _limits: Arc<Limits>,
}

impl Accounts {
    fn limits(&self, account: &Account) -> Arc<Limits> {
        let mut limits = self.limits.lock();
        if let Some(known) = limits.get(account) {
            return Arc::clone(known);
        }
        // Drop the limits of accounts that are not in use.
        let now = Instant::now();
        limits
            .retain(|_, limits| Arc::strong_count(limits) > 1 || !limits.pace.lock().is_idle(now));
        let new = Arc::new(Limits {
            places: Arc::new(Semaphore::new(PLACES)),
            slow_places: Arc::new(Semaphore::new(SLOW_PLACES)),
            pace: Mutex::default(),
        });
        limits.insert(account.clone(), Arc::clone(&new));
        new
    }

    /// Returns the remaining backoff of an account.
    pub fn pause(&self, account: &Account) -> Duration {
        let limits = self.limits.lock().get(account).cloned();
        let paused = limits.and_then(|limits| limits.pace.lock().paused);
        paused.map_or(Duration::ZERO, |until| {
            until.saturating_duration_since(Instant::now())
        })
    }

    /// Waits for a concurrency slot and for the rate limit. `slow` means that the cluster's last reconcile timed out.
    pub async fn enter(&self, account: &Account, slow: bool) -> Option<Permit> {
        let limits = self.limits(account);
        let places = if slow {
            &limits.slow_places
        } else {
            &limits.places
        };
        // The semaphore is never closed, so this does not fail.
        let place = Arc::clone(places).acquire_owned().await.ok()?;
        let begin = {
            let mut pace = limits.pace.lock();
            let now = Instant::now();
            let begin = pace.next.map_or(now, |next| next.max(now));
            pace.next = Some(begin + SPACING);
            begin
        };
        tokio::time::sleep_until(begin).await;
        Some(Permit {
            _place: place,
            _limits: limits,
        })
    }

    /// Starts or extends the account's backoff after the cloud throttled, and returns its length. That is `retry_after` plus an
    /// exponential delay scaled by `jitter`, a random number from 0 to 1.
    pub fn throttled(&self, account: &Account, asked: Option<Duration>, draw: f64) -> Duration {
        let limits = self.limits(account);
        let mut pace = limits.pace.lock();
        let now = Instant::now();
        // Concurrent reconciles are throttled together, which counts as one time.
        if pace.paused.is_none_or(|until| until <= now) {
            pace.throttles = pace.throttles.saturating_add(1);
        }
        let longest =
            backoff::exponential(FIRST_PAUSE, LAST_PAUSE, pace.throttles.saturating_sub(1));
        let asked = asked.unwrap_or_default().min(LONGEST_ASKED);
        let until = now + asked + longest.mul_f64(draw.clamp(0.0, 1.0));
        let until = pace.paused.map_or(until, |paused| paused.max(until));
        pace.paused = Some(until);
        until.saturating_duration_since(now)
    }

    /// Resets the exponential backoff after a response without throttling, unless a backoff is still in progress.
    pub fn answered(&self, account: &Account) {
        let limits = self.limits.lock().get(account).cloned();
        if let Some(limits) = limits {
            let mut pace = limits.pace.lock();
            if pace.paused.is_none_or(|until| until <= Instant::now()) {
                pace.throttles = 0;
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
    async fn places_are_of_one_account_and_slow_ones_are_apart() {
        let accounts = Accounts::default();
        let (here, there) = (account("a"), account("b"));
        let mut held = Vec::new();
        for _ in 0..SLOW_PLACES {
            held.push(accounts.enter(&here, true).await);
        }
        let minute = Duration::from_mins(1);
        let slow = tokio::time::timeout(minute, accounts.enter(&here, true));
        assert!(slow.await.is_err(), "slow ones wait for each other");
        for _ in 0..PLACES {
            held.push(accounts.enter(&here, false).await);
        }
        let more = tokio::time::timeout(minute, accounts.enter(&here, false));
        assert!(more.await.is_err(), "concurrency is limited");
        let elsewhere = tokio::time::timeout(minute, accounts.enter(&there, false));
        assert!(elsewhere.await.is_ok(), "another region has its own");
        held.clear();
        let again = tokio::time::timeout(minute, accounts.enter(&here, false));
        assert!(again.await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn turns_begin_at_a_bounded_rate() {
        let accounts = Accounts::default();
        let began = Instant::now();
        for _ in 0..41 {
            accounts.enter(&account("a"), false).await;
        }
        assert_eq!(began.elapsed(), Duration::from_secs(2));
    }

    #[tokio::test(start_paused = true)]
    async fn throttling_pauses_the_account() {
        let accounts = Accounts::default();
        let (here, there) = (account("a"), account("b"));
        let seconds = Duration::from_secs;
        assert_eq!(accounts.throttled(&here, None, 0.5), seconds(1));
        assert_eq!(
            accounts.throttled(&here, None, 0.5),
            seconds(1),
            "counted once"
        );
        assert_eq!(accounts.pause(&here), seconds(1));
        assert_eq!(accounts.pause(&there), Duration::ZERO);
        tokio::time::advance(seconds(1)).await;
        assert_eq!(accounts.throttled(&here, None, 1.0), seconds(4), "it grows");
        assert_eq!(
            accounts.throttled(&here, Some(seconds(30)), 0.0),
            seconds(30)
        );
        assert_eq!(
            accounts.throttled(&here, None, 0.0),
            seconds(30),
            "never shorter"
        );
        tokio::time::advance(seconds(30)).await;
        let day = Duration::from_hours(24);
        assert_eq!(accounts.throttled(&here, Some(day), 0.0), LONGEST_ASKED);
        tokio::time::advance(LONGEST_ASKED).await;
        accounts.answered(&here);
        assert_eq!(accounts.throttled(&here, None, 1.0), FIRST_PAUSE, "reset");
    }
}
