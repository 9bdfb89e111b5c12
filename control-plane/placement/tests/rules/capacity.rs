//! Capacity estimation: extreme sizes, component sets, pending pods and caching.

use evenkeel_placement::{
    capacity::{self, ReplicaRequests, ReservedCapacity},
    fleet::Resources,
};
use evenkeel_shared::{
    binding::{Component, ReplicaRequirements},
    cluster::Cluster,
};
use serde_json::json;

fn fitting(resources: Option<&Resources>, needs: Option<&ReplicaRequirements>) -> i64 {
    capacity::available(resources, &mut capacity::ReplicaRequests::new(needs))
}

fn cluster(nodes: i64) -> Option<Resources> {
    let cluster: Cluster = serde_json::from_value(json!({
        "metadata": {"name": "m"},
        "spec": {"syncMode": "Pull", "resourceModels": [
            {"grade": 1, "ranges": [{"name": "cpu", "min": "4", "max": "8"}]},
        ]},
        "status": {"resourceSummary": {
            "allocatable": {"cpu": "9E", "pods": "9E"},
            "allocatableModelings": [{"grade": 1, "count": nodes}],
        }},
    }))
    .unwrap();
    Resources::of(&cluster)
}

fn component(replicas: i32, cpu: &str) -> Component {
    Component {
        name: "c".into(),
        replicas,
        replica_requirements: Some(requirements(cpu)),
    }
}

fn requirements(cpu: &str) -> ReplicaRequirements {
    serde_json::from_value(json!({"resourceRequest": {"cpu": cpu}})).unwrap()
}

#[test]
fn extreme_sizes_finish_quickly() {
    let most = i64::from(i32::MAX);
    assert_eq!(
        fitting(cluster(i64::MAX).as_ref(), Some(&requirements("1m"))),
        most
    );
    assert_eq!(fitting(cluster(i64::MAX).as_ref(), None), most);
    assert_eq!(fitting(cluster(1).as_ref(), Some(&requirements("9E"))), 0);
    let sets = capacity::sets(
        cluster(i64::MAX).as_ref(),
        &[component(1, "1"), component(3, "2")],
    );
    assert!(sets > 10_000, "a lower bound: {sets}");
    assert_eq!(
        capacity::sets(cluster(i64::MAX).as_ref(), &[component(i32::MIN, "1")]),
        most
    );
    assert_eq!(
        capacity::sets(cluster(1000).as_ref(), &vec![component(i32::MAX, "1"); 9]),
        0
    );
}

#[test]
fn sets_share_nodes() {
    let two = [component(1, "3"), component(2, "1")];
    for (nodes, sets) in [(0, 0), (1, 0), (2, 1), (3, 2), (5, 4), (6, 4)] {
        assert_eq!(
            capacity::sets(cluster(nodes).as_ref(), &two),
            sets,
            "{nodes} nodes"
        );
    }
}

/// An estimate must not reduce the capacity that later estimates see (Karmada issue 5683).
#[test]
fn an_estimate_does_not_affect_the_next() {
    let resources = cluster(9);
    let estimate = |cpu: &str| {
        let sets = capacity::sets(resources.as_ref(), &[component(2, cpu), component(1, "1")]);
        let replicas = fitting(resources.as_ref(), Some(&requirements(cpu)));
        (sets, replicas)
    };
    let before = resources.clone();
    let first = estimate("2");
    for cpu in ["1", "3", "4", "100m"] {
        estimate(cpu);
    }
    assert_eq!(estimate("2"), first);
    assert_eq!(resources, before);
}

/// A pending pod must reduce capacity even though the node counts per resource model do not include it.
#[test]
fn pending_pods_reduce_capacity_with_resource_models() {
    let available = |pending: &str, taken: i64| {
        let cluster: Cluster = serde_json::from_value(json!({
            "metadata": {"name": "m"},
            "spec": {"syncMode": "Pull", "resourceModels": [
                {"grade": 1, "ranges": [{"name": "cpu", "min": "1", "max": "2"}]},
            ]},
            "status": {"resourceSummary": {
                "allocatable": {"cpu": "5700m", "pods": "330"},
                "allocating": {"cpu": pending, "pods": "1"},
                "allocatableModelings": [{"grade": 1, "count": 3}],
            }},
        }))
        .unwrap();
        let needs = requirements("1");
        let mut replica = ReplicaRequests::new(Some(&needs));
        let mut given = ReservedCapacity::default();
        given.add(&replica, taken);
        let resources = Resources::of(&cluster);
        capacity::unreserved(resources.as_ref(), &mut replica, Some(&given))
    };
    assert_eq!(available("0", 0), 3);
    assert_eq!(available("1", 0), 2);
    assert_eq!(available("1", 1), 1);
    assert_eq!(available("2", 2), 0);
    assert_eq!(available("9", 0), 0);
}

/// Results cached for one cluster's resource models must not be used for a cluster with different models.
#[test]
fn cached_estimates_equal_uncached_ones() {
    let cluster = |cpu: u64, nodes: i64| {
        let cluster: Cluster = serde_json::from_value(json!({
            "metadata": {"name": "m"},
            "spec": {"syncMode": "Pull", "resourceModels": [
                {"grade": 1, "ranges": [{"name": "cpu", "min": cpu.to_string(), "max": "64"}]},
                {"grade": 2, "ranges": [{"name": "cpu", "min": "64", "max": "128"}]},
            ]},
            "status": {"resourceSummary": {
                "allocatable": {"cpu": "9k", "pods": "9k"},
                "allocatableModelings": [{"grade": 1, "count": nodes}, {"grade": 2, "count": 1}, {"grade": 7, "count": 5}],
            }},
        }))
        .unwrap();
        Resources::of(&cluster)
    };
    let needs = requirements("2");
    let mut replica = ReplicaRequests::new(Some(&needs));
    // Use more model lists than the cache holds, and evaluate each one twice.
    for round in 0..2 {
        for cpu in 0..20 {
            let nodes = i64::try_from(cpu).unwrap() + round;
            let resources = cluster(cpu, nodes);
            let expected = i64::try_from(cpu / 2).unwrap() * nodes + 32;
            let available = capacity::available(resources.as_ref(), &mut replica);
            assert_eq!(available, expected, "{nodes} nodes with {cpu} CPUs");
            let alone = fitting(resources.as_ref(), Some(&needs));
            assert_eq!(available, alone, "{nodes} nodes with {cpu} CPUs");
        }
    }
}
