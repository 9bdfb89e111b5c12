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
const PATIENCE: Duration = Duration::from_secs(5);

/// The version of the fleet's capacity that a reconcile saw. Both counters only increase.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Room {
    /// The number of changes of the clusters.
    pub changes: u64,
    /// The number of times that other workloads released capacity.
    pub freed: u64,
}

impl Room {
    /// Returns whether this epoch includes `other`. Reconciles overlap, so a later one may have an older view of the clusters.
    fn holds(self, other: Self) -> bool {
        self.changes >= other.changes && self.freed >= other.freed
    }
}

#[derive(Clone, Copy, Debug)]
struct Wait {
    priority: i32,
    /// The epoch of the template's last reconcile.
    saw: Room,
}

/// The templates that wait, by key.
#[derive(Debug)]
pub(super) struct Waiting<K> {
    waits: BTreeMap<K, Wait>,
    /// The templates that yielded, with the epoch and the time at which they first did.
    gave_way: HashMap<K, (Room, Duration)>,
}

impl<K> Default for Waiting<K> {
    fn default() -> Self {
        Self {
            waits: BTreeMap::new(),
            gave_way: HashMap::new(),
        }
    }
}

impl<K: Clone + Eq + Hash + Ord> Waiting<K> {
    /// Records whether a template waits, and its priority.
    pub fn note(&mut self, key: &K, priority: i32, waits: bool) {
        if waits {
            let saw = Room::default();
            let wait = Wait { priority, saw };
            self.waits.entry(key.clone()).or_insert(wait).priority = priority;
        } else {
            self.waits.remove(key);
        }
    }

    /// Returns whether a template may take capacity of this epoch. If not, it is requeued together with all waiting templates.
    /// `now` comes from a monotonic clock.
    pub fn may_take(&mut self, key: &K, priority: i32, room: Room, now: Duration) -> bool {
        let (needed, since) = self.gave_way.get(key).copied().unwrap_or((room, now));
        let is_behind = self.waits.iter().any(|(other, wait)| {
            wait.priority > priority && !wait.saw.holds(needed) && other != key
        });
        if is_behind && now.saturating_sub(since) < PATIENCE {
            self.gave_way.insert(key.clone(), (needed, since));
            return false;
        }
        self.gave_way.remove(key);
        true
    }

    /// Records the epoch that a template's reconcile sees.
    pub fn look(&mut self, key: &K, room: Room) {
        if let Some(wait) = self.waits.get_mut(key) {
            wait.saw = room;
        }
    }

    /// Records that a template needs no more capacity, and so does not yield.
    pub fn stay(&mut self, key: &K) {
        self.gave_way.remove(key);
    }

    /// Removes a template that is not reconciled any more.
    pub fn forget(&mut self, key: &K) {
        self.waits.remove(key);
        self.gave_way.remove(key);
    }

    pub fn len(&self) -> usize {
        self.waits.len()
    }

    /// Returns the templates to requeue when capacity is freed: those that wait and those that yielded.
    pub fn all(&self) -> Vec<K> {
        let waits = self.waits.keys();
        waits.chain(self.gave_way.keys()).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(100);

    fn room(changes: u64) -> Room {
        Room { changes, freed: 0 }
    }

    fn waiting() -> Waiting<&'static str> {
        let mut waiting = Waiting::default();
        waiting.note(&"golden", 1000, true);
        waiting.note(&"plain", 0, true);
        waiting.look(&"golden", room(7));
        waiting
    }

    #[test]
    fn what_the_higher_left_is_for_the_others() {
        let mut waiting = waiting();
        assert!(waiting.may_take(&"plain", 0, room(7), NOW));
        assert!(waiting.may_take(&"golden", 1000, room(8), NOW));
        assert!(waiting.may_take(&"new", 1000, room(8), NOW), "equal");
    }

    #[test]
    fn freed_room_is_seen_by_the_higher_first() {
        let mut waiting = waiting();
        assert!(!waiting.may_take(&"plain", 0, room(8), NOW));
        assert!(!waiting.may_take(&"new", 5, room(8), NOW));
        assert_eq!(waiting.all().len(), 4);
        // Capacity that is freed later does not make it yield again.
        waiting.look(&"golden", room(8));
        assert!(waiting.may_take(&"plain", 0, room(9), NOW));
        waiting.note(&"golden", 1000, false);
        assert!(waiting.may_take(&"new", 5, room(9), NOW));
        assert_eq!(waiting.all(), ["plain"]);
    }

    #[test]
    fn nobody_gives_way_for_ever() {
        let mut waiting = waiting();
        assert!(!waiting.may_take(&"plain", 0, room(8), NOW));
        let almost = NOW + PATIENCE.mul_f64(0.99);
        assert!(!waiting.may_take(&"plain", 0, room(9), almost));
        assert!(waiting.may_take(&"plain", 0, room(9), NOW + PATIENCE));
        assert!(
            !waiting.may_take(&"plain", 0, room(10), NOW + PATIENCE),
            "a new epoch starts a new timeout"
        );
    }

    /// The counters must be compared separately. With concurrent reconciles, their sum would let one stand in for the other.
    #[test]
    fn room_that_clusters_have_is_not_room_that_others_left() {
        let mut waiting = waiting();
        let left = Room {
            changes: 6,
            freed: 1,
        };
        assert!(!waiting.may_take(&"plain", 0, left, NOW));
        waiting.look(&"golden", left);
        assert!(waiting.may_take(&"plain", 0, left, NOW));
    }
}
