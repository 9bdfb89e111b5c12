//! What a simulation predicts for a workload that has pending pods already.

use std::{collections::BTreeSet, sync::Arc};

use evenkeel_explain::simulation::{SimulatedTemplate, Simulator};
use evenkeel_placement::{capacity::nodes::NodeCapacity, reservations::ReservationTracker};
use evenkeel_planner::place::preemption::Owner;
use evenkeel_shared::topology::ClusterTopologySpec;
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
    fill(&mut world, 0, (2, "leaving"), 4);
    world.settle();
    world
}

/// Reports that a cluster's five CPUs are used by some serving pods of the workload and by another Work, and that a pod finds no node.
fn fill(world: &mut World, cluster: usize, (own, other): (i64, &str), updated: i64) {
    let work = world.works.get_mut(&world.fleet[cluster].name).unwrap();
    let cell =
        json!({"name": "c", "nodes": 1, "ready": 1, "allocatable": {"cpu": "5", "pods": "10"}});
    let spec: ClusterTopologySpec = from_value(json!({"cells": [cell]})).unwrap();
    let pods = |count: i64| json!([[0, count, count * 1000, 0]]);
    let full = json!({"resources": ["pods", "cpu", "memory"],
        "pools": [{"free": [[1, 5, 0, 0]]}],
        "occupants": [{"work": work.name(), "nodes": pods(own)}, {"work": other, "nodes": pods(5 - own)}]});
    let nodes = NodeCapacity::of(&ClusterTopologySpec {
        capacity: Some(from_value(full).unwrap()),
        ..spec
    })
    .unwrap();
    Arc::make_mut(&mut world.fleet[cluster]).set_node_capacity(Some(Arc::new(nodes)));
    let report = work.status.as_mut().unwrap();
    let status = report.manifest_statuses[0].status.as_mut().unwrap();
    (status["updatedReplicas"], status["availableReplicas"]) = (json!(updated), json!(own));
    let degraded = json!({"type": "Degraded", "status": "True", "reason": "Unschedulable",
        "message": "no node fits", "lastTransitionTime": "2026-01-02T03:04:05Z"});
    report.conditions.push(from_value(degraded).unwrap());
}

fn simulator_of(world: &World) -> Simulator<&'static str> {
    Simulator {
        fleet: world.fleet.clone(),
        lost: BTreeSet::new(),
        failover: world.failover,
        reservations: ReservationTracker::default(),
        moment: 0,
        now: now(),
        released: Vec::new(),
    }
}

/// Simulates that the workload is scaled. Returns whether it preempts, its unplaced replicas, and those of a later workload with three.
fn simulate(replicas: i32) -> (bool, i64, i64) {
    let (preempts, [own, later]) = simulate_in(with_two_pending(), replicas);
    (preempts, own.unwrap(), later.unwrap())
}

fn simulate_in(mut world: World, replicas: i32) -> (bool, [Option<i64>; 2]) {
    world.template = Some(of_one_cpu_each(replicas));
    let mut simulator = simulator_of(&world);
    let mut snapshot = world.snapshot();
    snapshot.preemption.is_enabled = true;
    snapshot.preemption.may_preempt = true;
    let template = SimulatedTemplate {
        key: &"web",
        stored: world.binding.as_ref(),
        is_retry: false,
        moves_stuck: false,
        rebalances: false,
    };
    let owner = |_: &str, work: &str| match work {
        "leaving" => Owner::None,
        _ => Owner::Protected,
    };
    let (own, nomination, _) = simulator.place(&template, snapshot, owner);
    let later = World {
        template: Some(of_one_cpu_each(3)),
        claim: world.claim.clone(),
        ..World::default()
    };
    let template = SimulatedTemplate {
        key: &"later",
        stored: None,
        ..template
    };
    let (later, ..) = simulator.place(&template, later.snapshot(), owner);
    let unplaced = [own, later].map(|outcome| Some(outcome.effect?.unplaced_replicas));
    (nomination.is_some(), unplaced)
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

#[test]
fn an_update_that_no_victim_can_help_does_not_keep_replicas_elsewhere_without_a_node() {
    let mut world = World {
        template: Some(of_one_cpu_each(4)),
        claim: Some(claim(&json!({}))),
        fleet: vec![with_cpus("a", "5"), with_cpus("b", "5")],
        ..World::default()
    };
    world.settle();
    world.run_agents();
    fill(&mut world, 0, (2, "leaving"), 4);
    fill(&mut world, 1, (4, "protected"), 1);
    world.settle();
    assert!(simulate_in(world, 4).0);
}

#[test]
fn a_static_assignment_caps_a_share_although_no_report_has_the_pods_that_run() {
    let mut world = World {
        template: Some(of_one_cpu_each(2)),
        claim: Some(claim(&json!({}))),
        fleet: vec![with_cpus("a", "20")],
        ..World::default()
    };
    let assignments = json!([{"clusterName": "a", "hard": {"cpu": "3"}}]);
    let quota = json!({"metadata": {"name": "shop"}, "spec": {"staticAssignments": assignments}});
    world.quotas.quotas = vec![from_value(quota).unwrap()];
    let mut simulator = simulator_of(&world);
    let new = SimulatedTemplate {
        key: &"web",
        stored: None,
        is_retry: false,
        moves_stuck: false,
        rebalances: false,
    };
    simulator.place(&new, world.snapshot(), |_, _| Owner::Protected);
    world.settle();
    world.run_agents();
    world.settle();
    world.template = Some(of_one_cpu_each(5));
    let scaled = SimulatedTemplate {
        stored: world.binding.as_ref(),
        ..new
    };
    let (outcome, ..) = simulator.place(&scaled, world.snapshot(), |_, _| Owner::Protected);
    assert_eq!(outcome.effect.unwrap().unplaced_replicas, 2);
}
