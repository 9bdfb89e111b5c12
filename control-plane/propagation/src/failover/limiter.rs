//! The eviction rate limiter, and the unhealthy-fleet threshold that pauses evictions.

use std::{
    collections::{BTreeMap, HashMap},
    hash::Hash,
    time::Duration,
};

/// If fewer clusters than this percentage are Ready, nothing is evicted from clusters that are not Ready.
const ENOUGH: usize = 55;

/// Returns whether so many clusters are not Ready that the control plane itself is probably cut off. A single cluster never
/// reaches the threshold.
pub fn brakes(ready: usize, all: usize) -> bool {
    all.saturating_sub(ready) >= 2 && ready * 100 < all * ENOUGH
}

/// Admits one eviction per interval, first come, first served. `K` identifies the requester.
#[derive(Debug)]
pub struct Limiter<K> {
    spacing: Duration,
    /// When the last eviction was admitted.
    last: Option<Duration>,
    next: u64,
    places: HashMap<K, Place>,
    order: BTreeMap<u64, K>,
}

#[derive(Clone, Copy, Debug)]
struct Place {
    number: u64,
    /// When the requester last tried.
    asked: Duration,
}

/// The longest wait that is returned. Requesters further ahead may withdraw meanwhile.
const PATIENCE: Duration = Duration::from_secs(30);
/// The head of the queue is dropped if it does not retry within this time.
const FORGOTTEN: Duration = Duration::from_mins(1);

impl<K: Clone + Eq + Hash> Limiter<K> {
    /// Creates a limiter that admits one eviction per `interval`.
    pub fn new(spacing: Duration) -> Self {
        Self {
            spacing,
            last: None,
            next: 0,
            places: HashMap::new(),
            order: BTreeMap::new(),
        }
    }

    /// Admits an eviction, or returns how long to wait before the next try. `now` comes from a monotonic clock.
    pub fn ask(&mut self, who: &K, now: Duration) -> Result<(), Duration> {
        while let Some((_, head)) = self.order.first_key_value()
            && self.places[head].asked + FORGOTTEN < now
        {
            let head = head.clone();
            self.withdraw(&head);
        }
        let before = match self.places.get(who) {
            Some(place) => self.order.range(..place.number).count(),
            None => self.order.len(),
        };
        // A requester may pass those ahead of it once their intervals and its own have elapsed.
        let intervals = u32::try_from(before).unwrap_or(u32::MAX).saturating_add(1);
        let due = match self.last {
            Some(last) => last.saturating_add(self.spacing.saturating_mul(intervals)),
            None => self.spacing.saturating_mul(intervals - 1),
        };
        let wait = due.saturating_sub(now);
        if wait.is_zero() {
            self.withdraw(who);
            self.last = Some(now);
            return Ok(());
        }
        if let Some(place) = self.places.get_mut(who) {
            place.asked = now;
        } else {
            let number = self.next;
            self.next += 1;
            self.places
                .insert(who.clone(), Place { number, asked: now });
            self.order.insert(number, who.clone());
        }
        Err(wait.min(PATIENCE))
    }

    /// Removes a requester that has nothing to evict from the queue, so that it delays no other.
    pub fn withdraw(&mut self, who: &K) {
        if let Some(place) = self.places.remove(who) {
            self.order.remove(&place.number);
        }
    }

    /// Returns the length of the queue.
    pub fn waiting(&self) -> usize {
        self.places.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn when_the_brake_holds() {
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
            assert_eq!(brakes(ready, all), expected, "{ready} of {all}");
        }
    }

    #[test]
    fn one_begins_after_the_other() {
        let s = Duration::from_secs;
        let mut limiter = Limiter::new(s(2));
        assert_eq!(limiter.ask(&"a", s(10)), Ok(()));
        assert_eq!(limiter.ask(&"b", s(10)), Err(s(2)));
        assert_eq!(limiter.ask(&"c", s(11)), Err(s(3)));
        assert_eq!(limiter.ask(&"b", s(11)), Err(s(1)), "b stays first");
        assert_eq!(limiter.ask(&"c", s(13)), Err(s(1)), "c stays behind b");
        assert_eq!(limiter.ask(&"b", s(13)), Ok(()));
        assert_eq!(limiter.waiting(), 1);
        assert_eq!(limiter.ask(&"c", s(15)), Ok(()));
        // Idle time does not allow a burst.
        assert_eq!(limiter.ask(&"d", s(100)), Ok(()));
        assert_eq!(limiter.ask(&"e", s(100)), Err(s(2)));
        // A requester that never retries delays the next by one interval, and is dropped eventually.
        assert_eq!(limiter.ask(&"f", s(101)), Err(s(3)));
        assert_eq!(limiter.ask(&"f", s(104)), Ok(()));
        assert_eq!(limiter.waiting(), 1);
        assert_eq!(limiter.ask(&"g", s(161)), Ok(()));
        assert_eq!(limiter.waiting(), 0);
    }

    /// When a cluster recovers, its ten thousand queued templates must not delay the next eviction by hours.
    #[test]
    fn those_that_need_not_leave_any_more_keep_nobody_waiting() {
        let s = Duration::from_secs;
        let mut limiter = Limiter::new(s(2));
        for who in 0..10_000 {
            assert_eq!(limiter.ask(&who, s(10)).is_ok(), who == 0);
        }
        let late = limiter.ask(&10_000, s(10));
        assert_eq!(late, Err(PATIENCE), "the wait is capped");
        for who in 0..10_000 {
            limiter.withdraw(&who);
        }
        assert_eq!(limiter.ask(&10_000, s(11)), Err(s(1)));
        assert_eq!(limiter.ask(&10_000, s(12)), Ok(()));
    }

    #[test]
    fn without_spacing_nobody_waits() {
        let mut limiter = Limiter::new(Duration::ZERO);
        for who in 0..10 {
            assert_eq!(limiter.ask(&who, Duration::ZERO), Ok(()));
        }
    }
}
