//! The estimate from the free resources of nodes, and from the totals of an agent that does not report them.

use std::sync::Arc;

use evenkeel_placement::{
    capacity::{
        ReplicaRequests,
        estimate::{Bounds, Estimator},
        gaps::depend_on_nodes,
        nodes::NodeCapacity,
    },
    fleet::ClusterView,
    reservations::OtherWorkloads,
    topology::{Cell, Topology},
};
use evenkeel_shared::{binding::ResourceBindingSpec, topology::ClusterTopologySpec};
use serde_json::{Value, from_value, json};

/// Four idle nodes of 8 CPUs and 16Gi. Two of them have two GPUs each and the label `gpu=a100`.
fn cluster(is_reported: bool, models: &Value) -> ClusterView {
    let allocatable = json!({"cpu": "32", "memory": "64Gi", "pods": "440", "example.com/gpu": "4"});
    let cluster = json!({"metadata": {"name": "a"}, "spec": {"resourceModels": models}, "status": {"resourceSummary": {
        "allocatable": allocatable, "allocatableModelings": [{"grade": 1, "count": 4}],
    }}});
    let spec: ClusterTopologySpec = from_value(json!({"cells": [
        {"name": "c", "labels": {"node.kubernetes.io/instance-type": "t"}, "nodes": 4, "ready": 4, "allocatable": allocatable},
    ]}))
    .unwrap();
    let report = json!({
                "resources": ["pods", "cpu", "memory", "example.com/gpu"],
        "pools": [{"free": [[2, 110, 8000, 16384, 0]]}, {"labels": ["gpu=a100"], "free": [[2, 110, 8000, 16384, 2]]}],
        "quotas": [{"namespace": "limited", "name": "q", "free": {"requests.cpu": "3"}}],
    });
    let mut view = ClusterView::of(&from_value(cluster).unwrap());
    view.topology = Some(Arc::new(Topology::of(&spec)));
    if is_reported {
        view.set_node_capacity(
            NodeCapacity::of(&ClusterTopologySpec {
                capacity: Some(from_value(report).unwrap()),
                ..spec
            })
            .map(Arc::new),
        );
    }
    view
}

fn estimate(
    cluster: &ClusterView,
    namespace: &str,
    requirements: &Value,
    others: &OtherWorkloads,
) -> i64 {
    let spec = from_value(
        json!({"resource": {"namespace": namespace}, "replicaRequirements": requirements}),
    )
    .unwrap();
    Estimator::new(&spec, &Bounds::default(), Some(others)).additional(cluster, (0, 0), false)
}

#[test]
fn nodes_totals_and_own_grades_each_give_an_estimate() {
    let grade = |grade: u32, min: &str, max: &str| json!({"grade": grade, "ranges": [{"name": "cpu", "min": min, "max": max}]});
    let own = json!([grade(0, "0", "4"), grade(1, "4", "1000")]);
    let clusters = [
        cluster(true, &json!([])),
        cluster(false, &json!([])),
        cluster(true, &own),
    ];
    for (requirements, expected) in [
        (json!({"resourceRequest": {"cpu": "1"}}), [32, 32, 16]),
        (json!({"resourceRequest": {"cpu": "5"}}), [4, 4, 0]),
        (json!({"resourceRequest": {"cpu": "9"}}), [0, 0, 0]),
        (
            json!({"resourceRequest": {"cpu": "1", "example.com/gpu": "1"}}),
            [4, 4, 4],
        ),
        (
            json!({"resourceRequest": {"example.com/other": "1"}}),
            [0, 0, 0],
        ),
        (
            json!({"resourceRequest": {"cpu": "1"}, "nodeClaim": {"nodeSelector": {"gpu": "a100"}}}),
            [16, 32, 16],
        ),
        (
            json!({"resourceRequest": {"cpu": "1"}, "nodeClaim": {"nodeSelector": {"disk": "ssd"}}}),
            [0, 32, 0],
        ),
    ] {
        let found = clusters
            .each_ref()
            .map(|cluster| estimate(cluster, "", &requirements, &OtherWorkloads::default()));
        assert_eq!(found, expected, "{requirements}");
    }
}

