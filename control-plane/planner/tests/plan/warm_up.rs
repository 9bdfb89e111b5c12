//! Moves while reports do not count yet, after a start of the control plane or the return of a cluster.

use std::sync::Arc;

use evenkeel_shared::well_known::TAINT_DRAIN;
use serde_json::{Value, json};

use super::{World, claim, cluster, deployment, moves::of_one_cpu_each, shares, weighted};

fn running(template: Value, placement: &Value, clusters: &[&str]) -> World {
    let mut world = World {
        template: Some(template),
        claim: Some(claim(placement)),
        fleet: (clusters.iter().map(|name| cluster(name, true, false))).collect(),
        ..World::default()
    };
    world.settle();
    world.run_agents();
    world.settle();
    world
}

fn only(names: &[&str]) -> Value {
    json!({"clusterAffinity": {"clusterNames": names}})
}

fn terms(first: &[&str], second: &[&str]) -> Value {
    json!({"clusterAffinities": [
        {"affinityName": "first", "clusterNames": first}, {"affinityName": "second", "clusterNames": second}]})
}

fn drain_a(world: &mut World) {
    let drain = json!([{"key": TAINT_DRAIN, "effect": "NoExecute"}]);
    Arc::make_mut(&mut world.fleet[0]).taints = serde_json::from_value(drain).unwrap();
}

/// Runs the agents of all clusters but one.
fn run_agents_except(world: &mut World, silent: &str) {
    let work = world.works[silent].clone();
    world.run_agents();
    world.works.insert(silent.to_owned(), work);
}

fn is_kept(world: &World, cluster: &str) -> bool {
    world.works[cluster].metadata.deletion_timestamp.is_none()
}

#[test]
fn a_restart_cancels_no_eviction_at_the_cost_of_a_healthy_copy() {
    let mut world = running(deployment(1), &terms(&["a", "b"], &["c"]), &["a", "b", "c"]);
    drain_a(&mut world);
    world.step();
    // A user holds the old copy, as a workload does for an object without pods.
    let spec = &mut world.binding.as_mut().unwrap().spec;
    spec.graceful_eviction_tasks[0].suppress_deletion = Some(true);
    world.claim = Some(claim(&terms(&["b"], &["a", "c"])));
    world.settle();
    Arc::make_mut(&mut world.fleet[0]).taints.clear();
    for all in [None, Some(40)] {
        world.recently_ready.all = all;
        world.settle();
        let clusters = &world.binding.as_ref().unwrap().spec.clusters;
        let clusters: Vec<_> = clusters.iter().map(|one| &one.name).collect();
        assert_eq!(clusters, ["b"], "{all:?}");
    }
}

#[test]
fn a_copy_does_not_wait_for_its_own_report_to_shrink() {
    let mut world = running(deployment(1), &json!({}), &["a"]);
    // The generation stays, as it does in the Work of an earlier revision.
    world.template.as_mut().unwrap()["spec"]["replicas"] = 1.into();
    world.recently_ready.all = Some(40);
    world.settle();
    assert_eq!(shares(&world), [("a".to_owned(), 1)]);
}

#[test]
fn a_leaving_copy_that_has_just_returned_needs_its_own_replacement() {
    let mut world = running(deployment(1), &only(&["a", "b"]), &["a", "b", "c", "d"]);
    world.claim = Some(claim(&only(&["c", "d"])));
    world.settle();
    run_agents_except(&mut world, "d");
    for task in &mut world.binding.as_mut().unwrap().spec.graceful_eviction_tasks {
        task.grace_period_seconds = Some(0);
    }
    world.recently_ready.clusters.insert("b".to_owned(), 40);
    world.settle();
    assert!(is_kept(&world, "a") && is_kept(&world, "b"));
}

#[test]
fn a_cancelled_replacement_that_has_just_returned_stays_until_the_others_serve() {
    let mut world = running(deployment(1), &terms(&["a", "d"], &["c"]), &["a", "c"]);
    drain_a(&mut world);
    world.settle();
    world.run_agents();
    Arc::make_mut(&mut world.fleet[0]).taints.clear();
    world.fleet.push(cluster("d", true, false));
    world.recently_ready.clusters.insert("c".to_owned(), 40);
    world.settle();
    assert!(["a", "c", "d"].iter().all(|name| is_kept(&world, name)));
}

#[test]
fn a_copy_that_has_just_returned_still_stands_in_for_a_dead_cluster() {
    let mut world = running(of_one_cpu_each(4), &weighted(3, 1), &["a", "b"]);
    world.claim = Some(claim(&weighted(1, 3)));
    world.settle();
    world.fleet[1] = cluster("b", false, false);
    world.fleet.push(cluster("c", true, false));
    let mut placement = weighted(1, 3);
    placement["clusterAffinity"] = json!({"clusterNames": ["b", "c"]});
    placement["replicaScheduling"]["weightPreference"]["staticWeightList"][0]["targetCluster"] =
        json!({"clusterNames": ["c"]});
    world.claim = Some(claim(&placement));
    world.settle();
    run_agents_except(&mut world, "b");
    for clusters in [vec![], vec![("a".to_owned(), 40)]] {
        world.recently_ready.clusters.extend(clusters);
        world.settle();
        assert!(is_kept(&world, "a"), "{:?}", world.recently_ready);
    }
}
