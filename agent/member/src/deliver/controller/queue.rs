//! The work queue of the Work controller. It is fair between the member's namespaces.
//!
//! 1. Changes go before reports, those before retries, and retries before diagnoses. Among equals, the namespace with the fewest running reconciles is next.
//! 2. One namespace holds at most half of the slots, and so do all retries together. Its reports do not wait for its applies.
//! 3. Nothing starts in a namespace while a change of the Namespace itself is applied.
//! 4. Diagnoses have one budget for the whole member, and wait for the changes of their namespace.
//! 5. Large Works are applied one at a time, because an apply holds several copies of its manifest.
//! 6. A Work that is created again waits for the running reconcile of its predecessor, whose writes must not come last.

use std::{
    collections::{BTreeMap, HashMap},
    time::Duration,
};

use tokio::time::Instant;

const SLOTS: usize = 16;
/// The time between the starts of two diagnoses. Each makes up to four requests.
const DIAGNOSIS_INTERVAL: Duration = Duration::from_millis(500);

/// Why a Work is reconciled, most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Urgency {
    Change,
    /// Only the status has to be written, which takes no request that a webhook of the member could hang.
    Report,
    Retry,
    Diagnosis,
}

/// A Work that waits in the queue, or holds a slot.
#[derive(Clone, Debug)]
pub(crate) struct Item {
    pub name: String,
    pub namespace: String,
    pub urgency: Urgency,
    /// The apply order, which is 0 for a Namespace.
    pub rank: u8,
    pub is_large: bool,
    /// Since when a diagnosis is due. It keeps its place in spite of the reconciles that have passed it.
    pub due: Option<Instant>,
}

/// The urgency, the rank, the due time and the order of arrival.
type Position = (Urgency, u8, Option<Instant>, u64);

struct Waiting {
    items: BTreeMap<Position, Item>,
    /// The sequence number of the namespace's last start, or of its arrival.
    last_start: u64,
}

#[derive(Default)]
pub(crate) struct Queue {
    by_namespace: BTreeMap<String, Waiting>,
    positions: HashMap<String, (String, Position)>,
    running: Vec<Item>,
    sequence: u64,
    /// The time before which no diagnosis starts.
    next_diagnosis: Option<Instant>,
}

impl Queue {
    /// Adds a Work. One that already waits keeps its place, unless it has become more urgent.
    pub(crate) fn add(&mut self, item: Item) {
        if self
            .positions
            .get(&item.name)
            .is_some_and(|(_, (urgency, ..))| *urgency <= item.urgency)
        {
            return;
        }
        self.remove(&item.name);
        self.sequence += 1;
        let position = (item.urgency, item.rank, item.due, self.sequence);
        self.positions
            .insert(item.name.clone(), (item.namespace.clone(), position));
        self.by_namespace
            .entry(item.namespace.clone())
            .or_insert(Waiting {
                items: BTreeMap::new(),
                last_start: self.sequence,
            })
            .items
            .insert(position, item);
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        self.positions.contains_key(name)
    }

    pub(crate) fn remove(&mut self, name: &str) {
        if let Some((namespace, position)) = self.positions.remove(name)
            && let Some(waiting) = self.by_namespace.get_mut(&namespace)
        {
            waiting.items.remove(&position);
            if waiting.items.is_empty() {
                self.by_namespace.remove(&namespace);
            }
        }
    }

    /// Takes the next Work that may start. It holds a slot until [`Self::finish`].
    pub(crate) fn start(&mut self, now: Instant) -> Option<Item> {
        self.next_diagnosis.take_if(|at| *at <= now);
        if self.running.len() >= SLOTS {
            return None;
        }
        let candidates = self.by_namespace.iter().filter_map(|(namespace, waiting)| {
            let item = self.next_in(namespace, waiting)?;
            Some((
                (
                    item.urgency,
                    self.count(|item| item.namespace == *namespace),
                    waiting.last_start,
                ),
                item,
            ))
        });
        let item = candidates.min_by_key(|(order, _)| *order)?.1.clone();
        self.sequence += 1;
        self.by_namespace.get_mut(&item.namespace)?.last_start = self.sequence;
        self.remove(&item.name);
        self.running.push(item.clone());
        Some(item)
    }

    pub(crate) fn finish(&mut self, name: &str) {
        if let Some(index) = self.running.iter().position(|item| item.name == name) {
            self.running.remove(index);
        }
    }

    /// Takes one diagnosis from the budget, if it has one.
    pub(crate) fn admit_diagnosis(&mut self, now: Instant) -> bool {
        let is_admitted = self.next_diagnosis.is_none();
        self.next_diagnosis.get_or_insert(now + DIAGNOSIS_INTERVAL);
        is_admitted
    }

    /// Returns when the budget allows the next diagnosis, if it does not now.
    pub(crate) fn next_diagnosis(&self) -> Option<Instant> {
        self.next_diagnosis
    }

