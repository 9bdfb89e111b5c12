//! The effect of other workloads on a decision (reservations, workload affinity), and the explanation of a decision.

use std::{collections::BTreeSet, sync::Arc};

use evenkeel_placement::{
    capacity::{ReplicaRequests, ReservedCapacity},
    decision::{Decision, SchedulingRequest, explanation::ClusterOutcome},
    fleet::{ClusterView, Resources},
    reservations::{
        ClusterReplicas, OtherWorkloads, ReservationTracker, WorkloadPlacement,
        WorkloadReservations,
    },
};
use evenkeel_shared::binding::ResourceBindingSpec;
use serde_json::{Value, json};

use super::decision::solved;

fn cluster(name: &str, region: &str, pods: u32) -> ClusterView {
    let summary = json!({"allocatable": {"pods": pods.to_string()}});
    ClusterView {
        name: name.into(),
        region: region.into(),
        ready: true,
        apis: Arc::new([("apps/v1".to_owned(), "Deployment".to_owned())].into()),
        apis_complete: true,
        resources: Some(Arc::new(Resources::new(
            Arc::default(),
            &serde_json::from_value(summary).unwrap(),
        ))),
        ..ClusterView::default()
    }
}

fn binding(replicas: i32, placement: &Value) -> ResourceBindingSpec {
    serde_json::from_value(json!({
        "resource": {"apiVersion": "apps/v1", "kind": "Deployment", "namespace": "shop", "name": "web"},
        "replicas": replicas, "placement": placement,
    }))
    .unwrap()
}

fn shares(decision: &Decision) -> Vec<String> {
    let clusters = decision.clusters.iter();
    clusters
        .map(|target| format!("{}={}", target.name, target.replicas))
        .collect()
}

fn aggregated() -> Value {
    json!({"replicaScheduling": {"replicaSchedulingType": "Divided", "replicaDivisionPreference": "Aggregated"}})
}

fn set(names: &[&str]) -> BTreeSet<Arc<str>> {
    names.iter().map(|&name| name.into()).collect()
}

#[test]
fn reserved_capacity_is_not_assigned_twice() {
    let fleet = [cluster("a", "eu", 10), cluster("b", "us", 9)];
    let binding = binding(8, &aggregated());
    let mut taken = ReservedCapacity::default();
    taken.add(&ReplicaRequests::default(), 6);
    let others = OtherWorkloads {
        taken: Arc::new([("a".into(), taken)].into_iter().collect()),
        ..OtherWorkloads::default()
    };
    let alone = solved(SchedulingRequest::of(&binding), &fleet);
    assert_eq!(shares(&alone), ["a=8"]);
    let request = SchedulingRequest {
        others: Some(&others),
        ..SchedulingRequest::of(&binding)
    };
    assert_eq!(shares(&solved(request, &fleet)), ["b=8"]);
}

