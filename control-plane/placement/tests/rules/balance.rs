//! Rebalancing by the cells in which agents report the pods.

use std::collections::BTreeMap;

use evenkeel_placement::{
    capacity::estimate::Bounds,
    decision::{SchedulingRequest, balance, balance::Balance},
};
use evenkeel_shared::{binding::TargetCluster, work::CellPods};
use proptest::prelude::*;
use serde_json::json;

use super::cells::{binding, cluster, over_zones, request, shares};

#[test]
fn a_violation_is_detected_from_reported_pod_locations() {
    let fleet = [
        cluster("m", &["a:9", "b:9"]),
        cluster("n", &["c:9"]),
        cluster("o", &["c:0"]),
    ];
    let placement = over_zones(&json!({}));
    let check_balance = |clusters: &[(&str, i32)], seen: Option<(i32, i32)>| {
        let replicas = clusters.iter().map(|(_, replicas)| replicas).sum();
        let binding = binding(replicas, &placement, clusters);
        let seen: Vec<CellPods> = seen
            .into_iter()
            .flat_map(|(a, b)| [("a", a), ("b", b)])
            .map(|(cell, pods)| CellPods {
                cell: cell.into(),
                pods,
            })
            .collect();
        let held: [(&str, &[CellPods]); 1] = [("m", &seen)];
        balance(
            SchedulingRequest {
                held: &held,
                ..request(&binding)
            },
            &Bounds::default(),
            &fleet,
            5,
        )
    };
    assert_eq!(
        check_balance(&[("m", 4), ("n", 2)], Some((2, 2))),
        Balance::Kept
    );
    assert_eq!(check_balance(&[("m", 4), ("n", 2)], None), Balance::Unknown);
    assert_eq!(
        check_balance(&[("m", 4), ("n", 2)], Some((2, 1))),
        Balance::Unknown,
        "one pod is not reported yet"
    );
    let Balance::Violated(found) = check_balance(&[("m", 2), ("n", 6)], Some((1, 1))) else {
        panic!("expected a violation");
    };
    assert_eq!(found.excess, (4, 0));
    assert!(found.message.contains("6 pods"), "{}", found.message);
    assert_eq!(shares(&found.better.unwrap()), "m=5 n=3");
    // The member's scheduler picks the zone, and is predicted to put another replica in the empty one.
    let Balance::Violated(found) = check_balance(&[("m", 4), ("n", 2)], Some((4, 0))) else {
        panic!("expected a violation");
    };
    assert_eq!(shares(&found.better.unwrap()), "m=5 n=1");
}

/// A failed rebalance is retried when the cells' fingerprint changes. Capacity must not affect the fingerprint, because it
/// changes constantly, and the order of clusters with it.
#[test]
fn capacity_does_not_change_the_fingerprint() {
    let placement = over_zones(&json!({}));
    let binding = binding(6, &placement, &[("m", 6)]);
    let cells = |rooms: [&[&str]; 3]| {
        let fleet = ["m", "n", "o"].iter().zip(rooms);
        let fleet: Vec<_> = fleet.map(|(name, cells)| cluster(name, cells)).collect();
        match balance(request(&binding), &Bounds::default(), &fleet, 1) {
            Balance::Violated(found) => found.cells,
            other => panic!("{other:?}"),
        }
    };
    let first = cells([&["a:9"], &["b:9"], &["c:1"]]);
    assert_eq!(first, cells([&["a:7"], &["b:2"], &["c:30"]]));
    assert_ne!(first, cells([&["a:9"], &["b:9"], &["d:1"]]));
}

/// Pods by cluster and zone.
type Pods = BTreeMap<String, BTreeMap<String, i32>>;

/// Simulates members, which remove pods from their fullest zone and add pods to their emptiest.
fn apply_in_members(pods: &mut Pods, to: &[TargetCluster]) {
    for (name, cells) in pods {
        let desired = to.iter().find(|target| target.name == *name);
        let desired = desired.map_or(0, |target| target.replicas);
        loop {
            let now: i32 = cells.values().sum();
            let least = cells
                .iter()
                .min_by_key(|(_, pods)| **pods)
                .unwrap()
                .0
                .clone();
            let most = cells
                .iter()
                .rev()
                .max_by_key(|(_, pods)| **pods)
                .unwrap()
                .0
                .clone();
            match now.cmp(&desired) {
                std::cmp::Ordering::Equal => break,
                std::cmp::Ordering::Less => *cells.get_mut(&least).unwrap() += 1,
                std::cmp::Ordering::Greater => *cells.get_mut(&most).unwrap() -= 1,
            }
        }
    }
}

