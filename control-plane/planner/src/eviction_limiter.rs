//! The eviction rate limiter, and the unhealthy-fleet threshold that pauses evictions.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap},
    hash::Hash,
    time::Duration,
};

/// If fewer clusters than this percentage are Ready, nothing is evicted from clusters that are not Ready.
pub const MIN_READY_PERCENT: usize = 55;

/// Returns whether so many clusters are not Ready that the control plane itself is probably cut off. A single cluster never
/// reaches the threshold.
pub fn is_below_threshold(ready: usize, all: usize, min_ready_percent: usize) -> bool {
    all.saturating_sub(ready) >= 2 && ready * 100 < all * min_ready_percent
}

/// Admits one eviction per interval, first come, first served. `K` identifies the requester.
#[derive(Debug)]
pub struct EvictionLimiter<K> {
    interval: Duration,
    /// When the last eviction was admitted.
    last: Option<Duration>,
    next_ticket: u64,
    entries: HashMap<K, QueueEntry>,
    order: BTreeMap<u64, K>,
    /// The requesters that have no place in the queue yet, with their priorities, and when the first of them came.
    gathered: (HashMap<K, i32>, Duration),
}

#[derive(Clone, Copy, Debug)]
struct QueueEntry {
    ticket: u64,
    /// When the requester last tried.
    last_attempt: Duration,
}

/// The longest wait that is returned. Requesters further ahead may withdraw meanwhile.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(30);
/// The evictions for one cause are requested within this time, because tolerations count whole seconds.
const GATHERING: Duration = Duration::from_millis(1200);
/// A shorter time gathers next to nothing, and costs each requester another try.
const MIN_GATHERING: Duration = Duration::from_millis(50);
/// How much delay a queue with a shorter interval than this makes up for. Such an interval can only be kept on average: a requester
/// is always a little late, and all behind it would have to ask again and again.
const CATCH_UP: Duration = Duration::from_secs(1);
/// The head of the queue is dropped if it does not retry within this time.
const ENTRY_TIMEOUT: Duration = Duration::from_mins(1);

impl<K: Clone + Eq + Hash> EvictionLimiter<K> {
    /// Creates a limiter that admits one eviction per `interval`.
    pub fn new(interval: Duration) -> Self {
        Self {
            interval,
            last: None,
            next_ticket: 0,
            entries: HashMap::new(),
            order: BTreeMap::new(),
            gathered: Default::default(),
        }
    }

    /// Changes the interval.
    pub fn set_interval(&mut self, interval: Duration) {
        self.interval = interval;
    }

    /// Like [`Self::try_acquire`], but requesters that come together are queued by priority and then by key, as a simulation
    /// schedules them.
    pub fn try_acquire_in_order(
        &mut self,
        key: &K,
        priority: i32,
        now: Duration,
    ) -> Result<(), Duration>
    where
        K: Ord,
    {
        if !self.entries.contains_key(key) {
            let (gathered, since) = &mut self.gathered;
            if gathered.is_empty() {
                *since = now;
            }
            gathered.insert(key.clone(), priority);
            let wait = (*since + GATHERING.min(self.interval)).saturating_sub(now);
            if !wait.is_zero() && self.interval >= MIN_GATHERING {
                return Err(wait);
            }
            let mut batch: Vec<_> = gathered
                .drain()
                .map(|(key, priority)| (Reverse(priority), key))
                .collect();
            batch.sort();
            if self.entries.is_empty() {
                // Idle time must not let the batch pass its own head.
                self.last = self.last.max(now.checked_sub(self.interval));
            }
            for (_, key) in batch {
                self.enqueue(&key, now);
            }
        }
        let before = self.last;
        self.try_acquire(key, now)?;
        if self.interval < CATCH_UP
            && let Some(before) = before
        {
            self.last = Some((before + self.interval).max(now.saturating_sub(CATCH_UP)));
        }
        Ok(())
    }

    /// Admits an eviction, or returns how long to wait before the next try. `now` comes from a monotonic clock.
    pub fn try_acquire(&mut self, key: &K, now: Duration) -> Result<(), Duration> {
        while let Some((_, head)) = self.order.first_key_value()
            && self.entries[head].last_attempt + ENTRY_TIMEOUT < now
        {
            let head = head.clone();
            self.withdraw(&head);
        }
        let ahead = match self.entries.get(key) {
            Some(entry) => self.order.range(..entry.ticket).count(),
            None => self.order.len(),
        };
        // A requester may pass those ahead of it once their intervals and its own have elapsed.
        let intervals = u32::try_from(ahead).unwrap_or(u32::MAX).saturating_add(1);
        let due = match self.last {
            Some(last) => last.saturating_add(self.interval.saturating_mul(intervals)),
            None => self.interval.saturating_mul(intervals - 1),
        };
        let wait = due.saturating_sub(now);
        if wait.is_zero() {
            self.withdraw(key);
            self.last = Some(now);
            return Ok(());
        }
        self.enqueue(key, now);
        Err(wait.min(MAX_RETRY_DELAY))
    }

