//! What a simulation predicts for a workload that has pending pods already.

use std::{collections::BTreeSet, sync::Arc};

use evenkeel_placement::{capacity::nodes::NodeCapacity, reservations::ReservationTracker};
use evenkeel_propagation::{
    plan::{interpret::MoveInputs, preemption::search::Owner},
    simulation::{SimulatedTemplate, Simulator},
};
use evenkeel_shared::{capacity::cells_digest, topology::ClusterTopologySpec};
use serde_json::{from_value, json};

use super::{
    World, claim,
    moves::{of_one_cpu_each, with_cpus},
    now,
};

/// Returns a workload with four replicas in a cluster of five CPUs. Two are pending, because pods that are leaving use three CPUs.
fn with_two_pending() -> World {
    let mut world = World {
        template: Some(of_one_cpu_each(4)),
        claim: Some(claim(&json!({}))),
        fleet: vec![with_cpus("a", "5")],
        ..World::default()
    };
    world.settle();
    world.run_agents();
    let work = world.works.get_mut("a").unwrap();
    let cell =
        json!({"name": "c", "nodes": 1, "ready": 1, "allocatable": {"cpu": "5", "pods": "10"}});
    let spec: ClusterTopologySpec = from_value(json!({"cells": [cell]})).unwrap();
    let full = json!({"cellsDigest": cells_digest(&spec.cells), "resources": ["pods", "cpu", "memory"],
        "pools": [{"free": [[1, 5, 0, 0]]}],
        "occupants": [{"work": work.name(), "nodes": [[0, 2, 2000, 0]]}, {"work": "leaving", "nodes": [[0, 3, 3000, 0]]}]});
    let nodes = NodeCapacity::of(&spec, from_value(full).unwrap()).unwrap();
    Arc::make_mut(&mut world.fleet[0]).set_node_capacity(Some(Arc::new(nodes)));
    let report = work.status.as_mut().unwrap();
    let status = report.manifest_statuses[0].status.as_mut().unwrap();
    (status["updatedReplicas"], status["availableReplicas"]) = (json!(4), json!(2));
    let degraded = json!({"type": "Degraded", "status": "True", "reason": "Unschedulable",
        "message": "no node fits", "lastTransitionTime": "2026-01-02T03:04:05Z"});
    report.conditions.push(from_value(degraded).unwrap());
    world.settle();
    world
}

/// Simulates that the workload is scaled. Returns whether it preempts, its unplaced replicas, and those of a later workload with three.
fn simulate(replicas: i32) -> (bool, i64, i64) {
    let mut world = with_two_pending();
    world.template = Some(of_one_cpu_each(replicas));
    let mut simulator = Simulator {
        fleet: world.fleet.clone(),
        lost: BTreeSet::new(),
        failover: world.failover,
        reservations: ReservationTracker::default(),
        moment: 0,
        now: now(),
        released: Vec::new(),
    };
    let mut inputs = MoveInputs::default();
    (inputs.preemption.is_enabled, inputs.preemption.may_preempt) = (true, true);
    let template = SimulatedTemplate {
        key: &"web",
        stored: world.binding.as_ref(),
        is_retry: false,
        inputs,
        moves_stuck: false,
        rebalances: false,
    };
    let owner = |_: &str, work: &str| match work {
        "leaving" => Owner::None,
        _ => Owner::Protected,
    };
    let (own, nomination, _) = simulator.place_with(template, world.snapshot(), owner);
    let later = World {
        template: Some(of_one_cpu_each(3)),
        claim: world.claim.clone(),
        ..World::default()
    };
    let later = simulator.place(&"later", later.snapshot(), None, false);
    let [own, later] = [own, later].map(|outcome| outcome.effect.unwrap().unplaced_replicas);
    (nomination.is_some(), own, later)
}

#[test]
fn nothing_is_preempted_if_the_pending_pods_would_not_fit_too() {
    assert_eq!(simulate(6), (false, 4, 3));
}

#[test]
fn the_pending_pods_take_what_a_preemption_frees() {
    assert_eq!(simulate(5), (true, 0, 3));
}

#[test]
fn a_workload_preempts_once_it_is_scaled_down_far_enough() {
    assert_eq!(simulate(3), (true, 0, 1));
    assert_eq!(simulate(2), (false, 0, 3));
}
