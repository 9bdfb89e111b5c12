//! Tracks the templates that wait for capacity, and offers freed capacity to higher priorities first.
//!
//! The work queue is ordered by priority, but other events also trigger reconciles. A template therefore yields if it would take
//! capacity that a waiting template of higher priority has not seen yet. Both are requeued, the higher priority first.

use std::{
    collections::{BTreeMap, HashMap},
    hash::Hash,
    time::Duration,
};

/// The longest time for which a template yields, in case the one of higher priority is never reconciled.
const MAX_YIELD: Duration = Duration::from_secs(5);

/// The version of the fleet's capacity that a reconcile saw. Both counters only increase.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct CapacityEpoch {
    /// The number of changes of the clusters.
    pub changes: u64,
    /// The number of times that other workloads released capacity.
    pub freed: u64,
}

impl CapacityEpoch {
    /// Returns whether this epoch includes `other`. Reconciles overlap, so a later one may have an older view of the clusters.
    fn includes(self, other: Self) -> bool {
        self.changes >= other.changes && self.freed >= other.freed
    }
}

#[derive(Clone, Copy, Debug)]
struct Waiter {
    priority: i32,
    /// The epoch of the template's last reconcile.
    seen_epoch: CapacityEpoch,
    /// Whether it has found capacity, and the rate limit of evictions keeps it from taking that.
    is_held: bool,
}

/// The templates that wait, by key.
#[derive(Debug)]
pub(super) struct WaitList<K> {
    waits: BTreeMap<K, Waiter>,
    /// The templates that yielded, with the epoch and the time at which they first did.
    yielded: HashMap<K, (CapacityEpoch, Duration)>,
}

impl<K> Default for WaitList<K> {
    fn default() -> Self {
        Self {
            waits: BTreeMap::new(),
            yielded: HashMap::new(),
        }
    }
}

impl<K: Clone + Eq + Hash + Ord> WaitList<K> {
    /// Records whether a template waits, and its priority.
    pub(crate) fn set_waiting(&mut self, key: &K, priority: i32, waits: bool) {
        if waits {
            let seen_epoch = CapacityEpoch::default();
            let wait = Waiter {
                priority,
                seen_epoch,
                is_held: false,
            };
            self.waits.entry(key.clone()).or_insert(wait).priority = priority;
        } else if self.waits.get(key).is_some_and(|wait| !wait.is_held) {
            self.waits.remove(key);
        }
    }

    /// Returns whether a template may take capacity of this epoch. If not, it is requeued together with all waiting templates.
    /// `now` comes from a monotonic clock.
    pub(crate) fn may_take(
        &mut self,
        key: &K,
        priority: i32,
        epoch: CapacityEpoch,
        now: Duration,
    ) -> bool {
        let (needed, since) = self.yielded.get(key).copied().unwrap_or((epoch, now));
        let is_behind = self.waits.iter().any(|(other, wait)| {
            wait.priority > priority
                && (wait.is_held || !wait.seen_epoch.includes(needed))
                && other != key
        });
        if is_behind && now.saturating_sub(since) < MAX_YIELD {
            self.yielded.insert(key.clone(), (needed, since));
            return false;
        }
        self.yielded.remove(key);
        true
    }

    /// Records the epoch that a template's reconcile sees.
    pub(super) fn observe(&mut self, key: &K, epoch: CapacityEpoch) {
        if let Some(wait) = self.waits.get_mut(key) {
            (wait.seen_epoch, wait.is_held) = (epoch, false);
        }
    }

    /// Records that the rate limit holds a waiting template's move. Lower priorities yield to it until its next reconcile.
    pub(super) fn hold(&mut self, key: &K) {
        if let Some(wait) = self.waits.get_mut(key) {
            wait.is_held = true;
        }
    }

    /// Records that a template needs no more capacity, and so does not yield.
    pub(crate) fn clear_yield(&mut self, key: &K) {
        self.yielded.remove(key);
    }

    /// Removes a template that is not reconciled any more.
    pub(super) fn forget(&mut self, key: &K) {
        self.waits.remove(key);
        self.yielded.remove(key);
    }

    pub(super) fn len(&self) -> usize {
        self.waits.len()
    }

    /// Returns the templates to requeue when capacity is freed: those that wait and those that yielded.
    pub(super) fn all(&self) -> Vec<K> {
        let waits = self.waits.keys();
        waits.chain(self.yielded.keys()).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(100);

    fn epoch(changes: u64) -> CapacityEpoch {
        CapacityEpoch { changes, freed: 0 }
    }

    fn waiting() -> WaitList<&'static str> {
        let mut waiting = WaitList::default();
        waiting.set_waiting(&"golden", 1000, true);
        waiting.set_waiting(&"plain", 0, true);
        waiting.observe(&"golden", epoch(7));
        waiting
    }

    #[test]
    fn capacity_seen_by_higher_priorities_is_available() {
        let mut waiting = waiting();
        assert!(waiting.may_take(&"plain", 0, epoch(7), NOW));
        assert!(waiting.may_take(&"golden", 1000, epoch(8), NOW));
        assert!(waiting.may_take(&"new", 1000, epoch(8), NOW), "equal");
    }

    #[test]
    fn freed_capacity_is_offered_to_higher_priorities_first() {
        let mut waiting = waiting();
        assert!(!waiting.may_take(&"plain", 0, epoch(8), NOW));
        assert!(!waiting.may_take(&"new", 5, epoch(8), NOW));
        assert_eq!(waiting.all().len(), 4);
        // Capacity that is freed later does not make it yield again.
        waiting.observe(&"golden", epoch(8));
        assert!(waiting.may_take(&"plain", 0, epoch(9), NOW));
        waiting.set_waiting(&"golden", 1000, false);
        assert!(waiting.may_take(&"new", 5, epoch(9), NOW));
        assert_eq!(waiting.all(), ["plain"]);
    }

    #[test]
    fn a_move_that_the_rate_limit_holds_keeps_its_precedence() {
        let mut waiting = waiting();
        waiting.hold(&"golden");
        waiting.set_waiting(&"golden", 1000, false);
        assert!(!waiting.may_take(&"plain", 0, epoch(7), NOW));
        waiting.observe(&"golden", epoch(7));
        assert!(waiting.may_take(&"plain", 0, epoch(7), NOW));
        waiting.set_waiting(&"golden", 1000, false);
        assert_eq!(waiting.all(), ["plain"]);
    }

    #[test]
    fn yielding_times_out() {
        let mut waiting = waiting();
        assert!(!waiting.may_take(&"plain", 0, epoch(8), NOW));
        let almost = NOW + MAX_YIELD.mul_f64(0.99);
        assert!(!waiting.may_take(&"plain", 0, epoch(9), almost));
        assert!(waiting.may_take(&"plain", 0, epoch(9), NOW + MAX_YIELD));
        assert!(
            !waiting.may_take(&"plain", 0, epoch(10), NOW + MAX_YIELD),
            "a new epoch starts a new timeout"
        );
    }

    /// The counters must be compared separately. With concurrent reconciles, their sum would let one stand in for the other.
    #[test]
    fn epoch_counters_are_compared_separately() {
        let mut waiting = waiting();
        let left = CapacityEpoch {
            changes: 6,
            freed: 1,
        };
        assert!(!waiting.may_take(&"plain", 0, left, NOW));
        waiting.observe(&"golden", left);
        assert!(waiting.may_take(&"plain", 0, left, NOW));
    }
}
