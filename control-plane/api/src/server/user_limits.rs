//! Per-user concurrency and rate limits, so that one client in a tight loop cannot starve the others.
//!
//! The rate limit allows a burst of a few seconds. Heartbeats are counted separately from a user's other requests, so that a
//! throttled agent can still renew its lease. Members of `system:masters` are exempt, as in Kubernetes, so that an operator
//! always has access.

use std::{
    collections::{HashMap, hash_map::RandomState},
    hash::BuildHasher,
    net::IpAddr,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::{
    limits::Limits,
    metrics::{Metrics, RejectionLabels},
    priority::PriorityLevel,
};
use crate::{
    auth::{ANONYMOUS, MASTERS, UserInfo},
    status::StatusError,
};

/// The burst allowance: after a pause, a user may send this duration's worth of requests at once.
const BURST: Duration = Duration::from_secs(4);
/// The maximum number of tracked users, at 24 bytes each. Further users share the limits of one entry.
const MAX_TRACKED_USERS: usize = 1 << 17;
/// Idle entries are swept when the table has grown to this size, or to twice its size after the last sweep if that is more.
const MIN_SWEEP_SIZE: usize = 1 << 10;
/// The minimum interval between sweeps of a full table.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// The key of the entry that new users share while the table is full.
const OVERFLOW_KEY: u64 = 0;

/// The limiter of per-user concurrency and request rate.
pub(super) struct UserLimiter {
    hasher: RandomState,
    max_in_flight: Option<u32>,
    /// The interval between two requests at the sustained rate.
    interval: Option<Duration>,
    table: Mutex<UsageTable>,
}

struct UsageTable {
    usage: HashMap<u64, Usage>,
    sweep_at_size: usize,
    last_sweep: Instant,
}

struct Usage {
    in_flight: u32,
    /// The time at which the user's burst allowance is fully restored if it sends nothing more.
    refilled_at: Instant,
}

impl UserLimiter {
    pub(super) fn new(limits: &Limits) -> Self {
        let positive = |count: usize| u32::try_from(count).ok().filter(|count| *count > 0);
        Self {
            hasher: RandomState::new(),
            max_in_flight: positive(limits.max_in_flight_per_identity),
            interval: positive(limits.max_rate_per_identity)
                .map(|rate| Duration::from_secs(1) / rate),
            table: Mutex::new(UsageTable {
                usage: HashMap::new(),
                sweep_at_size: MIN_SWEEP_SIZE,
                last_sweep: Instant::now(),
            }),
        }
    }

    /// Counts a request until the returned permit is dropped. Anonymous clients are identified by `address`.
    ///
    /// # Errors
    /// Fails with 429 and a Retry-After if the user has exceeded a limit.
    pub(super) fn try_acquire<'a>(
        &'a self,
        user: &UserInfo,
        address: Option<IpAddr>,
        lane: PriorityLevel,
        metrics: &Metrics,
    ) -> Result<Option<UserPermit<'a>>, StatusError> {
        let is_unlimited = self.max_in_flight.is_none() && self.interval.is_none();
        let is_anonymous = matches!(user.name.as_str(), "" | ANONYMOUS);
        let heartbeats = lane == PriorityLevel::Heartbeats;
        // A request without an address comes from this process. Anonymous requests at heartbeat priority are health probes: the
        // process must not be restarted because another client behind the same address sends too many requests.
        let is_exempt = is_anonymous && (heartbeats || address.is_none());
        if is_unlimited || is_exempt || user.is_in(MASTERS) {
            return Ok(None);
        }
        let key = if is_anonymous {
            self.hasher.hash_one(address.map(network))
        } else {
            self.hasher.hash_one((heartbeats, &user.name))
        };
        let now = Instant::now();
        let rejection = match self.table.lock().try_acquire(key, self, now) {
            Ok(key) => return Ok(Some(UserPermit { limiter: self, key })),
            Err(rejection) => rejection,
        };
        let lane = lane.as_str();
        let (reason, wait) = match rejection {
            Rejection::Concurrency => ("concurrency", Duration::ZERO),
            Rejection::Rate(wait) => ("rate", wait),
        };
        metrics
            .rejected_requests
            .get_or_create(&RejectionLabels { lane, reason })
            .inc();
        // Retry-After is in whole seconds and at least 1, because clients retry at once if it is 0.
        let seconds = u32::try_from(wait.as_secs() + 1).unwrap_or(u32::MAX);
        Err(StatusError::busy_for(
            "you have sent too many requests, please try again later",
            seconds,
        ))
    }
}

