//! What a move waits for, and how the scheduler works round a lost cluster.

use serde_json::{Value, json};

use crate::failover::world::{GRACE, RULES, World, name};

pub const FOREVER: u64 = u64::MAX;
pub const EVICTED: u64 = GRACE + RULES.toleration.unsigned_abs() + 60;
pub const TIMED_OUT: u64 = RULES.timeout.unsigned_abs() + 60;

pub fn divided(clusters: &[&str], weights: &Value) -> Value {
    json!({"placement": {"clusterAffinity": {"clusterNames": clusters},
        "replicaScheduling": {"replicaSchedulingType": "Divided", "replicaDivisionPreference": "Weighted", "weightPreference": weights}}})
}

pub fn by_capacity() -> Value {
    json!({"dynamicWeight": "AvailableReplicas"})
}

pub fn drain(world: &mut World, member: usize) {
    let taint = json!({"key": "cluster.evenkeel.io/drain", "effect": "NoExecute"});
    world.members[member]
        .taints
        .push(serde_json::from_value(taint).unwrap());
    world.dirty = true;
}

#[test]
fn a_dead_cluster_gains_nothing_and_shrinks_first() {
    for weights in [json!({}), by_capacity()] {
        let mut world = World::new(4, 8, &divided(&["m0", "m1"], &weights));
        world.rules.enabled = false;
        world.members[1].dead_until = FOREVER;
        world.run(GRACE + 5);
        for (replicas, shares) in [(12, vec![8, 4]), (10, vec![8, 2]), (3, vec![3])] {
            world.scale(replicas);
            world.run(30);
            assert_eq!(world.shares(), shares, "{weights}");
        }
    }
}

#[test]
fn as_many_replicas_fail_over_as_fit() {
    // Each member can run 1,000 pods.
    let mut world = World::new(4, 1200, &divided(&["m0", "m1"], &by_capacity()));
    assert_eq!(world.shares(), [600, 600]);
    world.members[1].dead_until = FOREVER;
    world.run(GRACE + RULES.toleration.unsigned_abs() + 5);
    assert_eq!(world.placement(), ["m0"]);
    assert_eq!(world.shares(), [1000]);
}

#[test]
fn min_groups_gives_way_to_a_failure_and_not_to_a_drain() {
    let mut spec = divided(&["m0", "m1"], &by_capacity());
    spec["placement"]["spreadConstraints"] =
        json!([{"spreadByField": "cluster", "minGroups": 2, "maxGroups": 2}]);
    let mut world = World::new(4, 4, &spec);
    drain(&mut world, 1);
    world.run(60);
    assert_eq!(world.shares(), [2, 2]);

    let mut world = World::new(4, 4, &spec);
    world.members[1].dead_until = FOREVER;
    world.run(EVICTED);
    assert_eq!(
        (world.shares(), world.scheduled().0.as_str()),
        (vec![4], "False")
    );
    world.scale(6);
    world.run(5);
    assert_eq!(world.shares(), [6]);
    assert!(
        world.scheduled().1.contains("minGroups"),
        "{:?}",
        world.scheduled()
    );
}

#[test]
fn affinity_terms_wrap_round() {
    let term = |name: &str| json!({"affinityName": name, "clusterNames": [name]});
    let mut world = World::new(
        4,
        1,
        &json!({"placement": {"clusterAffinities": [term("m0"), term("m1")]}}),
    );
    for (dead, next) in [(0, "m1"), (1, "m0")] {
        world.members[dead].dead_until = world.now + EVICTED;
        world.run(2 * EVICTED);
        assert_eq!(world.members_with_object(), [next]);
    }
}

