//! The capacity that a placed workload keeps from others.

use evenkeel_placement::{
    capacity::ReservedCapacity,
    reservations::{ReservationTracker, WorkloadReservations},
};
use evenkeel_planner::{
    plan,
    reservation::{
        ReservationRequest, Reserve, is_shortage_doubtful, observe, place_and_reserve, restore,
    },
};
use jiff::SignedDuration;
use serde_json::json;

use super::{
    World, claim,
    moves::{of_one_cpu_each, with_cpus},
    now,
};

fn three_replicas_in_a() -> World {
    let mut world = World {
        template: Some(of_one_cpu_each(3)),
        claim: Some(claim(&json!({}))),
        fleet: vec![with_cpus("a", "8")],
        ..World::default()
    };
    world.settle();
    world.run_agents();
    world
}

/// Returns the pods that are reserved in `a`, after its agent has reported that one of three is not created.
fn reserved(message: &str) -> i64 {
    let mut world = three_replicas_in_a();
    let report = world.works.get_mut("a").unwrap().status.as_mut().unwrap();
    let status = report.manifest_statuses[0].status.as_mut().unwrap();
    status["replicas"] = json!(2);
    status["availableReplicas"] = json!(2);
    let degraded = json!({"type": "Degraded", "status": "True", "reason": "FailedCreate",
        "message": message, "lastTransitionTime": "2026-01-02T03:04:05Z"});
    (report.conditions).push(serde_json::from_value(degraded).unwrap());
    world.settle();

    let mut tracker = ReservationTracker::default();
    let request = ReservationRequest {
        key: &"web",
        moment: 0,
        released: &[],
    };
    let binding = world.binding.as_ref().unwrap();
    observe(&mut tracker, &request, binding, &world.snapshot());
    tracker.settle(1, |_| Some(1));
    let others = tracker.others(&WorkloadReservations::default(), "other", None);
    others.taken.get("a").map_or(0, ReservedCapacity::pods)
}

#[test]
fn a_replica_that_the_members_quota_refuses_reserves_nothing() {
    assert_eq!(
        reserved("a webhook has timed out") - reserved("exceeded quota: compute"),
        1
    );
}

#[test]
fn replicas_that_were_placed_just_before_a_restart_stay_reserved_until_the_next_summary() {
    let mut world = three_replicas_in_a();
    world.settle();
    let reserved = |age: i64, summary: i64| {
        let mut tracker = ReservationTracker::default();
        let time = now() + SignedDuration::from_secs(age);
        restore(
            &mut tracker,
            &"web",
            world.binding.as_ref().unwrap(),
            0,
            time,
        );
        tracker.settle(5, |_| Some(summary));
        let others = tracker.others(&WorkloadReservations::default(), "other", None);
        others.taken.get("a").map_or(0, ReservedCapacity::pods)
    };
    assert_eq!(
        [reserved(10, 0), reserved(10, 4), reserved(60, 0)],
        [3, 0, 0]
    );
}

#[test]
fn a_preemptor_keeps_the_reservations_of_the_clusters_that_it_is_to_leave() {
    let world = World {
        template: Some(of_one_cpu_each(3)),
        claim: Some(claim(&json!({}))),
        fleet: vec![with_cpus("a", "8")],
        ..World::default()
    };
    let mut tracker = ReservationTracker::default();
    let request = ReservationRequest {
        key: &"web",
        moment: 0,
        released: &[],
    };
    let planned = plan(world.snapshot(), now(), |snapshot, template| {
        place_and_reserve(
            &mut tracker,
            &request,
            snapshot,
            template,
            |_, placed, _| {
                let mut nominated = Box::new(placed.unwrap().binding.clone());
                nominated.spec.clusters[0].name = "b".to_owned();
                Reserve::Nominated(nominated)
            },
        );
        Err(())
    });
    assert!(planned.is_err());
    let taken = tracker
        .others(&WorkloadReservations::default(), "other", None)
        .taken;
    assert_eq!(
        ["a", "b"].map(|name| taken.get(name).map(ReservedCapacity::pods)),
        [Some(3); 2]
    );
}

#[test]
fn pods_that_a_summary_may_have_before_their_status_cost_no_victim() {
    let mut unreported = three_replicas_in_a().binding.unwrap();
    unreported.status = None;
    let mut tracker = ReservationTracker::default();
    restore(&mut tracker, &"other", &unreported, 0, now());
    let by_capacity =
        json!({"replicaSchedulingType": "Divided", "replicaDivisionPreference": "Aggregated"});
    for (free, moment, is_doubtful) in [("3", 1, true), ("2", 1, false), ("3", 15, false)] {
        let world = World {
            template: Some(of_one_cpu_each(3)),
            claim: Some(claim(&json!({"replicaScheduling": by_capacity}))),
            fleet: vec![with_cpus("a", free)],
            ..World::default()
        };
        let mut snapshot = world.snapshot();
        snapshot.preemption.is_enabled = true;
        snapshot.preemption.may_preempt = true;
        let found = plan(snapshot, now(), |snapshot, template| {
            Err(is_shortage_doubtful(&tracker, moment, snapshot, template))
        });
        assert_eq!(
            found.err(),
            Some(is_doubtful),
            "{free} free after {moment} s"
        );
    }
}
