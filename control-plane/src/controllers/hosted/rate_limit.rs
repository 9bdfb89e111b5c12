//! Clusters of one account in one region share the cloud's limits: so many of them have a turn at a time, turns begin at
//! a bounded rate, and when the cloud throttles one, all of them pause. Those whose cloud did not answer in time share
//! places of their own, so that they make nobody else wait.

use std::{collections::HashMap, sync::Arc, time::Duration};

use evenkeel_shared::{backoff, hosted::Provider};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::Instant,
};

use super::credentials::SecretName;

/// Turns at a time in one account and region.
const PLACES: usize = 16;
/// The same of clusters whose cloud did not answer in time.
const SLOW_PLACES: usize = 4;
/// Between the beginnings of two turns: 20 a second.
const SPACING: Duration = Duration::from_millis(50);
/// The pause after the first throttling is up to this; it doubles with each.
const FIRST_PAUSE: Duration = Duration::from_secs(2);
/// The longest pause of our own.
const LAST_PAUSE: Duration = Duration::from_mins(2);
/// The longest that a cloud can make us wait by its Retry-After.
const LONGEST_ASKED: Duration = Duration::from_mins(15);

/// What shares a cloud's limits: a credential in a region, and in GKE a project.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Account {
    pub provider: Provider,
    /// `None`: the identity of the surroundings.
    pub secret: Option<SecretName>,
    pub project: String,
    pub location: String,
}

impl Account {
    /// Of a config.
    pub fn of(provider: Provider, config: &Value) -> Self {
        Self {
            provider,
            secret: SecretName::of(provider, config),
            project: config["projectID"].as_str().unwrap_or_default().to_owned(),
            location: provider.location(config).to_owned(),
        }
    }
}

/// All accounts that have clusters with a turn.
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
    /// The next turn begins at this moment at the earliest.
    next: Option<Instant>,
    /// Nobody has a turn before.
    paused: Option<Instant>,
    /// Throttled answers in a row.
    throttles: u32,
}

impl Pace {
    fn is_idle(&self, now: Instant) -> bool {
        self.throttles == 0 && self.paused.is_none_or(|until| until <= now)
    }
}

/// A turn's place; free again when it is dropped.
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
        // Those of accounts that nobody uses any more.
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

    /// How long an account pauses yet.
    pub fn pause(&self, account: &Account) -> Duration {
        let limits = self.limits.lock().get(account).cloned();
        let paused = limits.and_then(|limits| limits.pace.lock().paused);
        paused.map_or(Duration::ZERO, |until| {
            until.saturating_duration_since(Instant::now())
        })
    }

    /// Waits for a place, and for the moment to begin. `slow`: the cloud did not answer this cluster in time the last time.
    pub async fn enter(&self, account: &Account, slow: bool) -> Option<Permit> {
        let limits = self.limits(account);
        let places = if slow {
            &limits.slow_places
        } else {
            &limits.places
        };
        // It is never closed; without it there would be no turn.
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

    /// The cloud throttled: everybody of the account pauses for a while that grows, drawn at random (`draw`, 0 to 1), and
    /// for no less than what the cloud asks for.
    pub fn throttled(&self, account: &Account, asked: Option<Duration>, draw: f64) -> Duration {
        let limits = self.limits(account);
        let mut pace = limits.pace.lock();
        let now = Instant::now();
        // Turns that were under way together are throttled together: that is once.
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

    /// The cloud answered without throttling.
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
        assert!(more.await.is_err(), "there are so many places");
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
            "that is once"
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
        assert_eq!(accounts.throttled(&here, None, 1.0), FIRST_PAUSE, "anew");
    }
}
