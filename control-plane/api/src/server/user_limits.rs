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
    metrics::{Metrics, RefusalLabels},
    priority::Lane,
};
use crate::{
    auth::{ANONYMOUS, MASTERS, UserInfo},
    status::Failure,
};

/// The burst allowance: after a pause, a user may send this duration's worth of requests at once.
const AHEAD: Duration = Duration::from_secs(4);
/// The maximum number of tracked users, at 24 bytes each. Further users share the limits of one entry.
const MOST: usize = 1 << 17;
/// Idle entries are swept when the table has grown to this size, or to twice its size after the last sweep if that is more.
const LEAST: usize = 1 << 10;
/// The minimum interval between sweeps of a full table.
const REST: Duration = Duration::from_secs(1);
/// The key of the entry that new users share while the table is full.
const CROWD: u64 = 0;

/// The limiter of per-user concurrency and request rate.
pub(super) struct Shares {
    hasher: RandomState,
    max_in_flight: Option<u32>,
    /// The interval between two requests at the sustained rate.
    interval: Option<Duration>,
    table: Mutex<Table>,
}

struct Table {
    taken: HashMap<u64, Taken>,
    look_at: usize,
    looked: Instant,
}

struct Taken {
    in_flight: u32,
    /// The time at which the user's burst allowance is fully restored if it sends nothing more.
    even_at: Instant,
}

impl Shares {
    pub fn new(limits: &Limits) -> Self {
        let positive = |count: usize| u32::try_from(count).ok().filter(|count| *count > 0);
        Self {
            hasher: RandomState::new(),
            max_in_flight: positive(limits.max_in_flight_per_identity),
            interval: positive(limits.max_rate_per_identity)
                .map(|rate| Duration::from_secs(1) / rate),
            table: Mutex::new(Table {
                taken: HashMap::new(),
                look_at: LEAST,
                looked: Instant::now(),
            }),
        }
    }

    /// Counts a request until the returned permit is dropped. Anonymous clients are identified by `address`.
    ///
    /// # Errors
    /// Fails with 429 and a Retry-After if the user has exceeded a limit.
    pub fn take<'a>(
        &'a self,
        user: &UserInfo,
        address: Option<IpAddr>,
        lane: Lane,
        metrics: &Metrics,
    ) -> Result<Option<Share<'a>>, Failure> {
        let is_free = self.max_in_flight.is_none() && self.interval.is_none();
        let is_anonymous = matches!(user.name.as_str(), "" | ANONYMOUS);
        let heartbeats = lane == Lane::Heartbeats;
        // A request without an address comes from this process. Anonymous requests at heartbeat priority are health probes: the
        // process must not be restarted because another client behind the same address sends too many requests.
        let is_exempt = is_anonymous && (heartbeats || address.is_none());
        if is_free || is_exempt || user.is_in(MASTERS) {
            return Ok(None);
        }
        let key = if is_anonymous {
            self.hasher.hash_one(address.map(network))
        } else {
            self.hasher.hash_one((heartbeats, &user.name))
        };
        let now = Instant::now();
        let refused = match self.table.lock().take(key, self, now) {
            Ok(key) => return Ok(Some(Share { shares: self, key })),
            Err(refused) => refused,
        };
        let lane = lane.as_str();
        let (reason, wait) = match refused {
            Refused::Concurrency => ("concurrency", Duration::ZERO),
            Refused::Rate(wait) => ("rate", wait),
        };
        metrics
            .refused_requests
            .get_or_create(&RefusalLabels { lane, reason })
            .inc();
        // Retry-After is in whole seconds and at least 1, because clients retry at once if it is 0.
        let seconds = u32::try_from(wait.as_secs() + 1).unwrap_or(u32::MAX);
        Err(Failure::busy_for(
            "you have sent too many requests, please try again later",
            seconds,
        ))
    }
}

enum Refused {
    Concurrency,
    /// The rate limit is exceeded. The value is the time until the next request is allowed.
    Rate(Duration),
}

impl Table {
    fn take(&mut self, key: u64, shares: &Shares, now: Instant) -> Result<u64, Refused> {
        let key = if self.taken.contains_key(&key) || self.has_room(now) {
            key
        } else {
            CROWD
        };
        let taken = self.taken.entry(key).or_insert(Taken {
            in_flight: 0,
            even_at: now,
        });
        if shares
            .max_in_flight
            .is_some_and(|most| taken.in_flight >= most)
        {
            return Err(Refused::Concurrency);
        }
        if let Some(interval) = shares.interval {
            let even_at = taken.even_at.max(now) + interval;
            let ahead = even_at - now;
            if ahead > AHEAD {
                return Err(Refused::Rate(ahead.saturating_sub(AHEAD)));
            }
            taken.even_at = even_at;
        }
        taken.in_flight += 1;
        Ok(key)
    }