/// Workloads scheduled in quick succession must not overcommit the last reported capacity (Karmada issues 4708 and 1385).
#[test]
fn a_burst_of_workloads_shares_the_reported_capacity() {
    let resources_with = |used: i64| {
        let summary =
            json!({"allocatable": {"pods": "10"}, "allocated": {"pods": used.to_string()}});
        let summary = serde_json::from_value(summary).unwrap();
        Arc::new(Resources::new(Arc::default(), &summary))
    };
    let mut fleet = ["a", "b", "c"].map(|name| cluster(name, "eu", 10));
    let mut tracker = ReservationTracker::<usize>::default();
    let mut placed = Vec::<Decision>::new();
    let mut place =
        |tracker: &mut ReservationTracker<usize>, fleet: &[ClusterView], replicas, now| {
            tracker.settle(now, |_| Some(0));
            let number = placed.len();
            let held = tracker.withdraw(&number);
            let binding = binding(replicas, &aggregated());
            let others = tracker.others(&held, "shop", None);
            let request = SchedulingRequest {
                others: Some(&others),
                ..SchedulingRequest::of(&binding)
            };
            let decision = solved(request, fleet);
            let copies = decision.clusters.iter().map(|target| ClusterReplicas {
                cluster: &target.name,
                replicas: target.replicas.into(),
                seen: 0,
            });
            let holding = WorkloadPlacement {
                namespace: "shop",
                groups: None,
                requirements: None,
                copies: &copies.collect::<Vec<_>>(),
            };
            tracker.put(&number, held, &holding, now);
            placed.push(decision.clone());
            decision
        };
    let mut used = [0_i64; 3];
    for _ in 0..7 {
        let decision = place(&mut tracker, &fleet, 4, 0);
        assert!(decision.scheduled, "{decision:?}");
        for target in &decision.clusters {
            let at = fleet.iter().position(|one| one.name == target.name);
            used[at.unwrap()] += i64::from(target.replicas);
        }
    }
    assert!(used.iter().all(|used| *used <= 10), "{used:?}");
    let last = place(&mut tracker, &fleet, 4, 0);
    assert_eq!((last.scheduled, last.clusters.len()), (false, 0));

    // After the agents observe and report the replicas, they must not be counted twice.
    for (number, decision) in placed.iter().enumerate() {
        let copies = decision.clusters.iter().map(|target| ClusterReplicas {
            cluster: &target.name,
            replicas: target.replicas.into(),
            seen: target.replicas.into(),
        });
        let holding = WorkloadPlacement {
            namespace: "shop",
            groups: None,
            requirements: None,
            copies: &copies.collect::<Vec<_>>(),
        };
        let held = tracker.withdraw(&number);
        tracker.put(&number, held, &holding, 1);
    }
    for (cluster, used) in fleet.iter_mut().zip(used) {
        cluster.resources = Some(resources_with(used));
    }
    tracker.settle(4, |_| Some(4));
    let others = tracker.others(&WorkloadReservations::default(), "shop", None);
    let request = |replicas, others: &OtherWorkloads| {
        let binding = binding(replicas, &aggregated());
        let request = SchedulingRequest {
            others: Some(others),
            ..SchedulingRequest::of(&binding)
        };
        solved(request, &fleet).scheduled
    };
    assert!(request(2, &others) && !request(3, &others), "{others:?}");
}

type Names = &'static [&'static str];

#[test]
fn workload_affinity_filters_clusters_but_keeps_current_ones() {
    let fleet = ["a", "b", "c"].map(|name| cluster(name, "eu", 10));
    let table: [(&str, Option<Names>, Names, Names, Names); 6] = [
        ("no other workloads", None, &[], &[], &["a", "b", "c"]),
        ("affinity", Some(&["b", "c"]), &[], &[], &["b", "c"]),
        (
            "no cluster has the whole affinity group",
            Some(&[]),
            &[],
            &[],
            &[],
        ),
        ("anti-affinity", None, &["b"], &[], &["a", "c"]),
        ("both", Some(&["a", "b"]), &["b"], &[], &["a"]),
        (
            "a current cluster is kept",
            Some(&["b"]),
            &["a"],
            &["a"],
            &["a", "b"],
        ),
    ];
    for (name, near, away, current, expected) in table {
        let mut binding = binding(0, &json!({}));
        binding.clusters = serde_json::from_value(
            current
                .iter()
                .map(|name| json!({"name": name}))
                .collect::<Value>(),
        )
        .unwrap();
        let others = OtherWorkloads {
            near: near.map(set),
            away: set(away),
            ..OtherWorkloads::default()
        };
        let request = SchedulingRequest {
            others: Some(&others),
            ..SchedulingRequest::of(&binding)
        };
        let decision = solved(request, &fleet);
        let names = decision.clusters.iter().map(|target| target.name.as_str());
        assert!(names.eq(expected.iter().copied()), "{name}: {decision:?}");
        if expected.is_empty() {
            assert!(decision.message.contains("workloadAffinity"), "{name}");
        }
    }
}

