//! Table and property tests of scheduling decisions.

use std::{collections::BTreeSet, sync::Arc};

use evenkeel_placement::{
    capacity::estimate::Bounds,
    decision::{
        Decision, SchedulingRequest, WaitReason, cells::PodTemplateInfo, offers::Offers, reason,
        solve,
    },
    fleet::{ClusterView, Resources},
};
use evenkeel_shared::binding::{ResourceBindingSpec, TargetCluster};
use k8s_openapi::api::core::v1::Taint;
use proptest::prelude::*;
use serde_json::{Value, json};

/// Schedules without bounds and offers.
pub fn solved(
    request: SchedulingRequest<'_>,
    fleet: &[impl std::borrow::Borrow<ClusterView>],
) -> Decision {
    solve(request, &Bounds::default(), &Offers::default(), fleet).decision
}

pub fn decide(
    binding: &ResourceBindingSpec,
    affinity_in_use: &str,
    fleet: &[ClusterView],
) -> Decision {
    let request = SchedulingRequest {
        affinity_in_use,
        ..SchedulingRequest::of(binding)
    };
    solved(request, fleet)
}

pub fn cluster(name: &str) -> ClusterView {
    ClusterView {
        name: name.into(),
        ready: true,
        apis: Arc::new([("apps/v1".to_owned(), "Deployment".to_owned())].into()),
        apis_complete: true,
        ..ClusterView::default()
    }
}

fn tainted(name: &str) -> ClusterView {
    let mut cluster = cluster(name);
    cluster.taints.push(Taint {
        key: "cluster.karmada.io/unreachable".into(),
        effect: "NoSchedule".into(),
        ..Taint::default()
    });
    cluster
}

fn terminating(name: &str) -> ClusterView {
    ClusterView {
        terminating: true,
        ..cluster(name)
    }
}

fn without_apis(name: &str) -> ClusterView {
    ClusterView {
        apis: Arc::default(),
        ..cluster(name)
    }
}

pub fn binding(placement: &Value, current: &[&str]) -> ResourceBindingSpec {
    let clusters = current
        .iter()
        .map(|name| json!({"name": name, "replicas": 2}))
        .collect::<Vec<_>>();
    serde_json::from_value(json!({
        "resource": {"apiVersion": "apps/v1", "kind": "Deployment", "namespace": "default", "name": "web"},
        "replicas": 2, "placement": placement, "clusters": clusters,
    }))
    .unwrap()
}

fn names(decision: &Decision) -> Vec<&str> {
    decision
        .clusters
        .iter()
        .map(|target| target.name.as_str())
        .collect()
}

type Names = &'static [&'static str];

