//! Who waits for room, and that nobody takes freed room before those of higher priority have looked at it.
//!
//! Turns begin in the order of priority, but not only room that is freed gives somebody a turn. Whoever would take room
//! that one of higher priority has not seen yet gives way: both look again, that one first.

use std::{
    collections::{BTreeMap, HashMap},
    hash::Hash,
    time::Duration,
};

/// For how long one gives way: it is not to wait for ever for somebody who never looks.
const PATIENCE: Duration = Duration::from_secs(5);

/// The room that somebody saw: how often some may have been freed until then. Both numbers only grow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Room {
    /// By the clusters.
    pub changes: u64,
    /// By other workloads.
    pub freed: u64,
}

impl Room {
    /// Whether who saw this saw all of the other. Turns overlap: a later one may know less of the clusters.
    fn holds(self, other: Self) -> bool {
        self.changes >= other.changes && self.freed >= other.freed
    }
}

#[derive(Clone, Copy, Debug)]
struct Wait {
    priority: i32,
    /// The room that it saw when it looked last.
    saw: Room,
}

/// All that wait, by their keys.
#[derive(Debug)]
pub(super) struct Waiting<K> {
    waits: BTreeMap<K, Wait>,
    /// Those that gave way: for what room, and when.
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
    /// Notes whether one waits.
    pub fn note(&mut self, key: &K, priority: i32, waits: bool) {
        if waits {
            let saw = Room::default();
            let wait = Wait { priority, saw };
            self.waits.entry(key.clone()).or_insert(wait).priority = priority;
        } else {
            self.waits.remove(key);
        }
    }

    /// Whether one may take of the room that it sees; if not, it has to look again, with everybody. `now`: the time of a
    /// clock that nobody sets.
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

    /// Notes the room that one sees.
    pub fn look(&mut self, key: &K, room: Room) {
        if let Some(wait) = self.waits.get_mut(key) {
            wait.saw = room;
        }
    }

    /// Notes that one takes no room after all.
    pub fn stay(&mut self, key: &K) {
        self.gave_way.remove(key);
    }

    /// One that is not looked after any more.
    pub fn forget(&mut self, key: &K) {
        self.waits.remove(key);
        self.gave_way.remove(key);
    }

    pub fn len(&self) -> usize {
        self.waits.len()
    }

    /// Everybody who has to look when there is room: those that wait, and those that gave way.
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
        assert!(waiting.may_take(&"new", 1000, room(8), NOW), "as high");
    }

    #[test]
    fn freed_room_is_seen_by_the_higher_first() {
        let mut waiting = waiting();
        assert!(!waiting.may_take(&"plain", 0, room(8), NOW));
        assert!(!waiting.may_take(&"new", 5, room(8), NOW));
        assert_eq!(waiting.all().len(), 4);
        // More is freed after that, and does not make it wait again.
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
            "anew"
        );
    }

    /// Regression: both numbers were added up, and with turns on several processors one stood for the other.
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