/// Requesting an explanation does not change the decision, and every term lists every cluster exactly once.
#[test]
fn an_explanation_covers_every_cluster() {
    let mut fleet = vec![
        cluster("a", "eu", 5),
        cluster("b", "eu", 0),
        cluster("c", "us", 5),
        cluster("d", "us", 5),
        cluster("e", "asia", 5),
    ];
    fleet[4].terminating = true;
    let spread = json!({"topologySpreadConstraints": [
        {"maxSkew": 1, "topologyKey": "topology.kubernetes.io/region", "whenUnsatisfiable": "DoNotSchedule"}]});
    let mut grouped = aggregated();
    grouped["spreadConstraints"] = json!([{"spreadByField": "cluster", "maxGroups": 2}]);
    let mut terms = aggregated();
    terms["clusterAffinities"] = json!([
        {"affinityName": "small", "clusterNames": ["b"]},
        {"affinityName": "west", "clusterNames": ["c", "d"]}]);
    let full = json!({"clusterAffinity": {"clusterNames": ["b"]}, "replicaScheduling": aggregated()["replicaScheduling"]});
    let table = [
        (
            spread,
            "a Chosen(2), b Full, c Chosen(2), d Spare, e Rejected(Terminating)",
        ),
        (
            grouped,
            "a Chosen(4), b LeftOut, c Spare, d LeftOut, e Rejected(Terminating)",
        ),
        (
            terms,
            "a Rejected(Affinity), b Rejected(Affinity), c Chosen(4), d Spare, e Rejected(Terminating)",
        ),
        (
            full,
            "a Rejected(Affinity), b Full, c Rejected(Affinity), d Rejected(Affinity), e Rejected(Terminating)",
        ),
    ];
    for (placement, expected) in table {
        let binding = binding(4, &placement);
        let plain = solved(SchedulingRequest::of(&binding), &fleet);
        let request = SchedulingRequest {
            accounted: true,
            ..SchedulingRequest::of(&binding)
        };
        let mut explained = solved(request, &fleet);
        let account = explained
            .account
            .take()
            .expect("an explanation was requested");
        assert_eq!(explained, plain, "{placement}");
        for term in &account.terms {
            assert_eq!(term.clusters.len(), fleet.len(), "{placement}");
            let taken = term
                .clusters
                .iter()
                .any(|one| matches!(one.answer, ClusterOutcome::Chosen(_)));
            assert_eq!(taken, term.refusal.is_none(), "{placement}");
        }
        let last = account.terms.last().expect("a term");
        let outcomes: Vec<_> = last
            .clusters
            .iter()
            .map(|one| format!("{} {:?}", one.cluster, one.answer))
            .collect();
        assert_eq!(outcomes.join(", "), expected, "{placement}");
        if placement.get("topologySpreadConstraints").is_some() {
            let regions = &last.planned[0];
            assert_eq!(
                (regions.skew, regions.minimum, regions.domains.len()),
                (0, 2, 2)
            );
            assert_eq!(last.actual[0].domains[0].count, 0, "nothing runs yet");
        }
    }
}

#[test]
fn messages_list_chosen_clusters_and_why_others_were_not() {
    let mut fleet = vec![
        cluster("a", "eu", 5),
        cluster("b", "eu", 5),
        cluster("c", "us", 5),
    ];
    fleet[2].terminating = true;
    let decision = solved(SchedulingRequest::of(&binding(3, &aggregated())), &fleet);
    assert_eq!(decision.message, "3 replicas placed in 1 cluster: a (3).");
    assert_eq!(
        decision.against(),
        "Not chosen: 1 cluster(s) is being deleted, 1 cluster(s) were eligible but not needed."
    );
    let many: Vec<_> = (0..9).map(|n| cluster(&format!("m{n}"), "eu", 1)).collect();
    let decision = solved(SchedulingRequest::of(&binding(0, &json!({}))), &many);
    assert_eq!(
        decision.message,
        "Placed in 9 clusters: m0, m1, m2, m3, m4 and 4 more."
    );
    assert_eq!(decision.against(), "");
}
