//! The order of the keys that wait for a reconcile: by priority, then changes before background keys, then fairly between tenants.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap},
    hash::Hash,
    ops::Bound,
};

/// What decides the place of a key in the queue.
#[derive(Clone, Debug, Default)]
pub struct Rank {
    /// Higher priorities are reconciled first.
    pub priority: i32,
    /// Tenants alternate, so that the thousand keys of one do not delay another's.
    pub tenant: Box<str>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Class {
    priority: Reverse<i32>,
    is_background: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    class: Class,
    /// A tenant has at most one key in each round.
    round: u64,
    arrival: u64,
}

/// The keys that one tenant has in one class.
#[derive(Default)]
struct Backlog {
    keys: usize,
    last_round: u64,
}

pub(crate) struct Waiting<K> {
    order: BTreeMap<Position, K>,
    positions: HashMap<K, (Position, Box<str>)>,
    backlogs: HashMap<(Class, Box<str>), Backlog>,
    arrivals: u64,
}

impl<K: Clone + Eq + Hash> Waiting<K> {
    pub(crate) fn new() -> Self {
        Self {
            order: BTreeMap::new(),
            positions: HashMap::new(),
            backlogs: HashMap::new(),
            arrivals: 0,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.order.len()
    }

    /// Adds a key. One that waits already keeps its place, unless it ceases to be a background key.
    pub(crate) fn add(&mut self, key: K, is_background: bool, rank: impl Fn(&K) -> Rank) {
        if let Some((position, _)) = self.positions.get(&key) {
            if is_background || !position.class.is_background {
                return;
            }
            self.remove(&key);
        }
        let Rank { priority, tenant } = rank(&key);
        let class = Class {
            priority: Reverse(priority),
            is_background,
        };
        let current_round = self.current_round(class);
        let backlog = self.backlogs.entry((class, tenant.clone())).or_default();
        backlog.keys += 1;
        // No key enters the current round, so that ends however many keys come.
        backlog.last_round = backlog.last_round.max(current_round) + 1;
        self.arrivals += 1;
        let position = Position {
            class,
            round: backlog.last_round,
            arrival: self.arrivals,
        };
        self.positions.insert(key.clone(), (position, tenant));
        self.order.insert(position, key);
    }

    fn current_round(&self, class: Class) -> u64 {
        let start = Position {
            class,
            round: 0,
            arrival: 0,
        };
        match self.order.range(start..).next() {
            Some((first, _)) if first.class == class => first.round,
            _ => 0,
        }
    }

    fn remove(&mut self, key: &K) {
        let Some((position, tenant)) = self.positions.remove(key) else {
            return;
        };
        self.order.remove(&position);
        let id = (position.class, tenant);
        if let Some(backlog) = self.backlogs.get_mut(&id) {
            backlog.keys -= 1;
            if backlog.keys == 0 {
                self.backlogs.remove(&id);
            }
        }
    }

    /// Takes the key that gets a free slot, with whether it is a background key. `running` says that of the running keys.
    pub(crate) fn take_next(
        &mut self,
        running: &HashMap<K, bool>,
        concurrency: usize,
    ) -> Option<(K, bool)> {
        let first = |only: Option<bool>| self.first(running, only);
        let position = if running.len() >= concurrency {
            None
        } else if running.len() < concurrency.div_ceil(2) {
            first(None)
        } else if running.values().any(|is_background| *is_background) {
            first(Some(false))
        } else {
            first(Some(true)).or_else(|| first(Some(false)))
        }?;
        let key = self.order.get(&position)?.clone();
        self.remove(&key);
        Some((key, position.class.is_background))
    }

    /// Finds the first key that does not run, among the background keys or the others if `only` says which.
    fn first(&self, running: &HashMap<K, bool>, only: Option<bool>) -> Option<Position> {
        let mut from = Bound::Unbounded;
        loop {
            let (&position, key) = self.order.range((from, Bound::Unbounded)).next()?;
            from = if only == Some(!position.class.is_background) {
                Bound::Excluded(Position {
                    round: u64::MAX,
                    ..position
                })
            } else if running.contains_key(key) {
                Bound::Excluded(position)
            } else {
                return Some(position);
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(waiting: &mut Waiting<u32>, key: u32, tenant: &str) {
        waiting.add(key, false, |_| Rank {
            priority: 0,
            tenant: tenant.into(),
        });
    }

    fn take(waiting: &mut Waiting<u32>, count: usize) -> Vec<u32> {
        let keys = std::iter::from_fn(|| waiting.take_next(&HashMap::new(), 1));
        keys.take(count).map(|(key, _)| key).collect()
    }

    #[test]
    fn a_key_does_not_wait_behind_the_thousand_of_another_tenant() {
        let mut waiting = Waiting::new();
        for key in 0..1000 {
            add(&mut waiting, key, "bulk");
        }
        assert_eq!(take(&mut waiting, 3), [0, 1, 2]);
        add(&mut waiting, 5000, "shop");
        add(&mut waiting, 5001, "shop");
        assert_eq!(take(&mut waiting, 6), [3, 4, 5000, 5, 5001, 6]);
        assert_eq!(take(&mut waiting, usize::MAX).len(), 993);
        assert!(waiting.backlogs.is_empty());
    }

    #[test]
    fn many_keys_of_one_tenant_proceed_while_others_keep_the_queue_full() {
        let mut waiting = Waiting::new();
        for key in 0..10 {
            add(&mut waiting, key, "bulk");
        }
        let mut taken = Vec::new();
        for key in 100..200 {
            add(&mut waiting, key, &key.to_string());
            taken.extend(take(&mut waiting, 1));
        }
        taken.retain(|key| *key < 10);
        assert_eq!(taken, Vec::from_iter(0..10));
    }
}
