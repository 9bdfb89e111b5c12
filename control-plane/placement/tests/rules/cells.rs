//! Topology spread over the cells that agents report, and rebalancing.

use std::{collections::BTreeMap, sync::Arc};

use evenkeel_placement::{
    decision::{
        Decision, SchedulingRequest, balance, balance::Balance, cells::PodTemplateInfo, decide,
    },
    fleet::{ClusterView, Resources},
    topology::{Cell, Topology},
    topology_spread::defaults::{Defaults, NONE},
};
use evenkeel_shared::{
    binding::{ResourceBindingSpec, TargetCluster},
    topology::ClusterTopologySpec,
    work::CellPods,
};
use proptest::prelude::*;
use serde_json::{Value, json};

const ZONE: &str = "topology.kubernetes.io/zone";
const ARCH: &str = "kubernetes.io/arch";

/// Builds a cluster. `a:5` is a cell in zone a with capacity for 5 pods. `a:5:arm64` has another architecture, `a:5!` has a
/// taint, `a:5?` has no Ready node, and `a:5+` has only nodes that an autoscaler would add.
fn cluster(name: &str, cells: &[&str]) -> ClusterView {
    let mut empty = Vec::new();
    let mut shown = Vec::new();
    let mut pods = 0;
    for text in cells {
        let (plain, mark) = match text.char_indices().last() {
            Some((at, mark)) if "!?+".contains(mark) => (&text[..at], mark),
            _ => (*text, ' '),
        };
        let mut parts = plain.split(':');
        let zone = parts.next().unwrap();
        let capacity: i64 = parts.next().unwrap().parse().unwrap();
        let arch = parts.next().unwrap_or("amd64");
        if mark == '+' {
            empty.push(Cell {
                name: (*text).to_owned(),
                labels: [(ZONE.to_owned(), zone.to_owned())].into(),
                potential: capacity,
                ..Cell::default()
            });
            continue;
        }
        pods += capacity;
        let taints = if mark == '!' {
            json!([{"key": "gpu", "effect": "NoSchedule"}])
        } else {
            json!([])
        };
        shown.push(json!({
            "name": zone, "labels": {ZONE: zone, ARCH: arch}, "taints": taints,
            "nodes": 1, "ready": i32::from(mark != '?'), "allocatable": {"pods": capacity.to_string()},
        }));
    }
    let spec = json!({"nodeLabels": [ZONE, ARCH], "cells": shown});
    let spec: ClusterTopologySpec = serde_json::from_value(spec).unwrap();
    let mut topology = Topology::of(&spec);
    topology.cells.extend(empty);
    let summary = json!({"allocatable": {"pods": pods.to_string()}});
    let summary = serde_json::from_value(summary).unwrap();
    ClusterView {
        name: name.into(),
        ready: true,
        apis: Arc::new([("apps/v1".to_owned(), "Deployment".to_owned())].into()),
        apis_complete: true,
        resources: Some(Arc::new(Resources::new(Arc::default(), &summary))),
        topology: Some(Arc::new(topology)),
        ..ClusterView::default()
    }
}

fn over_zones(change: &Value) -> Value {
    let mut constraint =
        json!({"maxSkew": 1, "topologyKey": ZONE, "whenUnsatisfiable": "DoNotSchedule"});
    for (field, value) in change.as_object().unwrap() {
        constraint[field] = value.clone();
    }
    json!({"topologySpreadConstraints": [constraint]})
}

fn binding(replicas: i32, placement: &Value, clusters: &[(&str, i32)]) -> ResourceBindingSpec {
    let clusters: Vec<Value> = clusters
        .iter()
        .map(|(name, replicas)| json!({"name": name, "replicas": replicas}))
        .collect();
    serde_json::from_value(json!({
        "resource": {"apiVersion": "apps/v1", "kind": "Deployment", "namespace": "n", "name": "web"},
        "replicas": replicas, "placement": placement, "clusters": clusters,
    }))
    .unwrap()
}

fn request(binding: &ResourceBindingSpec) -> SchedulingRequest<'_> {
    SchedulingRequest::of(binding)
}

fn shares(clusters: &[TargetCluster]) -> String {
    let shares = clusters.iter();
    let shares: Vec<_> = shares
        .map(|target| format!("{}={}", target.name, target.replicas))
        .collect();
    shares.join(" ")
}