#[test]
fn a_dead_cluster_does_not_keep_replicas_in_one_that_an_edit_forbids() {
    let policy = |first: &[&str]| {
        json!({"placement": {
            "clusterAffinities": [{"affinityName": "first", "clusterNames": first}, {"affinityName": "second", "clusterNames": ["m2"]}],
            "replicaScheduling": divided(&[], &by_capacity())["placement"]["replicaScheduling"],
        }})
    };
    let mut world = World::new(4, 8, &policy(&["m0", "m1"]));
    world.rules.enabled = false;
    world.members[0].dead_until = FOREVER;
    world.run(GRACE + 5);
    assert_eq!(world.placement(), ["m0", "m1"]);
    world.claim.spec = serde_json::from_value(policy(&["m0"])).unwrap();
    world.dirty = true;
    world.run(60);
    assert_eq!(
        (world.placement(), world.shares()),
        (vec!["m2".to_owned()], vec![8])
    );
}

#[test]
fn a_cluster_in_which_the_application_failed_is_avoided_for_longer_each_time() {
    let mut spec = divided(&["m0", "m1"], &json!({}));
    spec["failover"] = json!({"application": {"decisionConditions": {"tolerationSeconds": 30}}});
    let mut world = World::new(4, 4, &spec);
    world.members[1].broken_until = FOREVER;
    for (minutes, evictions) in [(29, 1), (3, 2), (57, 2), (4, 3)] {
        world.run(minutes * 60);
        assert_eq!(
            world
                .eviction_history()
                .iter()
                .filter(|event| *event == "Evicting m1")
                .count(),
            evictions
        );
    }
}

#[test]
fn a_workload_does_not_return_to_where_it_failed_only_to_satisfy_min_groups() {
    let mut spec = divided(&["m0", "m1", "m2"], &json!({}));
    spec["placement"]["spreadConstraints"] =
        json!([{"spreadByField": "cluster", "minGroups": 2, "maxGroups": 3}]);
    spec["failover"] = json!({"application": {"decisionConditions": {"tolerationSeconds": 30}}});
    let mut world = World::new(4, 4, &spec);
    world.members[2].dead_until = FOREVER;
    world.run(EVICTED);
    world.members[1].broken_until = FOREVER;
    world.run(20 * 60);
    let history = world.eviction_history();
    let evictions = history.iter().filter(|event| *event == "Evicting m1");
    assert_eq!(evictions.count(), 1, "{history:?}");
    assert_eq!(world.placement(), ["m0"]);
}

#[test]
fn no_timeout_gives_up_serving_replicas_for_none() {
    for clusters in [&["m0", "m1"][..], &["m1"]] {
        let mut world = World::new(4, 4, &divided(&["m0"], &json!({})));
        world.members[1].broken_until = FOREVER;
        world.claim.spec = serde_json::from_value(divided(clusters, &json!({}))).unwrap();
        world.dirty = true;
        world.run(TIMED_OUT);
        assert_eq!(evenkeel_render::work::replicas(&world.works["m0"]), Some(4));
        assert!(
            world
                .condition("Moving")
                .1
                .starts_with("The Deployment in m0")
        );
    }
}

#[test]
fn a_copy_that_serves_nothing_does_not_block_a_drain() {
    let mut world = World::new(2, 1, &json!({"placement": {}}));
    for member in &mut world.members {
        member.broken_until = FOREVER;
    }
    world.run(5);
    drain(&mut world, 1);
    world.run(TIMED_OUT);
    assert_eq!(world.eviction_history(), ["Evicting m1", "EvictedLate m1"]);
}

#[test]
fn a_placement_that_cannot_be_satisfied_scales_down() {
    let mut world = World::new(4, 6, &divided(&["m0", "m1"], &by_capacity()));
    world.claim.spec = serde_json::from_value(divided(&["absent"], &by_capacity())).unwrap();
    for replicas in [4, 0] {
        world.scale(replicas);
        world.run(5);
        assert_eq!(i64::from(world.shares().iter().sum::<i32>()), replicas);
    }
}

#[test]
fn what_a_dead_cluster_lacks_blocks_no_drain() {
    let mut world = World::new(4, 3, &divided(&["m0", "m1", "m2"], &json!({})));
    world.rules.enabled = false;
    world.members[2].broken_until = FOREVER;
    world.scale(9);
    world.run(60);
    world.members[2].dead_until = FOREVER;
    world.run(GRACE + 5);
    drain(&mut world, 0);
    world.run(60);
    assert_eq!(world.eviction_history(), ["Evicting m0", "Evicted m0"]);
}