#[test]
fn decisions() {
    let fleet = [
        cluster("a"),
        tainted("b"),
        cluster("c"),
        without_apis("d"),
        terminating("e"),
    ];
    let table: &[(&str, Value, Names, Names, &str)] = &[
        (
            "an empty placement selects all eligible clusters",
            json!({}),
            &[],
            &["a", "c"],
            reason::SUCCESS,
        ),
        (
            "names",
            json!({"clusterAffinity": {"clusterNames": ["c"]}}),
            &[],
            &["c"],
            reason::SUCCESS,
        ),
        (
            "exclude",
            json!({"clusterAffinity": {"exclude": ["c"]}}),
            &[],
            &["a"],
            reason::SUCCESS,
        ),
        (
            "a toleration opens a tainted cluster",
            json!({"clusterTolerations": [{"operator": "Exists"}]}),
            &[],
            &["a", "b", "c"],
            reason::SUCCESS,
        ),
        (
            "what runs on a tainted cluster stays there",
            json!({}),
            &["b"],
            &["a", "b", "c"],
            reason::SUCCESS,
        ),
        (
            "a cluster that left the affinity loses it",
            json!({"clusterAffinity": {"clusterNames": ["c"]}}),
            &["a", "c"],
            &["c"],
            reason::SUCCESS,
        ),
        (
            "a kind that is not served",
            json!({"clusterAffinity": {"clusterNames": ["d"]}}),
            &[],
            &[],
            reason::NO_CLUSTER_FIT,
        ),
        (
            "nothing fits: the previous placement is kept",
            json!({"clusterAffinity": {"clusterNames": ["nowhere"]}}),
            &["a"],
            &["a"],
            reason::NO_CLUSTER_FIT,
        ),
        (
            "a terminating cluster is dropped, even the last one",
            json!({"clusterAffinity": {"clusterNames": ["e"]}}),
            &["e"],
            &[],
            reason::NO_CLUSTER_FIT,
        ),
        (
            "a cluster that is gone is dropped",
            json!({}),
            &["a", "gone"],
            &["a", "c"],
            reason::SUCCESS,
        ),
        (
            "explicit Duplicated",
            json!({"replicaScheduling": {"replicaSchedulingType": "Duplicated"}}),
            &[],
            &["a", "c"],
            reason::SUCCESS,
        ),
        (
            "the first affinity term with a candidate",
            json!({"clusterAffinities": [
                {"affinityName": "first", "clusterNames": ["b"]},
                {"affinityName": "second", "clusterNames": ["c"]}]}),
            &[],
            &["c"],
            reason::SUCCESS,
        ),
    ];
    for (name, placement, current, expected, reason) in table {
        let binding = binding(placement, current);
        let decision = decide(&binding, "", &fleet);
        assert_eq!(names(&decision), *expected, "{name}: {}", decision.message);
        assert_eq!(decision.reason, *reason, "{name}");
        assert_eq!(decision.scheduled, *reason == reason::SUCCESS, "{name}");
        assert!(!decision.message.is_empty(), "{name}");
    }
}

#[test]
fn the_term_in_use_is_preferred_to_earlier_terms() {
    let fleet = [cluster("a"), cluster("b")];
    let placement = json!({"clusterAffinities": [
        {"affinityName": "first", "clusterNames": ["a"]},
        {"affinityName": "second", "clusterNames": ["b"]}]});
    let binding = binding(&placement, &["b"]);
    let decision = decide(&binding, "second", &fleet);
    assert_eq!(names(&decision), ["b"]);
    assert_eq!(decision.affinity_name, "second");
}

#[test]
fn the_reason_counts_every_cluster() {
    let fleet = [tainted("a"), tainted("b"), without_apis("c")];
    let decision = decide(&binding(&json!({}), &[]), "", &fleet);
    assert_eq!(
        decision.message,
        "0/3 clusters are available: 2 cluster(s) had untolerated taint \
         {cluster.karmada.io/unreachable:NoSchedule}, 1 cluster(s) did not have the API resource."
    );
    let decision = decide(&binding(&json!({}), &[]), "", &[]);
    assert_eq!(
        decision.message,
        "0/0 clusters are available: no cluster has joined."
    );
}

#[test]
fn a_postponed_binding_keeps_its_clusters() {
    let binding = binding(&json!({}), &["b", "a"]);
    let wait = WaitReason {
        reason: "AwaitingOverrides",
        why: "the override policy x is not there",
    };
    let request = SchedulingRequest {
        held_back: Some(wait),
        ..SchedulingRequest::of(&binding)
    };
    let decision = solved(request, &[cluster("a")]);
    assert!(!decision.scheduled);
    assert_eq!(decision.reason, "AwaitingOverrides");
    assert_eq!(names(&decision), ["a"]);
    let message = "the override policy x is not there; nothing new was placed";
    assert_eq!(decision.message, message);
}

/// Builds a cluster with a region, one zone, and capacity for `pods` pods.
pub fn with_capacity(name: &str, region: &str, pods: u32) -> ClusterView {
    let summary = json!({"allocatable": {"pods": pods.to_string()}});
    ClusterView {
        region: region.to_owned(),
        zones: vec![format!("{region}-1")],
        resources: Some(Arc::new(Resources::new(
            Arc::default(),
            &serde_json::from_value(summary).unwrap(),
        ))),
        ..cluster(name)
    }
}