proptest! {
    /// Every step reduces the excess, moves few replicas and loses none, so rebalancing terminates.
    #[test]
    fn rebalancing_reduces_excess_and_terminates(
        spots in prop::collection::vec(prop::collection::btree_map("[a-d]", 0..7_i32, 1..4), 2..6),
        max_skew in 1..3,
        soft in any::<bool>(),
    ) {
        let name = |at: usize| format!("m{at}");
        let mut pods: Pods = spots.iter().enumerate().map(|(at, cells)| (name(at), cells.clone())).collect();
        let fleet: Vec<_> = pods
            .iter()
            .map(|(name, cells)| {
                let cells: Vec<String> = cells.keys().map(|zone| format!("{zone}:99")).collect();
                cluster(name, &cells.iter().map(String::as_str).collect::<Vec<_>>())
            })
            .collect();
        let action = if soft { "ScheduleAnyway" } else { "DoNotSchedule" };
        let placement = over_zones(&json!({"maxSkew": max_skew, "whenUnsatisfiable": action}));
        let total: i32 = pods.values().flat_map(BTreeMap::values).sum();
        // A workload without pods has no spread to check.
        prop_assume!(total > 0);
        let mut before = None;
        for moves in 0.. {
            prop_assert!(moves <= total, "rebalancing does not terminate");
            let seen: Vec<(&str, Vec<CellPods>)> = pods
                .iter()
                .map(|(name, cells)| {
                    let cells = cells.iter().filter(|(_, pods)| **pods > 0);
                    (name.as_str(), cells.map(|(cell, &pods)| CellPods { cell: cell.clone(), pods }).collect())
                })
                .collect();
            let held: Vec<(&str, &[CellPods])> = seen.iter().map(|(name, cells)| (*name, cells.as_slice())).collect();
            let clusters: Vec<(&str, i32)> = pods
                .iter()
                .map(|(name, cells)| (name.as_str(), cells.values().sum()))
                .filter(|(_, replicas)| *replicas > 0)
                .collect();
            let binding = binding(total, &placement, &clusters);
            let better = match balance(SchedulingRequest { held: &held, ..request(&binding) }, &Bounds::default(), &fleet, 2) {
                Balance::Violated(found) => {
                    prop_assert!(before.is_none_or(|before| found.excess < before));
                    before = Some(found.excess);
                    found.better
                }
                Balance::Kept => None,
                Balance::Unknown => return Err(TestCaseError::fail("the balance is Unknown although all pods are reported")),
            };
            let Some(better) = better else {
                break;
            };
            prop_assert_eq!(better.iter().map(|target| target.replicas).sum::<i32>(), total);
            let gained: i32 = better
                .iter()
                .map(|target| {
                    let had = clusters.iter().find(|(name, _)| *name == target.name);
                    (target.replicas - had.map_or(0, |(_, had)| *had)).max(0)
                })
                .sum();
            prop_assert!((1..=2).contains(&gained));
            apply_in_members(&mut pods, &better);
        }
    }
}

#[test]
fn with_directly_no_cluster_gives_up_its_last_replica() {
    let fleet = [
        cluster("m", &["a:9"]),
        cluster("n", &["a:9"]),
        cluster("o", &["b:9"]),
    ];
    let mut binding = binding(2, &over_zones(&json!({})), &[("m", 1), ("n", 1)]);
    let seen = [CellPods {
        cell: "a".into(),
        pods: 1,
    }];
    for (mode, moves) in [("Gracefully", true), ("Directly", false)] {
        binding.failover = serde_json::from_value(json!({"cluster": {"purgeMode": mode}})).unwrap();
        let requested = SchedulingRequest {
            held: &[("m", &seen), ("n", &seen)],
            ..request(&binding)
        };
        let Balance::Violated(found) = balance(requested, &Bounds::default(), &fleet, 1) else {
            panic!("expected a violation");
        };
        assert_eq!(found.better.is_some(), moves, "{mode}");
    }
}