#[test]
fn reported_nodes_determine_the_spread() {
    let claim = |node_claim: Value| json!({"nodeClaim": node_claim});
    let honor = json!({"nodeTaintsPolicy": "Honor"});
    let ignore = json!({"nodeAffinityPolicy": "Ignore"});
    let three = json!({"minDomains": 3});
    let none = json!({});
    let table = [
        (
            "zones of clusters that differ in size",
            vec![("m", vec!["a:9", "b:9"]), ("n", vec!["b:9"])],
            4,
            &none,
            none.clone(),
            "m=4",
        ),
        (
            "a full zone limits the others through maxSkew",
            vec![("m", vec!["a:1"]), ("n", vec!["b:9"])],
            5,
            &none,
            none.clone(),
            "m=1 n=2",
        ),
        (
            "a zone without a Ready node is not a domain",
            vec![("m", vec!["a:9?"]), ("n", vec!["b:9"])],
            3,
            &none,
            none.clone(),
            "n=3",
        ),
        (
            "a tainted zone gets no replicas but counts as a domain",
            vec![("m", vec!["a:9!"]), ("n", vec!["b:9"])],
            3,
            &none,
            none.clone(),
            "n=1",
        ),
        (
            "nodeTaintsPolicy Honor excludes a tainted zone",
            vec![("m", vec!["a:9!"]), ("n", vec!["b:9"])],
            3,
            &honor,
            none.clone(),
            "n=3",
        ),
        (
            "a tolerated taint excludes nothing",
            vec![("m", vec!["a:9!"]), ("n", vec!["b:9"])],
            3,
            &none,
            claim(json!({"tolerations": [{"key": "gpu", "operator": "Exists"}]})),
            "m=2 n=1",
        ),
        (
            "nodes that fail the node selector are not a domain",
            vec![("m", vec!["a:9:arm64"]), ("n", vec!["b:9"])],
            3,
            &none,
            claim(json!({"nodeSelector": {ARCH: "amd64"}})),
            "n=3",
        ),
        (
            "with nodeAffinityPolicy Ignore they count, and stay empty",
            vec![("m", vec!["a:9:arm64"]), ("n", vec!["b:9"])],
            3,
            &ignore,
            claim(json!({"nodeSelector": {ARCH: "amd64"}})),
            "n=1",
        ),
        (
            "fewer zones than minDomains",
            vec![("m", vec!["a:9"]), ("n", vec!["b:9"])],
            5,
            &three,
            none.clone(),
            "m=1 n=1",
        ),
        (
            "an unreported label excludes no node",
            vec![("m", vec!["a:9"]), ("n", vec!["b:9"])],
            3,
            &none,
            claim(json!({"nodeSelector": {"disk": "ssd"}})),
            "m=2 n=1",
        ),
        (
            "an affinity term with reported and unreported labels",
            vec![("m", vec!["a:9:arm64"]), ("n", vec!["b:9"])],
            3,
            &none,
            claim(
                json!({"hardNodeAffinity": {"nodeSelectorTerms": [{"matchExpressions": [
                {"key": "disk", "operator": "Exists"}, {"key": ARCH, "operator": "In", "values": ["amd64"]}]}]}}),
            ),
            "n=3",
        ),
        (
            "an affinity term with only unreported labels",
            vec![("m", vec!["a:9:arm64"]), ("n", vec!["b:9"])],
            3,
            &none,
            claim(json!({"hardNodeAffinity": {"nodeSelectorTerms": [
                {"matchExpressions": [{"key": "disk", "operator": "Exists"}]},
                {"matchExpressions": [{"key": ARCH, "operator": "In", "values": ["amd64"]}]}]}})),
            "m=2 n=1",
        ),
        (
            "a pool that can scale up receives replicas",
            vec![("m", vec!["a:9+"]), ("n", vec!["b:9"])],
            4,
            &none,
            none.clone(),
            "m=2 n=2",
        ),
        (
            "a cluster without nodes gets nothing",
            vec![("m", vec![]), ("n", vec!["b:9"])],
            4,
            &none,
            none.clone(),
            "n=4",
        ),
    ];
    for (name, fleet, replicas, change, needs, expected) in table {
        let fleet: Vec<_> = fleet
            .iter()
            .map(|(name, cells)| cluster(name, cells))
            .collect();
        let mut binding = binding(replicas, &over_zones(change), &[]);
        binding.replica_requirements = serde_json::from_value(needs).unwrap();
        let decision = decide(request(&binding), &fleet);
        assert_eq!(
            shares(&decision.clusters),
            expected,
            "{name}: {}",
            decision.message
        );
    }
}

/// As in Kubernetes, an empty selector counts no pods. With `matchLabelKeys` it counts pods that have the same values.
#[test]
fn match_label_keys_select_the_counted_pods() {
    let fleet = [cluster("m", &["a:1"]), cluster("n", &["b:9"])];
    let pod = PodTemplateInfo {
        labels: [("app".to_owned(), "web".to_owned())].into(),
        ..PodTemplateInfo::default()
    };
    for (keys, placed) in [(json!([]), 5), (json!(["app"]), 3), (json!(["other"]), 5)] {
        let change = json!({"labelSelector": {}, "matchLabelKeys": keys});
        let binding = binding(5, &over_zones(&change), &[]);
        let requested = SchedulingRequest {
            pod: Some(&pod),
            ..request(&binding)
        };
        let clusters = decide(requested, &fleet).clusters;
        let found: i32 = clusters.iter().map(|target| target.replicas).sum();
        assert_eq!(found, placed, "{keys}: {}", shares(&clusters));
    }
}