pub fn divided(preference: &str, weights: &Value) -> Value {
    json!({"replicaSchedulingType": "Divided", "replicaDivisionPreference": preference, "weightPreference": weights})
}

/// Formats the assignment as entries like `a=2`.
pub fn shares(decision: &Decision) -> Vec<String> {
    let share = |target: &TargetCluster| format!("{}={}", target.name, target.replicas);
    decision.clusters.iter().map(share).collect()
}

#[test]
fn replicas_are_shared() {
    type Case = (
        &'static str,
        Value,
        i32,
        &'static [(&'static str, i32)],
        &'static [&'static str],
        &'static str,
    );
    let dynamic = || divided("Weighted", &json!({"dynamicWeight": "AvailableReplicas"}));
    let by_weight = divided(
        "Weighted",
        &json!({"staticWeightList": [
            {"targetCluster": {"clusterNames": ["a"]}, "weight": 1},
            {"targetCluster": {"clusterNames": ["b"]}, "weight": 3}]}),
    );
    let spread = |field: &str, min: i32, max: i32| json!({"spreadByField": field, "minGroups": min, "maxGroups": max});
    let zone = |action: &str| json!({"maxSkew": 1, "topologyKey": "topology.kubernetes.io/region", "whenUnsatisfiable": action});
    let fleet = [
        with_capacity("a", "eu", 10),
        with_capacity("b", "eu", 20),
        with_capacity("c", "us", 30),
        with_capacity("d", "us", 0),
    ];
    let table: Vec<Case> = vec![
        (
            "static weights",
            json!({"replicaScheduling": by_weight}),
            8,
            &[],
            &["a=2", "b=6"],
            reason::SUCCESS,
        ),
        (
            "dynamic weights",
            json!({"replicaScheduling": dynamic()}),
            6,
            &[],
            &["a=1", "b=2", "c=3"],
            reason::SUCCESS,
        ),
        (
            "Aggregated",
            json!({"replicaScheduling": divided("Aggregated", &Value::Null)}),
            25,
            &[],
            &["c=25"],
            reason::SUCCESS,
        ),
        (
            "running replicas stay regardless of free capacity",
            json!({"replicaScheduling": dynamic()}),
            6,
            &[("a", 6)],
            &["a=6"],
            reason::SUCCESS,
        ),
        (
            "only additional replicas are divided",
            json!({"replicaScheduling": dynamic()}),
            12,
            &[("a", 6)],
            &["a=6", "b=2", "c=4"],
            reason::SUCCESS,
        ),
        (
            "insufficient capacity: the previous placement is kept",
            json!({"replicaScheduling": dynamic()}),
            100,
            &[("a", 6)],
            &["a=6"],
            reason::UNSCHEDULABLE,
        ),
        (
            "a number of clusters",
            json!({"spreadConstraints": [spread("cluster", 1, 2)], "replicaScheduling": dynamic()}),
            25,
            &[],
            &["b=10", "c=15"],
            reason::SUCCESS,
        ),
        (
            "regions",
            json!({"spreadConstraints": [spread("region", 2, 2), spread("cluster", 2, 2)]}),
            3,
            &[],
            &["b=3", "c=3"],
            reason::SUCCESS,
        ),
        (
            "more regions than there are",
            json!({"spreadConstraints": [spread("region", 3, 3), spread("cluster", 3, 3)]}),
            3,
            &[("a", 3)],
            &["a=3"],
            reason::UNSCHEDULABLE,
        ),
        (
            "an existing selection is kept and extended",
            json!({"spreadConstraints": [spread("region", 2, 2), spread("cluster", 2, 3)]}),
            3,
            &[("a", 3), ("d", 3)],
            &["a=3", "c=3", "d=3"],
            reason::SUCCESS,
        ),
        (
            "spread over regions",
            json!({"topologySpreadConstraints": [zone("DoNotSchedule")]}),
            7,
            &[],
            &["a=4", "c=3"],
            reason::SUCCESS,
        ),
        (
            "spread as far as capacity allows",
            json!({"topologySpreadConstraints": [zone("DoNotSchedule")]}),
            70,
            &[],
            &["a=10", "b=20", "c=30"],
            reason::UNSCHEDULABLE,
        ),
        (
            "overflow takes what does not fit",
            json!({"clusterAffinities": [{"affinityName": "own", "clusterNames": ["a"],
                "overflowAffinities": [{"affinityName": "more", "clusterNames": ["c"]}]}],
                "replicaScheduling": dynamic()}),
            14,
            &[],
            &["a=10", "c=4"],
            reason::SUCCESS,
        ),
        (
            "a later term when the first lacks capacity",
            json!({"clusterAffinities": [{"affinityName": "one", "clusterNames": ["a"]},
                {"affinityName": "two", "clusterNames": ["b"]}], "replicaScheduling": dynamic()}),
            14,
            &[],
            &["b=14"],
            reason::SUCCESS,
        ),
    ];
    for (name, placement, replicas, current, expected, reason) in table {
        let mut binding = binding(&placement, &[]);
        binding.replicas = replicas;
        binding.clusters = current
            .iter()
            .map(|&(name, replicas)| TargetCluster {
                name: name.into(),
                replicas,
                ..TargetCluster::default()
            })
            .collect();
        let decision = decide(&binding, "", &fleet);
        assert_eq!(shares(&decision), expected, "{name}: {}", decision.message);
        assert_eq!(decision.reason, reason, "{name}: {}", decision.message);
        assert_eq!(decision.scheduled, reason == reason::SUCCESS, "{name}");
    }
}

