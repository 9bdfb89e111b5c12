//! What the agent is told about a deletion that its member has refused.

use std::sync::Arc;

use evenkeel_planner::output::Action;
use evenkeel_shared::moves::{DESIRED_REPLICAS_FIELD, SERVING_ELSEWHERE_ANNOTATION};
use serde_json::{Value, json};

use super::{
    World, claim, cluster, deployment,
    moves::{of_one_cpu_each, with_cpus},
    now, plan, weighted,
};

/// Returns a workload of two replicas that has moved from `a` to `b`, while `a` refuses to delete it.
fn refused() -> World {
    refused_with(deployment(1))
}

fn refused_with(template: Value) -> World {
    let in_cluster =
        |name: &str| Some(claim(&json!({"clusterAffinity": {"clusterNames": [name]}})));
    let mut world = World {
        template: Some(template),
        fleet: vec![cluster("a", true, false), cluster("b", true, false)],
        ..World::default()
    };
    for name in ["a", "b"] {
        world.claim = in_cluster(name);
        world.settle();
        world.run_agents();
        world.settle();
    }
    let blocked = json!({"type": "InSync", "status": "False", "reason": "DeletionBlocked",
        "message": "", "lastTransitionTime": "2026-01-02T03:04:05Z"});
    let status = world.works.get_mut("a").unwrap().status.as_mut().unwrap();
    (status.conditions).push(serde_json::from_value(blocked).unwrap());
    world
}

fn report(world: &mut World, wanted: i64, serving: i64) {
    let report = world.works.get_mut("b").unwrap().status.as_mut().unwrap();
    let status = report.manifest_statuses[0].status.as_mut().unwrap();
    status[DESIRED_REPLICAS_FIELD] = json!(wanted);
    status["availableReplicas"] = json!(serving);
}

fn limit(world: &mut World) -> Value {
    world.settle();
    json!(world.works["a"].metadata.annotations)[SERVING_ELSEWHERE_ANNOTATION].take()
}

#[test]
fn the_old_copy_waits_only_while_the_replacement_lacks_what_it_wants() {
    let mut world = refused();
    for (wanted, serving, expected) in [
        (2, 2, Value::Null),
        (2, 1, json!("1")),
        (1, 1, Value::Null),
        (1, 0, json!("0")),
    ] {
        report(&mut world, wanted, serving);
        assert_eq!(limit(&mut world), expected, "{serving} of {wanted}");
    }
}

#[test]
fn a_replacement_that_waits_for_the_purge_is_not_waited_for() {
    let mut world = refused();
    report(&mut world, 2, 0);
    assert_eq!(limit(&mut world), "0");
    let task = json!({"fromCluster": "a", "purgeMode": "Directly", "reason": "ApplicationFailure",
        "producer": "resource-binding-application-failover-controller", "creationTimestamp": "2026-01-02T03:04:05Z"});
    let tasks = &mut world.binding.as_mut().unwrap().spec.graceful_eviction_tasks;
    tasks.push(serde_json::from_value(task).unwrap());
    assert_eq!(limit(&mut world), Value::Null);
}

#[test]
fn the_last_report_of_a_cluster_that_has_just_returned_ends_no_wait() {
    let mut world = refused();
    Arc::make_mut(&mut world.fleet[1]).ready = false;
    assert_eq!(limit(&mut world), "0");
    Arc::make_mut(&mut world.fleet[1]).ready = true;
    let mut snapshot = world.snapshot();
    snapshot.recently_ready.clusters.insert("b".into(), 30);
    let plan = plan(&snapshot, now());
    let mut actions = plan.steps.iter().map(|step| &step.action);
    assert!(!actions.any(|action| matches!(action, Action::UpdateWork { .. })));
    assert_eq!(plan.requeue_after, Some(30));
    assert_eq!(limit(&mut world), Value::Null);
}

#[test]
fn a_copy_is_not_taken_back_before_the_purge_of_another_has_ended() {
    let mut world = refused();
    let mut back = claim(&json!({"clusterAffinity": {"clusterNames": ["a"]}}));
    let failover = json!({"cluster": {"purgeMode": "Directly"}});
    back.spec.failover = serde_json::from_value(failover).unwrap();
    world.claim = Some(back);
    let is_terminating = |world: &World| world.works["a"].metadata.deletion_timestamp.is_some();
    world.settle();
    assert!(is_terminating(&world));
    world.works.remove("b");
    world.settle();
    assert!(!is_terminating(&world));
}

