//! A cluster that an application failover is leaving takes the replicas that find no other.

use serde_json::{Value, json};

use crate::failover::{
    moves::{EVICTED, FOREVER, TIMED_OUT, by_capacity, divided, drain},
    world::World,
};

/// Returns the policies under which all replicas move from m0 to m1.
fn policies(purge_mode: &str) -> [Value; 3] {
    let one = json!([{"spreadByField": "cluster", "minGroups": 1, "maxGroups": 1}]);
    let duplicated = json!({"placement": {"clusterAffinity": {"clusterNames": ["m0", "m1"]}, "spreadConstraints": one}});
    let [fixed, dynamic] = [json!({}), by_capacity()].map(|one| divided(&["m0", "m1"], &one));
    [fixed, dynamic, duplicated].map(|mut spec| {
        spec["failover"] = json!({"application": {"decisionConditions": {"tolerationSeconds": 30}, "purgeMode": purge_mode}});
        spec
    })
}

/// Returns a world in which a workload has failed in m0, and does no better in m1. Each copy keeps two replicas available.
fn failing_over(spec: &Value) -> World {
    let mut world = World::new(4, 8, spec);
    for member in &mut world.members {
        (member.broken_until, member.still_available) = (FOREVER, 2);
    }
    world.run(120);
    assert_eq!(world.placement(), ["m1"], "{spec}");
    assert_eq!(world.tasks(), ["m0"], "{spec}");
    world
}

#[test]
fn a_workload_returns_to_where_it_fails_if_its_replacement_has_to_leave() {
    for spec in policies("Gracefully") {
        for cause in ["drain", "death", "edit"] {
            let mut world = failing_over(&spec);
            match cause {
                "drain" => drain(&mut world, 1),
                "death" => world.members[1].dead_until = FOREVER,
                _ => {
                    let mut spec = spec.clone();
                    spec["placement"]["clusterAffinity"]["clusterNames"] = json!(["m0"]);
                    world.claim.spec = serde_json::from_value(spec).unwrap();
                    world.dirty = true;
                }
            }
            world.run(EVICTED);
            assert_eq!(world.placement(), ["m0"], "{cause}: {spec}");
            assert_eq!(world.shares(), [8], "{cause}: {spec}");
            world.members[0].broken_until = 0;
            world.run(120);
            let mut history = world.eviction_history();
            history.retain(|event| event.ends_with("m0") && !event.starts_with("EvictionHeld"));
            assert_eq!(
                history,
                ["Evicting m0", "EvictionCalledOff m0"],
                "{cause}: {spec}"
            );
            assert!(world.tasks().is_empty(), "{cause}: {spec}");
        }
    }
}

#[test]
fn the_replicas_that_a_failed_cluster_had_replace_no_others() {
    let mut world = failing_over(&policies("Gracefully")[0]);
    drain(&mut world, 1);
    world.run(2 * TIMED_OUT);
    assert_eq!(world.placement(), ["m0"]);
    assert_eq!(world.members_with_object(), ["m0", "m1"]);
}

#[test]
fn a_failed_cluster_is_not_used_while_another_can_take_the_replicas() {
    let [mut spec, ..] = policies("Gracefully");
    let mut world = failing_over(&spec);
    spec["placement"]["clusterAffinity"]["clusterNames"] = json!(["m0", "m1", "m2"]);
    world.claim.spec = serde_json::from_value(spec).unwrap();
    drain(&mut world, 1);
    world.run(10);
    assert_eq!(world.placement(), ["m2"]);
}

#[test]
fn a_failed_copy_that_waits_for_a_user_is_no_last_resort() {
    let mut world = failing_over(&policies("Never")[0]);
    drain(&mut world, 1);
    world.run(60);
    assert_eq!(world.placement(), ["m1"]);
    assert_eq!(world.tasks(), ["m0"]);
}

#[test]
fn a_failed_cluster_takes_only_the_replicas_that_find_no_other() {
    // Each member can run 1,000 pods.
    let mut world = World::new(4, 900, &policies("Gracefully")[1]);
    for member in &mut world.members {
        member.broken_until = FOREVER;
    }
    world.run(120);
    assert_eq!(world.placement(), ["m1"]);
    world.scale(1100);
    world.run(10);
    assert_eq!(world.shares(), [100, 1000]);
}

#[test]
fn a_task_that_holds_the_state_of_a_deleted_copy_is_not_cancelled() {
    let [.., mut spec] = policies("Directly");
    spec["failover"]["application"]["statePreservation"] =
        json!({"rules": [{"aliasLabelName": "size", "jsonPath": "{.replicas}"}]});
    let mut world = failing_over(&spec);
    assert_eq!(world.members_with_object(), ["m1"]);
    drain(&mut world, 1);
    world.run(60);
    assert_eq!(world.tasks(), ["m0"]);
    assert!(world.scheduled().1.contains("Eviction from m1"));
}