#[test]
fn a_move_without_a_record_waits_for_a_receiver_that_dies() {
    let mut world = World::new(4, 6, &divided(&["m0", "m1", "m2"], &json!({})));
    world.rules.enabled = false;
    world.members[1].broken_until = FOREVER;
    drain(&mut world, 0);
    world.run(10);
    world.binding.as_mut().unwrap().memory.moves =
        evenkeel_planner::memory::moves::MoveMemory::default();
    for work in world.works.values_mut() {
        evenkeel_render::work::annotate(work, evenkeel_shared::moves::RAISE_ANNOTATION, None);
    }
    world.members[1].dead_until = FOREVER;
    world.run(GRACE + 60);
    assert_eq!(world.eviction_history(), ["Evicting m0"]);
}

#[test]
fn uncordon_after_the_timeout_cancels_a_move_with_never_only_if_it_is_unreplaced() {
    for (broken_until, expected) in [(FOREVER, &["m0"][..]), (0, &["m0", "m1"])] {
        let mut spec = divided(&["m0", "m1"], &json!({}));
        spec["placement"]["spreadConstraints"] =
            json!([{"spreadByField": "cluster", "minGroups": 1, "maxGroups": 1}]);
        spec["failover"] = json!({"cluster": {"purgeMode": "Never"}});
        let mut world = World::new(4, 2, &spec);
        assert_eq!(world.members_with_object(), ["m0"]);
        world.members[1].broken_until = broken_until;
        drain(&mut world, 0);
        world.run(TIMED_OUT);
        world.members[0].taints.clear();
        world.dirty = true;
        world.run(60);
        assert_eq!(world.members_with_object(), expected);
    }
}

#[test]
fn a_copy_that_stands_in_for_a_dead_cluster_stays() {
    let mut world = World::new(4, 4, &divided(&["m0"], &json!({})));
    world.rules.enabled = false;
    world.members[1].broken_until = FOREVER;
    for clusters in [["m0", "m1"], ["m1", "m2"]] {
        world.claim.spec = serde_json::from_value(divided(&clusters, &json!({}))).unwrap();
        world.dirty = true;
        world.run(10);
        world.members[1].dead_until = FOREVER;
        world.run(GRACE + 5);
    }
    world.run(TIMED_OUT);
    assert_eq!(world.shares(), [2, 2]);
    assert_eq!(world.tasks(), ["m0"]);
    assert!(world.condition("Moving").1.contains("m1 to be available"));

    (world.members[1].dead_until, world.members[1].broken_until) = (0, 0);
    world.run(120);
    assert_eq!(world.members_with_object(), ["m1", "m2"]);
}

#[test]
fn replicas_that_are_not_known_to_serve_stand_in_for_none() {
    let mut world = World::new(4, 8, &divided(&["m2"], &json!({})));
    world.members[1].partitioned_until = world.now + GRACE + 5;
    world.run(GRACE + 6);
    let weights = [("m0", 6), ("m1", 1), ("m2", 1)]
        .map(|(name, weight)| json!({"targetCluster": {"clusterNames": [name]}, "weight": weight}));
    for spec in [
        divided(&["m1", "m2"], &json!({})),
        divided(&["m0", "m1", "m2"], &json!({"staticWeightList": weights})),
    ] {
        world.claim.spec = serde_json::from_value(spec).unwrap();
        world.dirty = true;
        world.run(2);
        let kept = evenkeel_render::work::replicas(&world.works["m2"]);
        assert_eq!(kept, Some(8), "{:?}", world.shares());
    }
    world.converge();
}