enum Rejection {
    Concurrency,
    /// The rate limit is exceeded. The value is the time until the next request is allowed.
    Rate(Duration),
}

impl UsageTable {
    fn try_acquire(
        &mut self,
        key: u64,
        limiter: &UserLimiter,
        now: Instant,
    ) -> Result<u64, Rejection> {
        let key = if self.usage.contains_key(&key) || self.has_capacity(now) {
            key
        } else {
            OVERFLOW_KEY
        };
        let usage = self.usage.entry(key).or_insert(Usage {
            in_flight: 0,
            refilled_at: now,
        });
        if limiter
            .max_in_flight
            .is_some_and(|limit| usage.in_flight >= limit)
        {
            return Err(Rejection::Concurrency);
        }
        if let Some(interval) = limiter.interval {
            let refilled_at = usage.refilled_at.max(now) + interval;
            let ahead = refilled_at - now;
            if ahead > BURST {
                return Err(Rejection::Rate(ahead.saturating_sub(BURST)));
            }
            usage.refilled_at = refilled_at;
        }
        usage.in_flight += 1;
        Ok(key)
    }

    /// Returns whether the table can track another user, after sweeping idle entries if a sweep is due.
    fn has_capacity(&mut self, now: Instant) -> bool {
        let is_full = self.usage.len() >= MAX_TRACKED_USERS;
        let should_sweep = self.usage.len() >= self.sweep_at_size
            && (!is_full || now.saturating_duration_since(self.last_sweep) >= SWEEP_INTERVAL);
        if should_sweep {
            self.last_sweep = now;
            self.usage
                .retain(|_, usage| usage.in_flight > 0 || usage.refilled_at > now);
            self.sweep_at_size = (self.usage.len() * 2).clamp(MIN_SWEEP_SIZE, MAX_TRACKED_USERS);
            self.usage.shrink_to(self.sweep_at_size);
        }
        self.usage.len() < MAX_TRACKED_USERS
    }
}

/// Returns the rate-limit key of an address. For IPv6 it is the /64 prefix, because one client controls that whole network.
fn network(address: IpAddr) -> u64 {
    match address.to_canonical() {
        IpAddr::V4(address) => u64::from(address.to_bits()),
        IpAddr::V6(address) => u64::try_from(address.to_bits() >> 64).unwrap_or_default(),
    }
}

/// The permit of a request that counts against its user's concurrency limit until it is dropped.
pub(super) struct UserPermit<'a> {
    limiter: &'a UserLimiter,
    key: u64,
}