proptest::proptest! {
    /// The estimate multiplies floats. It is most likely to be off where the requests fill a node exactly, or lack one step.
    #[test]
    fn pods_are_counted_as_by_integer_division(
        millis in 1..1_i64 << 28,
        rows in proptest::collection::vec((1..4_i64, 1..1_i64 << 20, -1..=1_i64), 1..9),
    ) {
        let free = rows.iter().map(|(nodes, pods, rest)| [*nodes, 1 << 30, pods * millis + rest, 1]);
        let expected: i64 = free.clone().map(|row| row[0] * (row[2] / millis)).sum();
        let mut view = cluster(true, &json!([]));
        let spec: ClusterTopologySpec = from_value(json!({"cells": [{"name": "c", "nodes": 32, "ready": 32}]})).unwrap();
        let report = json!({"resources": ["pods", "cpu", "memory"],
            "pools": [{"free": free.collect::<Vec<_>>()}]});
        view.set_node_capacity(Some(Arc::new(NodeCapacity::of(&ClusterTopologySpec { capacity: Some(from_value(report).unwrap()), ..spec }).unwrap())));
        let requirements = json!({"resourceRequest": {"cpu": format!("{millis}m")}});
        proptest::prop_assert_eq!(estimate(&view, "", &requirements, &OtherWorkloads::default()), expected);
    }
}

#[test]
fn a_shortage_names_no_free_amount_that_would_be_enough() {
    let (nodes, totals) = (cluster(true, &json!([])), cluster(false, &json!([])));
    for (cluster, namespace, cpu, end) in [
        (&nodes, "", "9", "free amount on a node is 8"),
        (&nodes, "", "5", "running and reserved pods is 4"),
        (&totals, "", "5", "running and reserved pods is 4"),
        (&nodes, "limited", "2", "running and reserved pods is 1"),
    ] {
        let spec = json!({"resource": {"namespace": namespace}, "replicaRequirements": {"resourceRequest": {"cpu": cpu}}});
        let spec = from_value(spec).unwrap();
        let shortage = Estimator::new(&spec, &Bounds::default(), None).shortage(cluster, 0);
        let message = format!("{} {}", shortage.cause, shortage.largest.unwrap());
        assert!(message.ends_with(end), "{message}");
    }
}

#[test]
fn small_pods_endanger_only_the_large_ones_that_have_no_place_to_spare() {
    let cluster = cluster(true, &json!([]));
    for (gains, expected) in [
        ([("1", 4), ("7", 4)], [false, true]),
        ([("1", 2), ("7", 2)], [false, false]),
        ([("4", 4), ("4", 4)], [false, false]),
        ([("10m", 100), ("1", 28)], [false, false]),
        ([("10m", 100), ("1", 29)], [false, true]),
    ] {
        let specs: [ResourceBindingSpec; 2] = gains.map(|(cpu, _)| {
            from_value(json!({"replicaRequirements": {"resourceRequest": {"cpu": cpu}}})).unwrap()
        });
        let both = [(&specs[0], gains[0].1), (&specs[1], gains[1].1)];
        assert_eq!(depend_on_nodes(&cluster, &both), expected, "{gains:?}");
    }
}

#[test]
fn reservations_take_what_they_use_of_nodes_and_of_their_own_quota() {
    let small = json!({"cpu": "1", "memory": "1Mi"});
    for (reserved, (namespace, requests), expected) in [
        (
            ("other", json!({"cpu": "5"}), 2),
            ("", json!({"cpu": "5"})),
            2,
        ),
        (
            ("other", json!({"memory": "4Gi"}), 1),
            ("", small.clone()),
            32,
        ),
        (
            ("other", json!({"cpu": "1"}), 2),
            ("limited", small.clone()),
            3,
        ),
        (("limited", json!({"cpu": "1"}), 2), ("limited", small), 1),
    ] {
        let (mut others, requirements) = (
            OtherWorkloads::default(),
            from_value(json!({"resourceRequest": reserved.1})).unwrap(),
        );
        let taken = Arc::make_mut(&mut others.taken)
            .entry("a".into())
            .or_default();
        taken.add_in(
            reserved.0,
            &ReplicaRequests::new(Some(&requirements)),
            reserved.2,
        );
        for is_reported in [true, false]
            .into_iter()
            .filter(|is_reported| *is_reported || namespace.is_empty())
        {
            let found = estimate(
                &cluster(is_reported, &json!([])),
                namespace,
                &json!({"resourceRequest": requests}),
                &others,
            );
            assert_eq!(found, expected, "{reserved:?} {is_reported}");
        }
    }
}