#[test]
fn the_last_replica_that_a_cluster_admits_goes_to_its_emptiest_zone() {
    let summary = json!({"allocatable": {"pods": "2"}, "allocated": {"pods": "1"}});
    let summary = serde_json::from_value(summary).unwrap();
    let limited = ClusterView {
        resources: Some(Arc::new(Resources::new(Arc::default(), &summary))),
        ..cluster("m", &["a:9", "b:9"])
    };
    let fleet = [limited, cluster("n", &["c:9"])];
    let binding = binding(4, &over_zones(&json!({})), &[("m", 1), ("n", 1)]);
    for cell in ["a", "b"] {
        let seen = [CellPods {
            cell: cell.into(),
            pods: 1,
        }];
        let requested = SchedulingRequest {
            held: &[("m", &seen)],
            seen: &[("m", 1), ("n", 1)],
            ..request(&binding)
        };
        let placed = shares(&decide(requested, &fleet).clusters);
        assert_eq!(placed, "m=2 n=2", "the first pod runs in {cell}");
    }
}

#[test]
fn scaling_uses_reported_pod_locations() {
    let fleet = [cluster("m", &["a:9", "b:9"]), cluster("n", &["c:9"])];
    let binding = binding(6, &over_zones(&json!({})), &[("m", 4), ("n", 1)]);
    let pods = |a, b| {
        let pods = [("a", a), ("b", b)];
        pods.map(|(cell, pods)| CellPods {
            cell: cell.into(),
            pods,
        })
    };
    for (seen, expected) in [(pods(2, 2), "m=4 n=2"), (pods(4, 0), "m=5 n=1")] {
        let held: [(&str, &[CellPods]); 1] = [("m", &seen)];
        let requested = SchedulingRequest {
            held: &held,
            ..request(&binding)
        };
        assert_eq!(shares(&decide(requested, &fleet).clusters), expected);
    }
    // Scaling down removes a replica from the zone with the most reported pods.
    let fewer = self::binding(4, &over_zones(&json!({})), &[("m", 3), ("n", 2)]);
    for (seen, expected) in [(pods(3, 0), "m=2 n=2"), (pods(0, 3), "m=2 n=2")] {
        let held: [(&str, &[CellPods]); 1] = [("m", &seen)];
        let requested = SchedulingRequest {
            held: &held,
            ..request(&fewer)
        };
        assert_eq!(shares(&decide(requested, &fleet).clusters), expected);
    }
}

#[test]
fn defaults_apply_when_inheriting_from_a_template_without_constraints() {
    let fleet = [
        cluster("m", &["a:9"]),
        cluster("n", &["b:9"]),
        cluster("o", &["b:9"]),
    ];
    let inherit = json!({"inheritTopologySpreadConstraints": true});
    let weighted = json!({"inheritTopologySpreadConstraints": true, "replicaScheduling": {
        "replicaSchedulingType": "Divided", "replicaDivisionPreference": "Weighted",
        "weightPreference": {"staticWeightList": [{"targetCluster": {"clusterNames": ["n"]}, "weight": 1}]}}});
    let own = json!([{"maxSkew": 1, "topologyKey": ZONE, "whenUnsatisfiable": "DoNotSchedule"}]);
    let own = serde_json::from_value::<Vec<_>>(own).unwrap();
    let pod = |selected, constraints: &Vec<_>| PodTemplateInfo {
        constraints: constraints.clone(),
        selected,
        ..PodTemplateInfo::default()
    };
    let fleet_wide = Defaults::fleet();
    let none = vec![];
    let copies = "m=6 n=6 o=6";
    let table = [
        (&inherit, pod(true, &none), &fleet_wide, "m=3 n=2 o=1"),
        (&inherit, pod(true, &none), &NONE, copies),
        (&inherit, pod(false, &none), &fleet_wide, copies),
        (&json!({}), pod(true, &none), &fleet_wide, copies),
        (&inherit, pod(true, &own), &fleet_wide, "m=3 n=3"),
        (&weighted, pod(false, &none), &fleet_wide, "n=6"),
        (&weighted, pod(false, &own), &fleet_wide, "m=3 n=3"),
    ];
    for (placement, pod, defaults, expected) in table {
        let binding = binding(6, placement, &[]);
        let requested = SchedulingRequest {
            pod: Some(&pod),
            defaults,
            ..request(&binding)
        };
        let Decision { clusters, .. } = decide(requested, &fleet);
        assert_eq!(shares(&clusters), expected, "{placement} {pod:?}");
    }
}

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
        match balance(request(&binding), &fleet, 1) {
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
            let better = match balance(SchedulingRequest { held: &held, ..request(&binding) }, &fleet, 2) {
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
