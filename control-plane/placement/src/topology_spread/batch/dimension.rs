//! A *dimension* is the mutable state of one constraint during a batch: its pod count per domain.

use std::collections::BTreeMap;

use super::{Direction, recurrence::Recurrence};

/// The sentinel for a missing domain, bucket or class.
pub(super) const NO_INDEX: u32 = u32::MAX;

/// Whether a dimension filters or scores nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// The dimension filters nodes.
    Hard { max_skew: i64, own: i64 },
    /// The dimension scores nodes. With `per_node`, every node is its own domain, and the weight depends on the node count.
    Soft { max_skew: i64, per_node: bool },
}

/// The relation of a node to one dimension.
#[derive(Clone, Copy, Debug)]
pub(super) struct Position {
    /// The node's domain. Nodes without the topology key share the domain of the empty value, or an extra domain.
    pub domain: u32,
    /// Whether the node's result depends on the domain's count.
    pub reads: bool,
    /// Whether a replica on the node increases the domain's count.
    pub adds: bool,
}

/// The state of one constraint during a batch.
///
/// A domain is *live* while a node with free capacity reads its count. A live domain stores its *level*, the count relative
/// to `base`, so that all can be shifted at once. The count of a domain that is not live is *settled*: it never changes.
#[derive(Debug)]
pub(super) struct Dimension {
    pub role: Role,
    /// The level or settled count of each domain.
    pub(super) counts: Vec<i64>,
    base: i64,
    /// Whether each domain is eligible, that is, included in the global minimum.
    pub(super) eligible: Vec<bool>,
    /// Whether there are at least `minDomains` eligible domains. If not, the global minimum is 0.
    pub(super) meets_min_domains: bool,
    /// The number of live eligible domains at each level.
    live: BTreeMap<i64, u32>,
    /// The lowest count among the settled eligible domains.
    settled: Option<i64>,
    /// The number of classes that read each domain.
    readers: Vec<u32>,
    pub recurrence: Recurrence,
}

impl Dimension {
    pub(super) fn new(role: Role, domains: usize) -> Self {
        Self {
            role,
            counts: vec![0; domains],
            base: 0,
            eligible: vec![false; domains],
            meets_min_domains: true,
            live: BTreeMap::new(),
            settled: None,
            readers: vec![0; domains],
            recurrence: Recurrence::new(domains),
        }
    }

    /// Initializes the live domains from the domain of every class that reads this dimension. Call it once.
    pub(super) fn start(&mut self, readers: impl Iterator<Item = u32>) {
        for domain in readers {
            self.readers[domain as usize] += 1;
        }
        for domain in 0..self.counts.len() {
            let count = self.counts[domain];
            let live = self.readers[domain] > 0;
            if live {
                self.recurrence.add_domain();
            }
            if self.eligible[domain] {
                if live {
                    *self.live.entry(count).or_default() += 1;
                } else {
                    self.settled = Some(self.settled.map_or(count, |least| least.min(count)));
                }
            }
        }
        self.recurrence.restart();
    }

    pub(super) fn domains(&self) -> usize {
        self.counts.len()
    }

    /// Returns the count of a live domain, relative to the base.
    pub(super) fn level(&self, domain: u32) -> i64 {
        self.counts[domain as usize]
    }

    /// Returns the offset that converts a level to an absolute count.
    pub(super) fn base(&self) -> i64 {
        self.base
    }

    /// Returns the lowest absolute count among the live eligible domains.
    pub(crate) fn live_minimum(&self) -> Option<i64> {
        self.live.keys().next().map(|least| least + self.base)
    }

    /// Returns the lowest count among the settled eligible domains.
    pub(crate) fn settled_minimum(&self) -> Option<i64> {
        self.settled
    }

    /// Returns whether `minDomains` is met, so that the global minimum follows the counts.
    pub(super) fn has_minimum(&self) -> bool {
        self.meets_min_domains
    }

    /// Returns the global minimum, from which skew is measured.
    pub(super) fn minimum(&self) -> i64 {
        if !self.meets_min_domains {
            return 0;
        }
        match (self.live_minimum(), self.settled) {
            (Some(live), Some(settled)) => live.min(settled),
            (one, other) => one.or(other).unwrap_or(0),
        }
    }

    /// Returns whether only this domain is at the global minimum, so that one more pod in it raises the minimum.
    pub(crate) fn is_sole_minimum(&self, domain: u32) -> bool {
        let level = self.counts[domain as usize];
        self.meets_min_domains
            && self.eligible[domain as usize]
            && level + self.base == self.minimum()
            && self.live.get(&level) == Some(&1)
            && self
                .settled
                .is_none_or(|settled| settled > level + self.base)
    }

    /// Returns whether the domain is included in the global minimum.
    pub(crate) fn is_eligible(&self, domain: u32) -> bool {
        self.eligible[domain as usize]
    }

    /// Returns the *ceiling*: the highest level at which a node passes a hard dimension. Returns `None` for a soft one.
    pub(crate) fn ceiling(&self) -> Option<i64> {
        let Role::Hard { max_skew, own } = self.role else {
            return None;
        };
        Some(max_skew + self.minimum() - own - self.base)
    }

    /// Adds replicas to a domain's count, or subtracts them.
    pub(super) fn count(&mut self, domain: u32, replicas: i64, direction: Direction) {
        let change = match direction {
            Direction::Add => replicas,
            Direction::Remove => -replicas,
        };
        let at = domain as usize;
        let before = self.counts[at];
        self.counts[at] += change;
        if self.readers[at] == 0 {
            return;
        }
        if self.eligible[at] {
            self.remove_live_level(before);
            *self.live.entry(before + change).or_default() += 1;
        }
        self.recurrence.record_change(domain, replicas);
    }

    fn remove_live_level(&mut self, level: i64) {
        if let Some(domains) = self.live.get_mut(&level) {
            *domains -= 1;
            if *domains == 0 {
                self.live.remove(&level);
            }
        }
    }

    /// Records that a class that read the domain is full.
    pub(crate) fn remove_reader(&mut self, domain: u32) {
        let at = domain as usize;
        self.readers[at] -= 1;
        if self.readers[at] > 0 {
            return;
        }
        let level = self.counts[at];
        self.counts[at] += self.base;
        self.recurrence.remove_domain();
        if self.eligible[at] {
            self.remove_live_level(level);
            let count = level + self.base;
            self.settled = Some(self.settled.map_or(count, |least| least.min(count)));
        }
    }

    /// Shifts the counts of all live domains by the same amount.
    pub(super) fn shift(&mut self, change: i64) {
        self.base += change;
    }

    /// Returns the live domains with their levels.
    pub(crate) fn live_domains(&self) -> impl Iterator<Item = (u32, i64)> {
        (0..self.counts.len())
            .filter(|&domain| self.readers[domain] > 0)
            .map(|domain| {
                (
                    u32::try_from(domain).unwrap_or(NO_INDEX),
                    self.counts[domain],
                )
            })
    }
}
