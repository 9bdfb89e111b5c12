//! Compares scaling down with a naive implementation of its rules that removes one replica at a time.

use std::{cmp::Reverse, collections::BTreeMap};

use evenkeel_placement::topology_spread::axis::{Axes, Axis};
use proptest::prelude::*;

use crate::{
    cases::cases,
    spread::{
        instances::Instance,
        plans::{planned, running},
    },
};

/// One constraint's pod count per domain, including the replicas, and the domain that counts each node's replicas.
struct Counted {
    pods: BTreeMap<usize, i64>,
    domain: Vec<Option<usize>>,
    min_domains: i64,
    hard: bool,
}

impl Counted {
    fn new(axes: &Axes, axis: &Axis, replicas: &[u64]) -> Self {
        let hard = axis.constraint.hard;
        let kind = if hard { &axes.hard } else { &axes.soft };
        let whole = |place: usize| {
            let all = hard || axes.need_all_keys;
            !all || kind.iter().all(|axis| axis.domains()[place].is_some())
        };
        let by_place = !hard && axis.is_hostname();
        // Nodes without the label are counted together with those whose value is empty.
        let empty = axis.values().iter().position(String::is_empty);
        let empty = empty.unwrap_or(axis.values().len());
        let mut counted = Self {
            pods: BTreeMap::new(),
            domain: vec![None; replicas.len()],
            min_domains: axis.constraint.min_domains,
            hard,
        };
        for (place, &copies) in replicas.iter().enumerate() {
            let domain = axis.domains()[place];
            let part = if by_place {
                whole(place) && domain.is_some()
            } else {
                whole(place) && axis.takes_part[place]
            };
            if !part {
                continue;
            }
            let own = domain.map_or(empty, |domain| domain as usize);
            let domain = if by_place { place } else { own };
            let pods = counted.pods.entry(domain).or_default();
            *pods += i64::from(axis.pods[place]);
            if axis.counts_copies {
                *pods += i64::try_from(copies).unwrap();
                counted.domain[place] = Some(domain);
            }
        }
        counted
    }

    fn level(&self, place: usize) -> Option<i64> {
        Some(self.pods[&self.domain[place]?])
    }

    /// Returns whether removing a replica from the node increases the skew.
    fn worsens(&self, place: usize) -> bool {
        let enough = i64::try_from(self.pods.len()).unwrap() >= self.min_domains;
        enough
            && self
                .level(place)
                .is_some_and(|level| Some(&level) == self.pods.values().min())
    }
}

fn take_one(instance: &Instance, replicas: &mut [u64]) {
    let axes = &instance.axes;
    let all: Vec<Counted> = axes
        .all()
        .map(|axis| Counted::new(axes, axis, replicas))
        .collect();
    let worse = |place: usize, hard: bool| {
        let of_kind = all.iter().filter(|counted| counted.hard == hard);
        of_kind.filter(|counted| counted.worsens(place)).count()
    };
    let first = (0..replicas.len())
        .filter(|&place| replicas[place] > 0)
        .min_by_key(|&place| {
            let levels: Vec<_> = all
                .iter()
                .map(|counted| Reverse(counted.level(place)))
                .collect();
            let name = Reverse(instance.names[place].as_str());
            (worse(place, true), worse(place, false), levels, name)
        });
    replicas[first.unwrap()] -= 1;
}

proptest! {
    #![proptest_config(cases(1000))]

    #[test]
    fn replicas_are_taken_off_as_the_rules_have_it((instance, previous) in running(), less in 1..40u64) {
        let mut expected: Vec<u64> = previous.iter().zip(&instance.capacity).map(|(a, b)| *a.min(b)).collect();
        let total: u64 = expected.iter().sum();
        let target = total.saturating_sub(less);
        for _ in target..total {
            take_one(&instance, &mut expected);
        }
        prop_assert_eq!(planned(&instance, &previous, target).replicas, expected);
    }
}