#[test]
fn components_fit_only_if_each_pod_finds_a_node() {
    let component = |replicas: u32, requests: Value| json!({"replicas": replicas, "replicaRequirements": {"resourceRequest": requests}});
    let worker = || component(2, json!({"cpu": "6", "example.com/gpu": "2"}));
    for (components, expected) in [
        (json!([component(2, json!({"cpu": "6"})), worker()]), true),
        (json!([component(3, json!({"cpu": "5"})), worker()]), false),
        (json!([component(10, json!({"cpu": "2"})), worker()]), true),
        (
            json!([component(1, json!({"example.com/gpu": "3"}))]),
            false,
        ),
    ] {
        let spec: ResourceBindingSpec = from_value(json!({"components": components})).unwrap();
        let found = Estimator::new(&spec, &Bounds::default(), None)
            .holds_components(&cluster(true, &json!([])), true);
        assert_eq!(found, expected, "{components}");
    }
}

#[test]
fn reservations_are_blamed_only_if_a_pod_set_would_fit_without_them() {
    let pod = json!({"resourceRequest": {"cpu": "1"}});
    let requirements = from_value(pod.clone()).unwrap();
    let requests = ReplicaRequests::new(Some(&requirements));
    let mut others = OtherWorkloads::default();
    let taken = Arc::make_mut(&mut others.taken).entry("a".into());
    taken.or_default().add_in("other", &requests, 32);
    for (pods, is_blamed) in [(30, true), (50, false)] {
        let components = json!([{"name": "workers", "replicas": pods, "replicaRequirements": pod}]);
        let spec = from_value(json!({"components": components})).unwrap();
        let shortage = Estimator::new(&spec, &Bounds::default(), Some(&others))
            .shortage(&cluster(true, &json!([])), 0);
        assert_eq!(
            shortage.cause.contains("reserved for other"),
            is_blamed,
            "{}",
            shortage.cause
        );
    }
}

#[test]
fn a_replica_of_several_pods_needs_capacity_for_all() {
    let group = json!({"resourceRequest": {"example.com/gpu": "1"}, "podsPerReplica": 3});
    let others = OtherWorkloads::default();
    assert_eq!(
        estimate(&cluster(true, &json!([])), "n", &group, &others),
        1
    );
}

#[test]
fn an_empty_pool_has_an_extended_resource_only_for_pods_that_are_meant_for_it() {
    let taint = json!({"key": "example.com/tpu", "effect": "NoSchedule"});
    let tolerating = json!({"tolerations": [{"key": "example.com/tpu", "operator": "Exists"}]});
    let zone = json!({"nodeSelector": {"topology.kubernetes.io/zone": "a"}});
    for (taints, claim, expected) in [
        (json!([]), json!({}), 0),
        (json!([]), zone, 0),
        (json!([]), tolerating.clone(), 0),
        (json!([]), json!({"nodeSelector": {"pool": "other"}}), 0),
        (json!([]), json!({"nodeSelector": {"pool": "tpu"}}), 110),
        (json!([taint]), json!({"nodeSelector": {"pool": "tpu"}}), 0),
        (json!([taint]), tolerating, 110),
    ] {
        let mut view = cluster(true, &json!([]));
        let pool = Cell {
            labels: from_value(json!({"pool": "tpu", "topology.kubernetes.io/zone": "a"})).unwrap(),
            taints: from_value(taints).unwrap(),
            potential: 110,
            ..Cell::default()
        };
        Arc::make_mut(view.topology.as_mut().unwrap())
            .cells
            .push(pool);
        let pod = json!({"resourceRequest": {"example.com/tpu": "1"}, "nodeClaim": claim});
        let spec = json!({"replicaRequirements": pod, "components": [{"replicas": 2, "replicaRequirements": pod}]});
        let spec = from_value(spec).unwrap();
        let bounds = Bounds::default();
        let mut estimator = Estimator::new(&spec, &bounds, None);
        assert_eq!(
            estimator.additional(&view, (0, 0), true),
            expected,
            "{claim}"
        );
        assert_eq!(
            estimator.holds_components(&view, true),
            expected > 0,
            "{claim}"
        );
    }
}