#[test]
fn cancelling_an_eviction_keeps_a_replacement_that_alone_serves() {
    let mut spec = divided(&[], &json!({}));
    spec["placement"]["clusterAffinity"] = Value::Null;
    spec["placement"]["clusterAffinities"] = json!([{"affinityName": "first", "clusterNames": ["m0"]},
        {"affinityName": "second", "clusterNames": ["m1", "m2"]}]);
    let mut world = World::new(4, 4, &spec);
    for member in [0, 2] {
        world.members[member].broken_until = world.now + 300;
    }
    drain(&mut world, 0);
    world.run(120);
    world.members[0].taints.clear();
    world.dirty = true;
    world.run(30);
    assert_eq!(world.placement(), ["m0"]);
    assert_eq!(world.members_with_object(), ["m0", "m1"]);
    world.converge();
}

#[test]
fn one_replacement_does_not_stand_in_for_two_duplicated_copies() {
    let two = json!([{"spreadByField": "cluster", "minGroups": 2, "maxGroups": 2}]);
    let mut world = World::new(4, 3, &json!({"placement": {"spreadConstraints": two}}));
    world.members[3].broken_until = FOREVER;
    drain(&mut world, 0);
    drain(&mut world, 1);
    world.run(TIMED_OUT);
    assert_eq!(world.placement(), ["m2", "m3"]);
    assert!(world.serving() >= 2);
    world.members[3].broken_until = 0;
    world.run(60);
    assert_eq!(world.members_with_object(), ["m2", "m3"]);
}

#[test]
fn no_timeout_purges_an_unreachable_copy_whose_replacement_cannot_be_sent() {
    let one = json!([{"spreadByField": "cluster", "minGroups": 1, "maxGroups": 1}]);
    let spec = json!({
        "placement": {"spreadConstraints": one},
        "failover": {"cluster": {"purgeMode": "Directly"}},
        "suspension": {"dispatchingOnClusters": {"clusterNames": ["m1", "m2", "m3"]}},
    });
    let mut world = World::new(4, 1, &spec);
    world.members[0].partitioned_until = world.now + EVICTED + TIMED_OUT;
    world.run(EVICTED + TIMED_OUT - 1);
    assert!(world.works["m0"].metadata.deletion_timestamp.is_none());
    world.run(120);
    assert_eq!(world.placement(), ["m0"]);
}

#[test]
fn aborting_the_first_of_two_drains_keeps_two_copies_serving() {
    let policy = json!({"placement": {"spreadConstraints": [{"spreadByField": "cluster", "minGroups": 2, "maxGroups": 2}]}});
    for has_second_ended in [false, true] {
        let mut world = World::new(4, 2, &policy);
        let placed = world.placement();
        let (own, others): (Vec<_>, Vec<_>) = (0..4).partition(|at| placed.contains(&name(*at)));
        for at in &others {
            world.members[*at].broken_until = FOREVER;
        }
        drain(&mut world, own[0]);
        world.run(30);
        for at in others.into_iter().filter(|_| has_second_ended) {
            if !world.placement().contains(&name(at)) {
                world.members[at].broken_until = 0;
            }
        }
        drain(&mut world, own[1]);
        world.run(60);
        assert_eq!(world.tasks().len(), if has_second_ended { 1 } else { 2 });
        world.members[own[0]].taints.clear();
        world.dirty = true;
        for _ in 0..60 {
            world.run(1);
            assert_eq!(world.serving(), 2, "{has_second_ended}");
        }
    }
}

#[test]
fn a_restart_does_not_move_a_victim_of_preemption_to_where_it_does_not_fit() {
    for is_drained in [true, false] {
        let mut spec = divided(&["m0", "m1"], &json!({}));
        spec["failover"] =
            json!({"application": {"decisionConditions": {"tolerationSeconds": 30}}});
        // Each member can run 1,000 pods.
        let mut world = World::new(4, 1200, &spec);
        if is_drained {
            drain(&mut world, 1);
        } else {
            world.members[1].broken_until = FOREVER;
            world.run(10);
        }
        let preempted = &mut world.binding.as_mut().unwrap().memory.moves.preempted;
        preempted.insert("m2".into(), "preempted by Deployment urgent".into());
        for _ in 0..2 {
            world.run(120);
            assert_eq!(world.shares(), [600, 600], "{is_drained}");
            world.down_until = world.now + 5;
        }
    }
}