#[test]
fn template_constraints_apply_when_the_policy_inherits_them() {
    let fleet = [
        with_capacity("a", "eu", 9),
        with_capacity("b", "eu", 9),
        with_capacity("c", "us", 9),
    ];
    let pod = PodTemplateInfo {
        labels: [("app".to_owned(), "web".to_owned())].into(),
        constraints: vec![
            serde_json::from_value(json!({
                "maxSkew": 1, "topologyKey": "topology.kubernetes.io/zone", "whenUnsatisfiable": "DoNotSchedule",
                "labelSelector": {"matchLabels": {"app": "web"}},
            }))
            .unwrap(),
        ],
        selected: true,
    };
    for (inherit, expected) in [
        (true, vec!["a=2", "c=2"]),
        (false, vec!["a=4", "b=4", "c=4"]),
    ] {
        let mut binding = binding(&json!({"inheritTopologySpreadConstraints": inherit}), &[]);
        binding.replicas = 4;
        let request = SchedulingRequest {
            pod: Some(&pod),
            ..SchedulingRequest::of(&binding)
        };
        assert_eq!(shares(&solved(request, &fleet)), expected);
    }
}

#[test]
fn rescheduling_from_scratch_ignores_current_clusters() {
    let fleet = [with_capacity("a", "eu", 2), with_capacity("b", "us", 9)];
    let dynamic = divided("Weighted", &json!({"dynamicWeight": "AvailableReplicas"}));
    let mut binding = binding(&json!({"replicaScheduling": dynamic}), &["a"]);
    binding.replicas = 2;
    let request = |fresh| SchedulingRequest {
        fresh,
        ..SchedulingRequest::of(&binding)
    };
    assert_eq!(shares(&solved(request(false), &fleet)), ["a=2"]);
    assert_eq!(shares(&solved(request(true), &fleet)), ["b=2"]);
}