    fn enqueue(&mut self, key: &K, now: Duration) {
        if let Some(entry) = self.entries.get_mut(key) {
            entry.last_attempt = now;
        } else {
            let ticket = self.next_ticket;
            self.next_ticket += 1;
            self.entries.insert(
                key.clone(),
                QueueEntry {
                    ticket,
                    last_attempt: now,
                },
            );
            self.order.insert(ticket, key.clone());
        }
    }

    /// Removes a requester that has nothing to evict from the queue, so that it delays no other.
    pub fn withdraw(&mut self, key: &K) {
        self.gathered.0.remove(key);
        if let Some(entry) = self.entries.remove(key) {
            self.order.remove(&entry.ticket);
        }
    }

    /// Returns the length of the queue.
    pub fn waiting(&self) -> usize {
        self.entries.len() + self.gathered.0.len()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn unhealthy_fleet_threshold() {
        let table = [
            (0, 0, false),
            (0, 1, false),
            (1, 2, false),
            (0, 2, true),
            (2, 3, false),
            (1, 3, true),
            (2, 4, true),
            (3, 5, false),
            (55, 100, false),
            (54, 100, true),
        ];
        for (ready, all, expected) in table {
            assert_eq!(
                is_below_threshold(ready, all, MIN_READY_PERCENT),
                expected,
                "{ready} of {all}"
            );
        }
    }

    #[test]
    fn evictions_are_admitted_in_order() {
        let s = Duration::from_secs;
        let mut limiter = EvictionLimiter::new(s(2));
        assert_eq!(limiter.try_acquire(&"a", s(10)), Ok(()));
        assert_eq!(limiter.try_acquire(&"b", s(10)), Err(s(2)));
        assert_eq!(limiter.try_acquire(&"c", s(11)), Err(s(3)));
        assert_eq!(limiter.try_acquire(&"b", s(11)), Err(s(1)), "b stays first");
        assert_eq!(
            limiter.try_acquire(&"c", s(13)),
            Err(s(1)),
            "c stays behind b"
        );
        assert_eq!(limiter.try_acquire(&"b", s(13)), Ok(()));
        assert_eq!(limiter.waiting(), 1);
        assert_eq!(limiter.try_acquire(&"c", s(15)), Ok(()));
        // Idle time does not allow a burst.
        assert_eq!(limiter.try_acquire(&"d", s(100)), Ok(()));
        assert_eq!(limiter.try_acquire(&"e", s(100)), Err(s(2)));
        // A requester that never retries delays the next by one interval, and is dropped eventually.
        assert_eq!(limiter.try_acquire(&"f", s(101)), Err(s(3)));
        assert_eq!(limiter.try_acquire(&"f", s(104)), Ok(()));
        assert_eq!(limiter.waiting(), 1);
        assert_eq!(limiter.try_acquire(&"g", s(161)), Ok(()));
        assert_eq!(limiter.waiting(), 0);
    }

    /// When a cluster recovers, its ten thousand queued templates must not delay the next eviction by hours.
    #[test]
    fn withdrawn_requests_delay_no_others() {
        let s = Duration::from_secs;
        let mut limiter = EvictionLimiter::new(s(2));
        for key in 0..10_000 {
            assert_eq!(limiter.try_acquire(&key, s(10)).is_ok(), key == 0);
        }
        let late = limiter.try_acquire(&10_000, s(10));
        assert_eq!(late, Err(MAX_RETRY_DELAY), "the wait is capped");
        for key in 0..10_000 {
            limiter.withdraw(&key);
        }
        assert_eq!(limiter.try_acquire(&10_000, s(11)), Err(s(1)));
        assert_eq!(limiter.try_acquire(&10_000, s(12)), Ok(()));
    }

    /// Each try is a reconcile, and takes longer than the interval.
    #[test]
    fn a_large_failover_needs_few_tries_for_each_workload() {
        const WORKLOADS: u64 = 2000;
        let ms = Duration::from_millis;
        for interval in [1, 22] {
            let mut limiter = EvictionLimiter::new(ms(interval));
            let mut now = ms(60_000);
            let mut due: BTreeSet<_> = (0..WORKLOADS).map(|key| (now, key)).collect();
            let mut tries = 0;
            while let Some((at, key)) = due.pop_first() {
                (now, tries) = (now.max(at) + ms(2 + key % 5), tries + 1);
                if let Err(wait) = limiter.try_acquire_in_order(&key, 0, now) {
                    due.insert((now + wait, key));
                }
                assert!(tries < 4 * WORKLOADS, "{} are left", due.len());
            }
            assert!(now >= ms(60_000 + interval * (WORKLOADS - 1)));
        }
    }

    #[test]
    fn zero_interval_admits_everything() {
        let mut limiter = EvictionLimiter::new(Duration::ZERO);
        for key in 0..10 {
            assert_eq!(limiter.try_acquire(&key, Duration::ZERO), Ok(()));
        }
    }
}
