//! Where victims go, and what preemptors reserve.

use std::sync::Arc;

use evenkeel_placement::{capacity::ReplicaRequests, fleet::ClusterView};
use evenkeel_planner::{
    decide, dry_run,
    input::{
        Snapshot,
        preemption::{PreemptionInputs, WorkloadName},
    },
    memory::TrackedBinding,
    nominate,
    place::{need::Reports, preemption::Owner},
    plan,
};
use evenkeel_shared::well_known::TAINT_DRAIN;
use serde_json::{Value, json};

use super::{
    World, claim,
    moves::{of_one_cpu_each, with_cpus},
    now, shares, weighted,
};

fn placed(snapshot: &Snapshot<'_>) -> TrackedBinding {
    let (binding, _) = dry_run(snapshot, now(), |_, _| Owner::<()>::Protected).unwrap();
    binding
}

fn mark_preempted_in_c(world: &mut World) {
    let preempted = &mut world.binding.as_mut().unwrap().memory.moves.preempted;
    preempted.insert("c".into(), "preempted by Deployment urgent".into());
}

/// Returns the shares of a preempted workload that runs one of its three replicas in `a`, and whose weights give `b` none.
fn shares_of_victim(fleet: Vec<Arc<ClusterView>>) -> Vec<(String, i64)> {
    let mut placement = weighted(5, 1);
    let weights = &mut placement["replicaScheduling"]["weightPreference"]["staticWeightList"];
    (weights.as_array_mut().unwrap())
        .push(json!({"targetCluster": {"clusterNames": ["c"]}, "weight": 5}));
    let mut world = World {
        template: Some(of_one_cpu_each(1)),
        claim: Some(claim(&placement)),
        fleet: vec![with_cpus("a", "8")],
        ..World::default()
    };
    world.settle();
    world.run_agents();
    world.settle();
    mark_preempted_in_c(&mut world);
    world.template.as_mut().unwrap()["spec"]["replicas"] = json!(3);
    world.fleet = fleet;
    world.settle();
    shares(&world)
}

#[test]
fn a_victim_fills_a_cluster_whose_weight_gives_it_no_share() {
    let fleet = vec![
        with_cpus("a", "0"),
        with_cpus("b", "8"),
        with_cpus("c", "1"),
    ];
    let expected = ["a", "b", "c"].map(|name| (name.to_owned(), 1));
    assert_eq!(shares_of_victim(fleet), expected);
}

#[test]
fn a_victim_runs_in_the_affinity_term_that_holds_most_of_it() {
    let mut placement = json!({"replicaScheduling": {"replicaSchedulingType": "Divided", "replicaDivisionPreference": "Weighted"}});
    placement["clusterAffinities"] = json!([
        {"affinityName": "first", "clusterNames": ["c"]}, {"affinityName": "second", "clusterNames": ["a"]}]);
    for (cpus, expected) in [("1", ("a", 1)), ("2", ("c", 2))] {
        let mut world = World {
            template: Some(of_one_cpu_each(1)),
            claim: Some(claim(&placement)),
            fleet: vec![with_cpus("a", "8")],
            ..World::default()
        };
        world.settle();
        world.run_agents();
        world.settle();
        mark_preempted_in_c(&mut world);
        world.template.as_mut().unwrap()["spec"]["replicas"] = json!(3);
        world.fleet = vec![with_cpus("a", "0"), with_cpus("c", cpus)];
        world.settle();
        let clusters = &world.binding.as_ref().unwrap().spec.clusters;
        let placed = clusters.iter().map(|one| (one.name.as_str(), one.replicas));
        assert_eq!(placed.collect::<Vec<_>>(), [expected]);
    }
}

#[test]
fn a_victim_gains_nothing_in_a_tainted_cluster() {
    let taint = json!({"key": "cluster.karmada.io/unreachable", "effect": "NoSchedule"});
    let dead = ClusterView {
        taints: serde_json::from_value(json!([taint])).unwrap(),
        ready: false,
        ..(*with_cpus("a", "8")).clone()
    };
    assert_eq!(
        shares_of_victim(vec![Arc::new(dead), with_cpus("c", "1")]),
        [("a".to_owned(), 1), ("c".to_owned(), 1)]
    );
}

/// Drains `b`, while a duplicated workload runs in `a` and `b` and waits to return to `c`. Returns the clusters that it has then.
fn drain_victim(placement: &Value) -> Vec<String> {
    let mut world = World {
        template: Some(of_one_cpu_each(2)),
        claim: Some(claim(&json!({}))),
        fleet: vec![with_cpus("a", "8"), with_cpus("b", "8")],
        ..World::default()
    };
    world.settle();
    world.run_agents();
    world.settle();
    mark_preempted_in_c(&mut world);
    world.claim = Some(claim(placement));
    world.fleet.push(with_cpus("c", "0"));
    world.settle();
    assert_eq!(world.condition("Scheduled").1, "Unschedulable");

    let taints = json!([{"key": TAINT_DRAIN, "effect": "NoExecute"}]);
    Arc::make_mut(&mut world.fleet[1]).taints = serde_json::from_value(taints).unwrap();
    world.settle();
    let clusters = world.binding.unwrap().object.spec.clusters;
    clusters.into_iter().map(|target| target.name).collect()
}