    /// Returns whether the table can track another user, after sweeping idle entries if a sweep is due.
    fn has_room(&mut self, now: Instant) -> bool {
        let is_full = self.taken.len() >= MOST;
        let looks = self.taken.len() >= self.look_at
            && (!is_full || now.saturating_duration_since(self.looked) >= REST);
        if looks {
            self.looked = now;
            self.taken
                .retain(|_, taken| taken.in_flight > 0 || taken.even_at > now);
            self.look_at = (self.taken.len() * 2).clamp(LEAST, MOST);
            self.taken.shrink_to(self.look_at);
        }
        self.taken.len() < MOST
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
pub(super) struct Share<'a> {
    shares: &'a Shares,
    key: u64,
}

impl Drop for Share<'_> {
    fn drop(&mut self) {
        if let Some(taken) = self.shares.table.lock().taken.get_mut(&self.key) {
            taken.in_flight = taken.in_flight.saturating_sub(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use prometheus_client::registry::Registry;

    use super::*;

    struct Bench {
        shares: Shares,
        metrics: Metrics,
    }

    impl Bench {
        fn new(in_flight: usize, rate: usize) -> Self {
            let limits = Limits {
                max_in_flight_per_identity: in_flight,
                max_rate_per_identity: rate,
                ..Limits::default()
            };
            Self {
                shares: Shares::new(&limits),
                metrics: Metrics::register(&mut Registry::default()),
            }
        }

        fn take(&self, user: &UserInfo, lane: Lane) -> Result<Option<Share<'_>>, Failure> {
            let address = "192.0.2.1".parse().ok();
            self.shares.take(user, address, lane, &self.metrics)
        }
    }

    fn user(name: &str) -> UserInfo {
        UserInfo {
            name: name.into(),
            ..UserInfo::default()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn who_has_too_many_at_a_time_waits_and_nobody_else_does() {
        let bench = Bench::new(2, 0);
        let alice = user("alice");
        let first = bench.take(&alice, Lane::Others).unwrap();
        let _second = bench.take(&alice, Lane::Others).unwrap();
        let refused = bench.take(&alice, Lane::Others).err().unwrap();
        assert_eq!((refused.code.as_u16(), refused.retry_after), (429, Some(1)));
        assert!(bench.take(&alice, Lane::Heartbeats).is_ok());
        assert!(bench.take(&user("bob"), Lane::Others).is_ok());
        drop(first);
        assert!(bench.take(&alice, Lane::Others).is_ok());
        let labels = RefusalLabels {
            lane: "others",
            reason: "concurrency",
        };
        let refused = &bench.metrics.refused_requests;
        assert_eq!(refused.get_or_create(&labels).get(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_rate_is_kept_with_some_seconds_ahead() {
        let bench = Bench::new(0, 10);
        let alice = user("alice");
        let burst = (0..100).filter(|_| bench.take(&alice, Lane::Others).is_ok());
        assert_eq!(burst.count(), 40);
        let refused = bench.take(&alice, Lane::Others).err().unwrap();
        assert_eq!(refused.retry_after, Some(1));
        assert!(bench.take(&alice, Lane::Heartbeats).is_ok());
        tokio::time::advance(Duration::from_secs(1)).await;
        let later = (0..100).filter(|_| bench.take(&alice, Lane::Others).is_ok());
        assert_eq!(later.count(), 10);
        // A client that honours Retry-After is admitted.
        tokio::time::advance(Duration::from_secs(1)).await;
        assert!(bench.take(&alice, Lane::Others).is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn masters_probes_and_this_very_process_are_exempt() {
        let bench = Bench::new(1, 1);
        let master = UserInfo {
            groups: vec![MASTERS.into()],
            ..user("root")
        };
        for _ in 0..100 {
            assert!(bench.take(&master, Lane::Others).unwrap().is_none());
            let nobody = UserInfo::default();
            let share = bench
                .shares
                .take(&nobody, None, Lane::Others, &bench.metrics);
            assert!(share.unwrap().is_none());
            assert!(bench.take(&nobody, Lane::Heartbeats).unwrap().is_none());
        }
        let _first = bench.take(&UserInfo::default(), Lane::Others).unwrap();
        assert!(bench.take(&UserInfo::default(), Lane::Others).is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn memory_of_identities_is_bounded() {
        let bench = Bench::new(1, 100);
        for number in 0..10 * LEAST {
            drop(bench.take(&user(&format!("u{number}")), Lane::Others));
            tokio::time::advance(Duration::from_millis(10)).await;
        }
        let remembered = bench.shares.table.lock().taken.len();
        assert!(remembered <= LEAST, "{remembered}");

        // No entry is idle, so the last users share the overflow entry.
        let held: Vec<_> = (0..MOST + 10)
            .map(|number| bench.take(&user(&format!("v{number}")), Lane::Others))
            .collect();
        assert!(bench.shares.table.lock().taken.len() <= MOST + 1);
        assert!(held.iter().filter(|share| share.is_err()).count() >= 9);
    }

    #[test]
    fn whoever_has_an_address_of_a_network_has_them_all() {
        let network = |text: &str| network(text.parse().unwrap());
        assert_eq!(network("2001:db8::1"), network("2001:db8::ffff:1"));
        assert_ne!(network("2001:db8::1"), network("2001:db8:0:1::1"));
        assert_eq!(network("::ffff:192.0.2.1"), network("192.0.2.1"));
        assert_ne!(network("192.0.2.2"), network("192.0.2.1"));
    }
}