#[test]
fn a_copy_that_is_taken_back_does_not_shrink_before_its_agent_has_reported() {
    let mut world = refused();
    report(&mut world, 2, 0);
    world.claim = Some(claim(&weighted(1, 1)));
    world.settle();
    assert_eq!(world.works["a"].status, None);
    let manifest = &world.works["a"].spec.workload.manifests[0];
    assert_eq!(manifest["spec"]["replicas"], 2);
}

/// Returns the shares of a workload whose refused copy in `a` has two pods, once `b` has room for no more than its two.
fn shares_after_growing(world: &mut World, replicas: i32, cpus_of_a: &str) -> Vec<(String, i32)> {
    let division =
        json!({"replicaSchedulingType": "Divided", "replicaDivisionPreference": "Aggregated"});
    world.fleet = vec![with_cpus("a", cpus_of_a), with_cpus("b", "0")];
    world.template = Some(of_one_cpu_each(replicas));
    world.claim = Some(claim(&json!({"replicaScheduling": division})));
    world.settle();
    let targets = world.binding.as_ref().unwrap().spec.clusters.iter();
    targets
        .map(|one| (one.name.clone(), one.replicas))
        .collect()
}

#[test]
fn the_capacity_that_a_refused_copy_uses_is_the_workloads_own() {
    for (replicas, cpus_of_a) in [(4, "0"), (5, "1")] {
        let mut world = refused_with(of_one_cpu_each(2));
        assert_eq!(
            shares_after_growing(&mut world, replicas, cpus_of_a),
            [("a".to_owned(), replicas - 2), ("b".to_owned(), 2)]
        );
        assert!(world.works["a"].metadata.deletion_timestamp.is_none());
    }
}

#[test]
fn pods_of_a_refused_copy_that_are_pending_or_were_never_created_have_no_capacity() {
    for (reason, status) in [
        ("Unschedulable", json!({"replicas": 2})),
        ("FailedCreate", json!({})),
    ] {
        let mut world = refused_with(of_one_cpu_each(2));
        let report = world.works.get_mut("a").unwrap().status.as_mut().unwrap();
        report.manifest_statuses[0].status = Some(status);
        let degraded = json!({"type": "Degraded", "status": "True", "reason": reason,
            "message": "", "lastTransitionTime": "2026-01-02T03:04:05Z"});
        (report.conditions).push(serde_json::from_value(degraded).unwrap());
        assert_eq!(
            shares_after_growing(&mut world, 4, "0"),
            [("b".to_owned(), 2)],
            "{reason}"
        );
    }
}

#[test]
fn a_copy_that_only_a_finalizer_holds_is_not_counted_on() {
    let mut world = refused_with(of_one_cpu_each(2));
    let report = world.works.get_mut("a").unwrap().status.as_mut().unwrap();
    report.conditions.last_mut().unwrap().message =
        "Deployment shop/web is being deleted, and waits for the finalizers example.com/hold"
            .into();
    assert_eq!(
        shares_after_growing(&mut world, 4, "0"),
        [("b".to_owned(), 2)]
    );
}

#[test]
fn a_service_that_left_a_lost_cluster_waits_there_until_it_returns_or_is_deleted() {
    let how = |world: &World| {
        let annotations = world.works["a"].metadata.annotations.as_ref().unwrap();
        annotations.get("work.evenkeel.io/deletion").cloned()
    };
    let only = |name: &str| Some(claim(&json!({"clusterAffinity": {"clusterNames": [name]}})));
    for is_deleted in [false, true] {
        let mut service = deployment(1);
        (service["apiVersion"], service["kind"]) = ("v1".into(), "Service".into());
        service["spec"] = json!({});
        let mut world = World {
            template: Some(service),
            claim: only("a"),
            fleet: vec![cluster("a", true, false), cluster("b", true, false)],
            ..World::default()
        };
        for view in &mut world.fleet {
            Arc::make_mut(view).apis = Arc::new([("v1".to_owned(), "Service".to_owned())].into());
        }
        world.settle();
        Arc::make_mut(&mut world.fleet[0]).ready = false;
        world.claim = only("b");
        world.settle();
        world.run_agents();
        world.settle();
        assert!(world.works["a"].metadata.deletion_timestamp.is_some());
        assert_eq!(how(&world).as_deref(), Some("AfterWorkloads"));

        Arc::make_mut(&mut world.fleet[0]).ready = true;
        world.claim = only("a");
        world.template.take_if(|_| is_deleted);
        world.settle();
        let is_terminating = world.works["a"].metadata.deletion_timestamp.is_some();
        assert_eq!((is_terminating, how(&world)), (is_deleted, None));
    }
}
