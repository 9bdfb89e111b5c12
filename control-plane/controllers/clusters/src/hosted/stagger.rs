//! Spreads refreshes evenly over an interval. Random offsets are uneven: with 2,000 clusters over 300 seconds, some second would
//! get more than twice the mean. Clusters are therefore ordered by a hash of their UID, and each gets an equal slot of the
//! interval. A second hash of the UID gives the offset within that slot. Adding or removing a cluster shifts every other
//! cluster by less than one slot.

use std::{sync::Arc, time::Duration};

use jiff::Timestamp;
use sha2::{Digest, Sha256};

/// The UIDs of all clusters, in hash order.
#[derive(Debug, Default)]
pub(crate) struct Slots {
    order: Vec<(u64, Arc<str>)>,
}

/// Returns two independent hashes of a UID: its sort key and its offset within its slot.
fn hash_uid(uid: &str) -> (u64, u64) {
    let digest = Sha256::digest(uid.as_bytes());
    let number = |range: std::ops::Range<usize>| {
        digest[range]
            .iter()
            .fold(0, |number, byte| number << 8 | u64::from(*byte))
    };
    (number(0..8), number(8..16))
}

impl Slots {
    /// Adds a cluster, unless it is already present.
    pub(crate) fn put(&mut self, uid: &Arc<str>) {
        let entry = (hash_uid(uid).0, Arc::clone(uid));
        if let Err(index) = self.order.binary_search(&entry) {
            self.order.insert(index, entry);
        }
    }

    /// Removes a cluster.
    pub(crate) fn remove(&mut self, uid: &Arc<str>) {
        let entry = (hash_uid(uid).0, Arc::clone(uid));
        if let Ok(index) = self.order.binary_search(&entry) {
            self.order.remove(index);
        }
    }

    /// Returns the time of a cluster's refresh, relative to the start of each interval.
    pub(crate) fn offset(&self, uid: &Arc<str>, interval: Duration) -> Duration {
        let (key, jitter) = hash_uid(uid);
        let entry = (key, Arc::clone(uid));
        let (Ok(rank) | Err(rank)) = self.order.binary_search(&entry);
        let part = jitter as f64 / 2_f64.powi(64);
        interval.mul_f64((rank as f64 + part) / self.order.len().max(1) as f64)
    }

    /// Returns the time until a cluster's next refresh. Intervals are aligned to the wall clock, so a restart shifts nothing. A
    /// refresh that is due within a sixteenth of the interval is skipped: slots shift slightly as clusters are added and removed,
    /// and that must not cause a second refresh.
    pub(crate) fn until(&self, uid: &Arc<str>, interval: Duration, now: Timestamp) -> Duration {
        let offset = self.offset(uid, interval).as_nanos();
        let length = interval.as_nanos().max(1);
        let since = u128::try_from(now.as_nanosecond()).unwrap_or_default() % length;
        let mut wait = (offset + length - since) % length;
        if wait < length / 16 {
            wait += length;
        }
        Duration::from_nanos(u64::try_from(wait).unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use super::*;

    const INTERVAL: Duration = Duration::from_mins(5);

    fn uids(count: usize) -> Vec<Arc<str>> {
        (0..count)
            .map(|i| format!("6b1c0f7e-0000-4000-8000-{i:012}").into())
            .collect()
    }

    #[test]
    fn no_second_has_more_than_twice_the_mean() {
        for count in [300, 2_000, 10_000] {
            let uids = uids(count);
            let mut slots = Slots::default();
            for uid in &uids {
                slots.put(uid);
            }
            let mut seconds = HashMap::<u64, usize>::new();
            for uid in &uids {
                let second = slots.offset(uid, INTERVAL).as_secs();
                *seconds.entry(second).or_default() += 1;
            }
            let busiest = *seconds.values().max().unwrap();
            assert!(
                busiest <= 2 * count / 300,
                "{count}: {busiest} in one second"
            );
        }
    }

    #[test]
    fn adding_a_cluster_shifts_others_by_less_than_a_slot() {
        let uids = uids(101);
        let mut slots = Slots::default();
        for uid in &uids[1..] {
            slots.put(uid);
        }
        let before = uids.iter().map(|uid| slots.offset(uid, INTERVAL));
        let before = before.collect::<Vec<_>>();
        slots.put(&uids[0]);
        slots.put(&uids[0]);
        for (uid, before) in uids.iter().zip(&before).skip(1) {
            let moved = slots.offset(uid, INTERVAL).abs_diff(*before);
            assert!(moved <= INTERVAL / 100, "{moved:?}");
        }
        slots.remove(&uids[0]);
        let after = uids.iter().map(|uid| slots.offset(uid, INTERVAL));
        assert_eq!(after.collect::<Vec<_>>(), before);
    }

    #[test]
    fn refreshes_are_one_interval_apart() {
        let uids = uids(40);
        let mut slots = Slots::default();
        for uid in &uids {
            slots.put(uid);
        }
        let begin: Timestamp = "2026-01-02T03:04:05.5Z".parse().unwrap();
        for uid in &uids {
            let first = begin + slots.until(uid, INTERVAL, begin);
            for wait in [0, 1, 100, 270, 281] {
                let from = first + Duration::from_secs(wait);
                let left = slots.until(uid, INTERVAL, from);
                let want = Duration::from_secs(300 - wait);
                let want = if want < INTERVAL / 16 {
                    want + INTERVAL
                } else {
                    want
                };
                assert_eq!(left, want, "after {wait} s");
            }
        }
    }
}
