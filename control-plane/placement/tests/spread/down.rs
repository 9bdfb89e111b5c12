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
struct ConstraintCounts {
    pods: BTreeMap<usize, i64>,
    domain: Vec<Option<usize>>,
    min_domains: i64,
    hard: bool,
}

impl ConstraintCounts {
    fn new(axes: &Axes, axis: &Axis, replicas: &[u64]) -> Self {
        let hard = axis.constraint.hard;
        let kind = if hard { &axes.hard } else { &axes.soft };
        let whole = |node: usize| {
            let all = hard || axes.need_all_keys;
            !all || kind.iter().all(|axis| axis.domains()[node].is_some())
        };
        let per_node = !hard && axis.is_hostname();
        // Nodes without the label are counted together with those whose value is empty.
        let empty = axis.values().iter().position(String::is_empty);
        let empty = empty.unwrap_or(axis.values().len());
        let mut counted = Self {
            pods: BTreeMap::new(),
            domain: vec![None; replicas.len()],
            min_domains: axis.constraint.min_domains,
            hard,
        };
        for (node, &copies) in replicas.iter().enumerate() {
            let domain = axis.domains()[node];
            let part = if per_node {
                whole(node) && domain.is_some()
            } else {
                whole(node) && axis.takes_part[node]
            };
            if !part {
                continue;
            }
            let own = domain.map_or(empty, |domain| domain as usize);
            let domain = if per_node { node } else { own };
            let pods = counted.pods.entry(domain).or_default();
            *pods += i64::from(axis.pods[node]);
            if axis.counts_copies {
                *pods += i64::try_from(copies).unwrap();
                counted.domain[node] = Some(domain);
            }
        }
        counted
    }

    fn level(&self, node: usize) -> Option<i64> {
        Some(self.pods[&self.domain[node]?])
    }

    /// Returns whether removing a replica from the node increases the skew.
    fn worsens(&self, node: usize) -> bool {
        let enough = i64::try_from(self.pods.len()).unwrap() >= self.min_domains;
        enough
            && self
                .level(node)
                .is_some_and(|level| Some(&level) == self.pods.values().min())
    }
}

fn remove_one(instance: &Instance, replicas: &mut [u64]) {
    let axes = &instance.axes;
    let all: Vec<ConstraintCounts> = axes
        .all()
        .map(|axis| ConstraintCounts::new(axes, axis, replicas))
        .collect();
    let worse = |node: usize, hard: bool| {
        let of_kind = all.iter().filter(|counted| counted.hard == hard);
        of_kind.filter(|counted| counted.worsens(node)).count()
    };
    let first = (0..replicas.len())
        .filter(|&node| replicas[node] > 0)
        .min_by_key(|&node| {
            let levels: Vec<_> = all
                .iter()
                .map(|counted| Reverse(counted.level(node)))
                .collect();
            let name = Reverse(instance.names[node].as_str());
            (worse(node, true), worse(node, false), levels, name)
        });
    replicas[first.unwrap()] -= 1;
}

proptest! {
    #![proptest_config(cases(1000))]

    #[test]
    fn scaling_down_follows_the_documented_rules((instance, previous) in running(), less in 1..40u64) {
        let mut expected: Vec<u64> = previous.iter().zip(&instance.capacity).map(|(a, b)| *a.min(b)).collect();
        let total: u64 = expected.iter().sum();
        let target = total.saturating_sub(less);
        for _ in target..total {
            remove_one(&instance, &mut expected);
        }
        prop_assert_eq!(planned(&instance, &previous, target).replicas, expected);
    }
}