#[test]
fn a_duplicated_victim_is_drained_unless_it_needs_a_replacement() {
    assert_eq!(drain_victim(&json!({})), ["a"]);
    let three = json!({"spreadByField": "cluster", "minGroups": 3, "maxGroups": 3});
    assert_eq!(
        drain_victim(&json!({"spreadConstraints": [three]})),
        ["a", "b"]
    );
}

#[test]
fn a_preemptor_reserves_the_capacity_that_only_pods_counted_twice_keep_from_it() {
    let by_capacity =
        json!({"replicaSchedulingType": "Divided", "replicaDivisionPreference": "Aggregated"});
    let world = World {
        template: Some(of_one_cpu_each(3)),
        claim: Some(claim(&json!({"replicaScheduling": by_capacity}))),
        fleet: vec![with_cpus("a", "3")],
        ..World::default()
    };
    let mut snapshot = world.snapshot();
    let requirements = serde_json::from_value(json!({"resourceRequest": {"cpu": "1"}})).unwrap();
    let taken = Arc::make_mut(&mut snapshot.others.taken);
    (taken.entry("a".into()).or_default()).add(&ReplicaRequests::new(Some(&requirements)), 1);
    snapshot.preemption.is_enabled = true;
    snapshot.preemption.may_preempt = true;
    let nominated = plan(snapshot, now(), |snapshot, template| {
        let placed = decide(snapshot, template).unwrap();
        assert!(!placed.decision().scheduled);
        snapshot.others.taken = Arc::default();
        let owner = |_: &str, _: &str| Owner::<()>::Protected;
        let nomination = nominate(snapshot, template, &placed, Reports::Real, owner).unwrap();
        Err((
            nomination.victims,
            nomination.binding.spec.clusters[0].replicas,
        ))
    });
    assert_eq!(nominated.err(), Some((Vec::new(), 3)));
}

#[test]
fn a_victim_keeps_the_replicas_beyond_its_weight_in_a_cordoned_cluster() {
    let mut world = World {
        template: Some(of_one_cpu_each(1)),
        claim: Some(claim(&weighted(1, 1))),
        fleet: vec![with_cpus("b", "8")],
        ..World::default()
    };
    world.settle();
    mark_preempted_in_c(&mut world);
    world.template.as_mut().unwrap()["spec"]["replicas"] = json!(6);
    world.fleet = vec![with_cpus("a", "1"), with_cpus("b", "5")];
    world.settle();
    world.run_agents();
    world.fleet = vec![with_cpus("a", "0"), with_cpus("b", "0")];
    world.settle();
    let before = world.binding.clone().unwrap().object.spec.clusters;
    assert_eq!((before[0].replicas, before[1].replicas), (1, 5));

    let taints = json!([{"key": "cluster.karmada.io/unschedulable", "effect": "NoSchedule"}]);
    Arc::make_mut(&mut world.fleet[1]).taints = serde_json::from_value(taints).unwrap();
    world.settle();
    assert_eq!(world.binding.unwrap().spec.clusters, before);
}

#[test]
fn a_victim_does_not_return_while_its_preemptor_waits() {
    let mut world = World {
        template: Some(of_one_cpu_each(2)),
        claim: Some(claim(&json!({}))),
        fleet: vec![with_cpus("a", "8")],
        ..World::default()
    };
    world.settle();
    mark_preempted_in_c(&mut world);
    world.fleet.push(with_cpus("c", "2"));
    for (contested, clusters) in [("c", 1), ("a", 2)] {
        let mut snapshot = world.snapshot();
        snapshot.preemption.contested.insert(contested.to_owned());
        assert_eq!(
            placed(&snapshot).spec.clusters.len(),
            clusters,
            "{contested}"
        );
    }
}

#[test]
fn a_preemption_is_not_cancelled_while_its_cluster_is_contested() {
    let mut world = World {
        template: Some(of_one_cpu_each(2)),
        claim: Some(claim(&weighted(1, 1))),
        fleet: vec![with_cpus("a", "8"), with_cpus("b", "8")],
        ..World::default()
    };
    world.settle();
    world.run_agents();
    world.settle();
    let mut tasks_after = |edit: &dyn Fn(&mut PreemptionInputs, WorkloadName)| {
        let mut snapshot = world.snapshot();
        snapshot.preemption.is_enabled = true;
        let name = WorkloadName::of(&world.binding.as_ref().unwrap().spec);
        edit(&mut snapshot.preemption, name);
        let next = placed(&snapshot);
        let binding = world.binding.insert(next);
        binding.spec.graceful_eviction_tasks.len()
    };
    let nominated = tasks_after(&|inputs, name| drop(inputs.preemptors.insert("b".into(), name)));
    let contested = tasks_after(&|inputs, _| inputs.contested.extend(["b".to_owned()]));
    assert_eq!([nominated, contested, tasks_after(&|_, _| ())], [1, 1, 0]);
}