#[test]
fn the_message_explains_unplaced_replicas() {
    let fleet = [
        with_capacity("a", "eu", 2),
        with_capacity("b", "us", 9),
        cluster("c"),
    ];
    let mut binding = binding(
        &json!({"topologySpreadConstraints": [
            {"maxSkew": 1, "topologyKey": "topology.kubernetes.io/region", "whenUnsatisfiable": "DoNotSchedule"}]}),
        &[],
    );
    binding.replicas = 9;
    let decision = decide(&binding, "", &fleet);
    assert_eq!(shares(&decision), ["a=2", "b=3"]);
    assert_eq!(
        decision.message,
        "4 of 9 replicas cannot be placed under the topology spread constraints: 1 group(s) of nodes had no free capacity, \
         1 group(s) of nodes had no label topology.kubernetes.io/region (the topologyKey), 1 group(s) of nodes would exceed maxSkew 1 in topology.kubernetes.io/region=us (3 pods, global minimum 2, skew would be 2)."
    );
}

fn any_cluster() -> impl Strategy<Value = ClusterView> {
    (
        "[a-f]",
        prop::bool::weighted(0.2),
        prop::bool::weighted(0.2),
        prop::bool::weighted(0.8),
        any::<bool>(),
        prop::sample::select(vec!["", "eu", "us", "ap"]),
        0..9u32,
    )
        .prop_map(|(name, taint, gone, api, complete, region, pods)| {
            let mut view = with_capacity(&name, region, pods);
            if taint {
                view.taints = tainted(&name).taints;
            }
            view.terminating = gone;
            if !api {
                view.apis = Arc::default();
            }
            view.apis_complete = complete;
            view
        })
}

fn any_placement() -> impl Strategy<Value = Value> {
    let names = || proptest::collection::vec("[a-f]", 0..4);
    let affinity = prop_oneof![
        Just(json!({})),
        names().prop_map(|names| json!({"clusterAffinity": {"clusterNames": names}})),
        names().prop_map(|names| json!({"clusterAffinity": {"exclude": names}})),
        (names(), names()).prop_map(|(first, second)| json!({"clusterAffinities": [
            {"affinityName": "first", "clusterNames": first},
            {"affinityName": "second", "clusterNames": second}]})),
    ];
    let scheduling = prop::sample::select(vec![
        Value::Null,
        divided("Weighted", &Value::Null),
        divided("Weighted", &json!({"dynamicWeight": "AvailableReplicas"})),
        divided("Aggregated", &Value::Null),
    ]);
    let groups = prop_oneof![
        2 => Just(Value::Null),
        1 => (1..3i64, 0..3i64).prop_map(|(min, more)| json!([
            {"spreadByField": "region", "minGroups": min, "maxGroups": min + more},
            {"spreadByField": "cluster", "minGroups": 1, "maxGroups": 3}])),
    ];
    let topology = prop_oneof![
        3 => Just(Value::Null),
        1 => (1..3i32, any::<bool>()).prop_map(|(skew, hard)| json!([
            {"maxSkew": skew, "topologyKey": "topology.kubernetes.io/zone",
                "whenUnsatisfiable": if hard { "DoNotSchedule" } else { "ScheduleAnyway" }}])),
    ];
    (affinity, scheduling, groups, topology).prop_map(
        |(mut placement, scheduling, groups, topology)| {
            placement["replicaScheduling"] = scheduling;
            placement["spreadConstraints"] = groups;
            placement["topologySpreadConstraints"] = topology;
            placement
        },
    )
}