impl Drop for UserPermit<'_> {
    fn drop(&mut self) {
        if let Some(usage) = self.limiter.table.lock().usage.get_mut(&self.key) {
            usage.in_flight = usage.in_flight.saturating_sub(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use prometheus_client::registry::Registry;

    use super::*;

    struct Fixture {
        limiter: UserLimiter,
        metrics: Metrics,
    }

    impl Fixture {
        fn new(in_flight: usize, rate: usize) -> Self {
            let limits = Limits {
                max_in_flight_per_identity: in_flight,
                max_rate_per_identity: rate,
                ..Limits::default()
            };
            Self {
                limiter: UserLimiter::new(&limits),
                metrics: Metrics::register(&mut Registry::default()),
            }
        }

        fn try_acquire(
            &self,
            user: &UserInfo,
            lane: PriorityLevel,
        ) -> Result<Option<UserPermit<'_>>, StatusError> {
            let address = "192.0.2.1".parse().ok();
            self.limiter.try_acquire(user, address, lane, &self.metrics)
        }
    }

    fn user(name: &str) -> UserInfo {
        UserInfo {
            name: name.into(),
            ..UserInfo::default()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn concurrency_limit_applies_per_user() {
        let fixture = Fixture::new(2, 0);
        let alice = user("alice");
        let first = fixture.try_acquire(&alice, PriorityLevel::Others).unwrap();
        let _second = fixture.try_acquire(&alice, PriorityLevel::Others).unwrap();
        let rejection = fixture
            .try_acquire(&alice, PriorityLevel::Others)
            .err()
            .unwrap();
        assert_eq!(
            (rejection.code.as_u16(), rejection.retry_after),
            (429, Some(1))
        );
        assert!(
            fixture
                .try_acquire(&alice, PriorityLevel::Heartbeats)
                .is_ok()
        );
        assert!(
            fixture
                .try_acquire(&user("bob"), PriorityLevel::Others)
                .is_ok()
        );
        drop(first);
        assert!(fixture.try_acquire(&alice, PriorityLevel::Others).is_ok());
        let labels = RejectionLabels {
            lane: "others",
            reason: "concurrency",
        };
        let rejection = &fixture.metrics.rejected_requests;
        assert_eq!(rejection.get_or_create(&labels).get(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn rate_limit_allows_a_burst() {
        let fixture = Fixture::new(0, 10);
        let alice = user("alice");
        let burst = (0..100).filter(|_| fixture.try_acquire(&alice, PriorityLevel::Others).is_ok());
        assert_eq!(burst.count(), 40);
        let rejection = fixture
            .try_acquire(&alice, PriorityLevel::Others)
            .err()
            .unwrap();
        assert_eq!(rejection.retry_after, Some(1));
        assert!(
            fixture
                .try_acquire(&alice, PriorityLevel::Heartbeats)
                .is_ok()
        );
        tokio::time::advance(Duration::from_secs(1)).await;
        let later = (0..100).filter(|_| fixture.try_acquire(&alice, PriorityLevel::Others).is_ok());
        assert_eq!(later.count(), 10);
        // A client that honours Retry-After is admitted.
        tokio::time::advance(Duration::from_secs(1)).await;
        assert!(fixture.try_acquire(&alice, PriorityLevel::Others).is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn masters_probes_and_in_process_clients_are_exempt() {
        let fixture = Fixture::new(1, 1);
        let master = UserInfo {
            groups: vec![MASTERS.into()],
            ..user("root")
        };
        for _ in 0..100 {
            assert!(
                fixture
                    .try_acquire(&master, PriorityLevel::Others)
                    .unwrap()
                    .is_none()
            );
            let anonymous = UserInfo::default();
            let permit = fixture.limiter.try_acquire(
                &anonymous,
                None,
                PriorityLevel::Others,
                &fixture.metrics,
            );
            assert!(permit.unwrap().is_none());
            assert!(
                fixture
                    .try_acquire(&anonymous, PriorityLevel::Heartbeats)
                    .unwrap()
                    .is_none()
            );
        }
        let _first = fixture
            .try_acquire(&UserInfo::default(), PriorityLevel::Others)
            .unwrap();
        assert!(
            fixture
                .try_acquire(&UserInfo::default(), PriorityLevel::Others)
                .is_err()
        );
    }

    #[tokio::test(start_paused = true)]
    async fn tracked_users_are_bounded() {
        let fixture = Fixture::new(1, 100);
        for number in 0..10 * MIN_SWEEP_SIZE {
            drop(fixture.try_acquire(&user(&format!("u{number}")), PriorityLevel::Others));
            tokio::time::advance(Duration::from_millis(10)).await;
        }
        let remembered = fixture.limiter.table.lock().usage.len();
        assert!(remembered <= MIN_SWEEP_SIZE, "{remembered}");

        // No entry is idle, so the last users share the overflow entry.
        let held: Vec<_> = (0..MAX_TRACKED_USERS + 10)
            .map(|number| fixture.try_acquire(&user(&format!("v{number}")), PriorityLevel::Others))
            .collect();
        assert!(fixture.limiter.table.lock().usage.len() <= MAX_TRACKED_USERS + 1);
        assert!(held.iter().filter(|permit| permit.is_err()).count() >= 9);
    }

    #[test]
    fn ipv6_addresses_are_grouped_by_prefix() {
        let network = |text: &str| network(text.parse().unwrap());
        assert_eq!(network("2001:db8::1"), network("2001:db8::ffff:1"));
        assert_ne!(network("2001:db8::1"), network("2001:db8:0:1::1"));
        assert_eq!(network("::ffff:192.0.2.1"), network("192.0.2.1"));
        assert_ne!(network("192.0.2.2"), network("192.0.2.1"));
    }
}