    fn count(&self, counts: impl Fn(&Item) -> bool) -> usize {
        self.running.iter().filter(|item| counts(item)).count()
    }

    fn next_in<'a>(&self, namespace: &str, waiting: &'a Waiting) -> Option<&'a Item> {
        let own = || {
            self.running
                .iter()
                .filter(|item| item.namespace == namespace)
        };
        let is_full = own().filter(|item| item.urgency != Urgency::Report).count() >= SLOTS / 2;
        if own().any(|item| item.rank == 0 && item.urgency == Urgency::Change) {
            return None;
        }
        let running = |urgency| {
            (
                own().filter(|item| item.urgency == urgency).count(),
                self.count(|item| item.urgency == urgency),
            )
        };
        let has_slot = |urgency: &Urgency| match (urgency, running(*urgency)) {
            (Urgency::Report, (own, _)) => own < SLOTS / 2,
            _ if is_full => false,
            (Urgency::Change, _) => true,
            (Urgency::Retry, (own, all)) => own < SLOTS / 4 && all < SLOTS / 2,
            (Urgency::Diagnosis, (_, all)) => {
                all == 0 && self.next_diagnosis.is_none() && running(Urgency::Change).0 == 0
            }
        };
        let admits_large = self.count(|item| item.is_large) == 0;
        [
            Urgency::Change,
            Urgency::Report,
            Urgency::Retry,
            Urgency::Diagnosis,
        ]
        .into_iter()
        .filter(has_slot)
        .flat_map(|urgency| {
            waiting
                .items
                .range((urgency, 0, None, 0)..(urgency, u8::MAX, None, 0))
        })
        .map(|(_, item)| item)
        .filter(|item| self.running.iter().all(|other| other.name != item.name))
        .find(|item| admits_large || !item.is_large)
    }
}

#[cfg(test)]
mod tests {
    use super::{Urgency::*, *};

    fn add(queue: &mut Queue, namespace: &str, urgency: Urgency, rank: u8, count: usize) {
        for index in 0..count {
            queue.add(Item {
                name: format!("{namespace}-{urgency:?}-{rank}-{index}"),
                namespace: namespace.into(),
                urgency,
                rank,
                is_large: false,
                due: None,
            });
        }
    }

    fn start_all(queue: &mut Queue) -> Vec<String> {
        std::iter::from_fn(|| queue.start(Instant::now()))
            .map(|item| item.name)
            .collect()
    }

    #[test]
    fn neither_one_namespace_nor_all_retries_hold_every_slot() {
        for (namespaces, urgency) in [(&["a"][..], Change), (&["a", "b", "c", "d", "e"], Retry)] {
            let mut queue = Queue::default();
            for namespace in namespaces {
                add(&mut queue, namespace, urgency, 2, 60);
            }
            assert_eq!(start_all(&mut queue).len(), SLOTS / 2);
            add(&mut queue, "z", Change, 2, 1);
            assert_eq!(start_all(&mut queue), ["z-Change-2-0"]);
        }
    }

    #[test]
    fn a_report_does_not_wait_for_the_applies_of_its_namespace() {
        let mut queue = Queue::default();
        add(&mut queue, "a", Change, 2, 60);
        assert_eq!(start_all(&mut queue).len(), SLOTS / 2);
        add(&mut queue, "a", Report, 2, 1);
        assert_eq!(start_all(&mut queue), ["a-Report-2-0"]);
    }

    #[test]
    fn a_work_that_is_created_again_waits_for_the_reconcile_of_its_predecessor() {
        let mut queue = Queue::default();
        add(&mut queue, "a", Change, 2, 1);
        assert_eq!(start_all(&mut queue), ["a-Change-2-0"]);
        add(&mut queue, "a", Change, 2, 2);
        assert_eq!(start_all(&mut queue), ["a-Change-2-1"]);
        queue.finish("a-Change-2-0");
        assert_eq!(start_all(&mut queue), ["a-Change-2-0"]);
    }

    #[test]
    fn a_namespace_goes_first_and_diagnoses_go_last_within_their_budget() {
        let mut queue = Queue::default();
        let now = Instant::now();
        for (urgency, rank, count) in [
            (Diagnosis, 2, 2),
            (Retry, 2, 1),
            (Change, 2, 1),
            (Change, 0, 1),
        ] {
            add(&mut queue, "a", urgency, rank, count);
        }
        for expected in [
            &["a-Change-0-0"][..],
            &["a-Change-2-0", "a-Retry-2-0"],
            &["a-Diagnosis-2-0"],
        ] {
            assert_eq!(start_all(&mut queue), expected);
            for name in expected {
                queue.finish(name);
            }
        }
        assert!(queue.admit_diagnosis(now) && !queue.admit_diagnosis(now));
        assert!(queue.start(now).is_none());
        assert!(queue.start(now + DIAGNOSIS_INTERVAL).is_some());
    }
}