proptest! {
    #![proptest_config(crate::cases::cases(1500))]

    /// An explanation estimates every eligible cluster, and a decision only those that it can choose.
    #[test]
    fn an_explained_decision_is_the_same(
        fleet in proptest::collection::vec(any_cluster(), 0..7),
        mut placement in any_placement(),
        most in 1..4_u32,
        current in proptest::collection::btree_set("[a-g]", 0..4),
    ) {
        let mut fleet = fleet;
        fleet.sort_by(|a, b| a.name.cmp(&b.name));
        fleet.dedup_by(|a, b| a.name == b.name);
        placement["spreadConstraints"] = json!([{"spreadByField": "cluster", "minGroups": 1, "maxGroups": most}]);
        let current = current.iter().map(String::as_str).collect::<Vec<_>>();
        let binding = binding(&placement, &current);
        let [plain, explained] = [false, true].map(|accounted| {
            let decision = solved(SchedulingRequest { accounted, ..SchedulingRequest::of(&binding) }, &fleet);
            (decision.clusters, decision.reason, decision.message)
        });
        prop_assert_eq!(plain, explained);
    }

    /// Rescheduling an applied decision changes nothing, unless it dropped a cluster that was eligible only because it had
    /// the workload; decisions are stable once no such cluster remains. A workload on a surviving cluster always keeps some
    /// cluster, and nothing is placed on a terminating one.
    #[test]
    fn decisions_are_stable_and_never_empty_a_running_workload(
        fleet in proptest::collection::vec(any_cluster(), 0..7),
        placement in any_placement(),
        current in proptest::collection::btree_set("[a-g]", 0..4),
    ) {
        let mut fleet = fleet;
        fleet.sort_by(|a, b| a.name.cmp(&b.name));
        fleet.dedup_by(|a, b| a.name == b.name);
        let current = current.iter().map(String::as_str).collect::<Vec<_>>();
        let mut binding = binding(&placement, &current);
        let first = decide(&binding, "", &fleet);

        let staying = |target: &TargetCluster| fleet
            .iter()
            .any(|cluster| cluster.name == target.name && !cluster.terminating);
        prop_assert!(first.clusters.iter().all(staying));
        if binding.clusters.iter().any(staying) {
            prop_assert!(!first.clusters.is_empty());
        }
        prop_assert!(first.clusters.is_sorted_by(|a, b| a.name < b.name));
        if first.scheduled && placement["replicaScheduling"] == divided("Weighted", &Value::Null)
            && placement["topologySpreadConstraints"].is_null() && placement["spreadConstraints"][0]["minGroups"] == 2
        {
            let placed = fleet.iter().filter(|cluster| names(&first).contains(&cluster.name.as_str()));
            let regions: BTreeSet<_> = placed.map(|cluster| &cluster.region).collect();
            prop_assert_eq!(regions.len(), 2);
        }

        let would_get_it = |name: &str| fleet.iter().any(|cluster| cluster.name == name
            && cluster.taints.is_empty() && cluster.serves("apps/v1", "Deployment"));
        let mut last = first;
        for left in (0..=current.len()).rev() {
            let keeps = |name: &str| last.clusters.iter().any(|target| target.name == name);
            let lost = binding.clusters.iter().any(|target| staying(target) && !keeps(&target.name)
                && !would_get_it(&target.name));
            binding.clusters.clone_from(&last.clusters);
            let next = decide(&binding, &last.affinity_name, &fleet);
            if lost {
                prop_assert!(left > 0);
                last = next;
                continue;
            }
            prop_assert_eq!(&next.clusters, &last.clusters);
            prop_assert_eq!(next.reason, last.reason);
            break;
        }
    }
}

#[test]
fn unobserved_replicas_reduce_capacity() {
    let fleet = [with_capacity("a", "eu", 4), with_capacity("b", "us", 0)];
    let dynamic = divided("Weighted", &json!({"dynamicWeight": "AvailableReplicas"}));
    let mut binding = binding(&json!({"replicaScheduling": dynamic}), &["a"]);
    binding.replicas = 6;
    for (seen, expected) in [(2, "a=6"), (1, "a=2"), (0, "a=2")] {
        let seen = [("a", seen)];
        let request = SchedulingRequest {
            seen: &seen,
            ..SchedulingRequest::of(&binding)
        };
        assert_eq!(shares(&solved(request, &fleet)), [expected], "{seen:?}");
    }
}
