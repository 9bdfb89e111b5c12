//! Topology spread over the cells that agents report.

use std::sync::Arc;

use evenkeel_placement::{
    decision::{Decision, SchedulingRequest, cells::PodTemplateInfo},
    fleet::{ClusterView, Resources},
    topology::{Cell, Topology},
    topology_spread::defaults::{Defaults, NONE},
};
use evenkeel_shared::{
    binding::{ResourceBindingSpec, TargetCluster},
    topology::ClusterTopologySpec,
    work::CellPods,
};
use serde_json::{Value, json};

use super::decision::solved;

const ZONE: &str = "topology.kubernetes.io/zone";
const ARCH: &str = "kubernetes.io/arch";

/// Builds a cluster. `a:5` is a cell in zone a with capacity for 5 pods. `a:5:arm64` has another architecture, `a:5!` has a
/// taint, `a:5?` has no Ready node, and `a:5+` has only nodes that an autoscaler would add.
pub fn cluster(name: &str, cells: &[&str]) -> ClusterView {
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

pub fn over_zones(change: &Value) -> Value {
    let mut constraint =
        json!({"maxSkew": 1, "topologyKey": ZONE, "whenUnsatisfiable": "DoNotSchedule"});
    for (field, value) in change.as_object().unwrap() {
        constraint[field] = value.clone();
    }
    json!({"topologySpreadConstraints": [constraint]})
}

pub fn binding(replicas: i32, placement: &Value, clusters: &[(&str, i32)]) -> ResourceBindingSpec {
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

pub fn request(binding: &ResourceBindingSpec) -> SchedulingRequest<'_> {
    SchedulingRequest::of(binding)
}

pub fn shares(clusters: &[TargetCluster]) -> String {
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
        let decision = solved(request(&binding), &fleet);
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
        let clusters = solved(requested, &fleet).clusters;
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
        let placed = shares(&solved(requested, &fleet).clusters);
        assert_eq!(placed, "m=2 n=2", "the first pod runs in {cell}");
    }
}

#[test]
fn a_limited_cluster_fills_the_zones_that_other_clusters_leave() {
    let limited = |pods: &str, cells: &[&str]| {
        let summary = serde_json::from_value(json!({"allocatable": {"pods": pods}})).unwrap();
        ClusterView {
            resources: Some(Arc::new(Resources::new(Arc::default(), &summary))),
            ..cluster("m", cells)
        }
    };
    let table = [
        (limited("1", &["a:9", "b:9"]), 1, 3, "m=1 n=2"),
        (limited("4", &["a:9", "b:9"]), 4, 9, "m=4 n=5"),
        (limited("4", &["a:9", "b:9", "c:9"]), 3, 20, "m=4 n=3"),
    ];
    for (limited, running, replicas, expected) in table {
        let binding = binding(replicas, &over_zones(&json!({})), &[("n", running)]);
        let fleet = [limited, cluster("n", &["a:9"])];
        assert_eq!(
            shares(&solved(request(&binding), &fleet).clusters),
            expected
        );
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
        assert_eq!(shares(&solved(requested, &fleet).clusters), expected);
    }
    // Scaling down removes a replica from the zone with the most reported pods.
    let fewer = self::binding(4, &over_zones(&json!({})), &[("m", 3), ("n", 2)]);
    for (seen, expected) in [(pods(3, 0), "m=2 n=2"), (pods(0, 3), "m=2 n=2")] {
        let held: [(&str, &[CellPods]); 1] = [("m", &seen)];
        let requested = SchedulingRequest {
            held: &held,
            ..request(&fewer)
        };
        assert_eq!(shares(&solved(requested, &fleet).clusters), expected);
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
        let Decision { clusters, .. } = solved(requested, &fleet);
        assert_eq!(shares(&clusters), expected, "{placement} {pod:?}");
    }
}