#[test]
fn two_preemptions_that_are_cancelled_together_restore_both_copies() {
    let division = json!({"replicaScheduling": {"replicaSchedulingType": "Divided", "replicaDivisionPreference": "Aggregated"}});
    let mut world = World {
        template: Some(of_one_cpu_each(4)),
        claim: Some(claim(&division)),
        fleet: vec![with_cpus("a", "2"), with_cpus("b", "2")],
        ..World::default()
    };
    world.settle();
    world.run_agents();
    world.fleet = vec![with_cpus("a", "0"), with_cpus("b", "0")];
    world.settle();
    let before = world.binding.clone().unwrap().object.spec.clusters;
    world.fleet.push(with_cpus("c", "3"));
    for (nominated, tasks) in [(&["a", "b"][..], 2), (&[], 0)] {
        let mut snapshot = world.snapshot();
        snapshot.preemption.is_enabled = true;
        let name = WorkloadName::of(&world.binding.as_ref().unwrap().spec);
        let preemptors = nominated.iter().map(|&one| (one.to_owned(), name.clone()));
        snapshot.preemption.preemptors.extend(preemptors);
        let next = placed(&snapshot);
        let binding = world.binding.insert(next);
        assert_eq!(binding.spec.graceful_eviction_tasks.len(), tasks);
    }
    assert_eq!(world.binding.unwrap().spec.clusters, before);
}

#[test]
fn a_victim_stays_one_while_a_cluster_that_is_not_ready_fixes_its_shares() {
    let mut world = World {
        template: Some(of_one_cpu_each(1)),
        claim: Some(claim(&weighted(1, 1))),
        fleet: vec![with_cpus("b", "8")],
        ..World::default()
    };
    world.settle();
    mark_preempted_in_c(&mut world);
    world.template.as_mut().unwrap()["spec"]["replicas"] = json!(6);
    world.fleet = vec![with_cpus("a", "5"), with_cpus("b", "1")];
    world.settle();
    world.run_agents();
    world.fleet = vec![with_cpus("a", "0"), with_cpus("b", "0")];
    let taints = json!([{"key": "cluster.karmada.io/unreachable", "effect": "NoSchedule"}]);
    let dead = Arc::make_mut(&mut world.fleet[1]);
    (dead.ready, dead.taints) = (false, serde_json::from_value(taints).unwrap());
    world.settle();
    assert!(!world.binding.unwrap().memory.moves.preempted.is_empty());
}

#[test]
fn a_victim_is_not_drained_into_the_cluster_in_which_it_is_preempted() {
    let mut world = World {
        template: Some(of_one_cpu_each(4)),
        claim: Some(claim(&weighted(1, 1))),
        fleet: vec![with_cpus("a", "8"), with_cpus("b", "8")],
        ..World::default()
    };
    world.settle();
    world.run_agents();
    world.settle();
    let drain = json!([{"key": TAINT_DRAIN, "effect": "NoExecute"}]);
    Arc::make_mut(&mut world.fleet[1]).taints = serde_json::from_value(drain).unwrap();
    let mut snapshot = world.snapshot();
    snapshot.preemption.is_enabled = true;
    let name = WorkloadName::of(&world.binding.as_ref().unwrap().spec);
    snapshot.preemption.preemptors.insert("a".into(), name);
    let next = placed(&snapshot);
    let tasks = next.object.spec.graceful_eviction_tasks;
    let left: Vec<_> = tasks.iter().map(|task| &task.from_cluster).collect();
    assert_eq!(left, ["a"]);
}

#[test]
fn the_rate_limit_does_not_let_a_victim_leave_as_if_it_were_none() {
    let in_cluster =
        |name: &str| Some(claim(&json!({"clusterAffinity": {"clusterNames": [name]}})));
    for (next, expected) in [("a", vec![]), ("b", vec!["Preempted"])] {
        let mut world = World {
            template: Some(of_one_cpu_each(2)),
            claim: in_cluster("a"),
            fleet: vec![with_cpus("a", "8"), with_cpus("b", "8")],
            ..World::default()
        };
        world.settle();
        world.run_agents();
        world.settle();
        world.claim = in_cluster(next);
        let mut snapshot = world.snapshot();
        snapshot.preemption.is_enabled = true;
        let name = WorkloadName::of(&world.binding.as_ref().unwrap().spec);
        snapshot.preemption.preemptors.insert("a".into(), name);
        snapshot.failover.gate = evenkeel_planner::input::failover::GateState::RateLimited;
        let next = placed(&snapshot);
        let tasks = next.object.spec.graceful_eviction_tasks;
        let reasons: Vec<_> = tasks.iter().map(|task| &task.reason).collect();
        assert_eq!(reasons, expected);
    }
}
