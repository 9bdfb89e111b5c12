//! Regression tests for failover, several of them for problems that users reported in Karmada's issue tracker.

use serde_json::json;

use crate::failover::world::{GRACE, RULES, START, World};

fn one_of_many() -> serde_json::Value {
    json!({"placement": {"spreadConstraints": [{"spreadByField": "cluster", "minGroups": 1, "maxGroups": 1}]}})
}

fn two_of_many() -> serde_json::Value {
    json!({"placement": {"spreadConstraints": [{"spreadByField": "cluster", "minGroups": 2, "maxGroups": 2}]}})
}

const FOREVER: u64 = u64::MAX;

#[test]
fn a_dead_cluster_is_left_and_the_others_keep_what_they_have() {
    let mut world = World::new(4, 2, &two_of_many());
    let before = world.placement();
    assert_eq!(before, ["m0", "m1"]);
    world.members[0].dead_until = FOREVER;
    world.run(GRACE + 50);
    assert_eq!(world.placement(), before, "it is tolerated for a while");
    world.run(60);
    assert_eq!(world.placement(), ["m1", "m2"]);
    world.run(60);
    assert_eq!(world.story(), ["Evicting m0", "Evicted m0"]);
    assert_eq!(world.serving(), 2);
    // When the cluster recovers, its old member object is deleted and nothing else moves.
    world.members[0].dead_until = world.now + 1;
    world.run(100);
    assert_eq!(world.copies(), ["m1", "m2"]);
}

/// Karmada issues 5803 and 5782: a short outage must not leave eviction tasks behind after the recovery.
#[test]
fn a_cluster_that_recovers_in_time_keeps_its_copy() {
    let mut world = World::new(4, 2, &two_of_many());
    // The replacement never becomes healthy.
    world.members[2].broken_until = FOREVER;
    world.members[3].broken_until = FOREVER;
    world.members[0].cut_until = world.now + GRACE + 80;
    world.run(GRACE + 75);
    assert_eq!(world.tasks(), ["m0"]);
    world.run(60);
    assert_eq!(world.story(), ["Evicting m0", "EvictionCalledOff m0"]);
    assert_eq!(world.placement(), ["m0", "m1"]);
    assert_eq!(world.copies(), ["m0", "m1"]);
}

/// Karmada issues 5150 and 7455: a workload must not be deleted if no other cluster can take it.
#[test]
fn where_nothing_fits_everything_stays() {
    let only = json!({"placement": {"clusterAffinity": {"clusterNames": ["m0"]}}});
    let mut world = World::new(4, 2, &only);
    world.members[0].cut_until = world.now + 2000;
    world.run(1900);
    assert_eq!(
        (world.placement(), world.copies()),
        (vec!["m0".into()], vec!["m0".into()])
    );
    let (scheduled, message) = world.scheduled();
    assert_eq!(scheduled, "False");
    assert!(
        message.contains("Eviction from m0") && message.contains("unreachable:NoExecute"),
        "{message}"
    );
    world.run(300);
    assert_eq!(world.scheduled().0, "True");
    assert_eq!(world.story(), Vec::<String>::new());
}

/// Karmada issue 7431: an application that alternates between Unhealthy and Unknown must still be evicted.
#[test]
fn what_is_not_known_stops_the_time_and_does_not_reset_it() {
    let mut spec = one_of_many();
    spec["failover"] = json!({"application": {"decisionConditions": {"tolerationSeconds": 200}}});
    spec["placement"]["clusterTolerations"] = json!([{"operator": "Exists"}]);
    let mut world = World::new(4, 1, &spec);
    assert_eq!(world.placement(), ["m0"]);
    world.members[0].broken_until = FOREVER;
    world.run(100);
    // During the partition the health is Unknown for longer than the toleration.
    world.members[0].cut_until = world.now + 300;
    world.run(310);
    assert_eq!(
        world.placement(),
        ["m0"],
        "time with Unknown health does not count"
    );
    world.run(40);
    assert_eq!(world.placement(), ["m0"]);
    world.run(60);
    assert_eq!(
        world.placement(),
        ["m1"],
        "the earlier unhealthy time still counts"
    );
}

#[test]
fn an_application_that_comes_up_for_a_moment_has_not_recovered_and_a_restart_forgets_nothing() {
    let mut spec = one_of_many();
    spec["failover"] = json!({"application": {"decisionConditions": {"tolerationSeconds": 200}}});
    let mut world = World::new(4, 1, &spec);
    for round in 0..4 {
        world.members[0].broken_until = world.now + 60;
        world.run(60);
        if round == 1 {
            world.down_until = world.now + 5;
        }
        world.run(10);
    }
    world.run(60);
    assert_eq!(world.story(), ["Evicting m0", "Evicted m0"]);
    assert_eq!(world.copies(), ["m1"]);
    // An application that stays healthy for a while has recovered.
    world.members[1].broken_until = world.now + 150;
    world.run(200);
    world.members[1].broken_until = world.now + 150;
    world.run(200);
    assert_eq!(world.placement(), ["m1"]);
}

/// Karmada issue 3736: the old member object must stay until its replacement is healthy.
#[test]
fn the_old_copy_stays_until_the_new_one_is_healthy() {
    let mut world = World::new(4, 1, &one_of_many());
    world.members[1].broken_until = world.now + 400;
    // An operator drains the cluster, which is otherwise healthy.
    world.members[0]
        .taints
        .push(k8s_openapi::api::core::v1::Taint {
            key: "maintenance".into(),
            effect: "NoExecute".into(),
            value: None,
            time_added: None,
        });
    world.dirty = true;
    world.run(395);
    if world.placement() != ["m1"] {
        world.panic(&world.scheduled().1);
    }
    assert_eq!(world.copies(), ["m0", "m1"]);
    world.run(30);
    assert_eq!(world.copies(), ["m1"]);
    assert_eq!(world.story(), ["Evicting m0", "Evicted m0"]);
}

/// A policy edit must not delete the old member object before its replacement is healthy.
#[test]
fn a_policy_that_names_another_cluster_brings_the_new_copy_first() {
    let only = |name: &str| json!({"placement": {"clusterAffinity": {"clusterNames": [name]}}});
    let ask = |world: &mut World, name: &str| {
        world.claim.spec = serde_json::from_value(only(name)).unwrap();
        world.dirty = true;
    };
    let mut world = World::new(4, 2, &only("m0"));
    world.members[1].broken_until = world.now + 300;
    ask(&mut world, "m1");
    world.run(290);
    assert_eq!(world.placement(), ["m1"]);
    assert_eq!(world.copies(), ["m0", "m1"]);
    world.run(30);
    assert_eq!(world.copies(), ["m1"]);
    // Reverting the edit cancels the move.
    world.members[2].broken_until = FOREVER;
    ask(&mut world, "m2");
    world.run(50);
    assert_eq!(world.copies(), ["m1", "m2"]);
    ask(&mut world, "m1");
    world.run(2);
    assert_eq!(world.placement(), ["m1"]);
    world.run(30);
    assert_eq!(world.copies(), ["m1"]);
    assert_eq!(world.tasks(), Vec::<String>::new());
}

/// The old member object must not be deleted before the Work that takes over its replicas has been updated.
#[test]
fn replicas_that_move_to_a_standing_copy_run_there_first() {
    let among = |names: &[&str]| {
        json!({"placement": {"clusterAffinity": {"clusterNames": names},
            "replicaScheduling": {"replicaSchedulingType": "Divided", "replicaDivisionPreference": "Weighted"}}})
    };
    let mut world = World::new(4, 10, &among(&["m0", "m1"]));
    assert_eq!(world.copies(), ["m0", "m1"]);
    world.claim.spec = serde_json::from_value(among(&["m1"])).unwrap();
    world.dirty = true;
    world.run(crate::failover::world::START - 1);
    assert_eq!(world.placement(), ["m1"]);
    assert_eq!(world.copies(), ["m0", "m1"]);
    world.run(5);
    assert_eq!(world.copies(), ["m1"]);
}

/// `purgeMode: Directly` also applies to moves that a policy edit causes.
#[test]
fn a_policy_that_purges_directly_has_the_old_copy_go_first_when_it_is_edited() {
    let only = |name: &str| {
        json!({"placement": {"clusterAffinity": {"clusterNames": [name]}},
            "failover": {"cluster": {"purgeMode": "Directly"}}})
    };
    let mut world = World::new(4, 1, &only("m0"));
    world.members[0].cut_until = world.now + 30;
    world.claim.spec = serde_json::from_value(only("m1")).unwrap();
    world.dirty = true;
    world.run(25);
    assert_eq!(world.placement(), ["m1"]);
    assert_eq!(world.copies(), ["m0"], "never two at a time");
    world.run(30);
    assert_eq!(world.copies(), ["m1"]);
}

/// A control plane that loses its own network must not evict the whole fleet.
#[test]
fn when_too_many_are_silent_at_once_nothing_moves() {
    let mut world = World::new(6, 2, &two_of_many());
    for member in &mut world.members[..4] {
        member.cut_until = 3000;
    }
    world.run(1500);
    assert_eq!(world.placement(), ["m0", "m1"]);
    assert!(
        world
            .scheduled()
            .1
            .contains("too many clusters are not Ready at once")
    );
    world.run(2000);
    assert_eq!(world.story(), Vec::<String>::new());
    assert!(!world.scheduled().1.contains("Eviction"));
}

/// A ClusterTaintPolicy that taints unreachable clusters must not bypass the unhealthy-fleet threshold.
#[test]
fn a_policy_of_taints_does_not_release_the_brake() {
    let mut world = World::new(6, 2, &two_of_many());
    for member in &mut world.members[..4] {
        member.cut_until = 3000;
    }
    world.run(GRACE + 5);
    for member in &mut world.members[..4] {
        member.taints.push(k8s_openapi::api::core::v1::Taint {
            key: "example.io/silent".into(),
            effect: "NoExecute".into(),
            value: None,
            time_added: None,
        });
    }
    world.dirty = true;
    world.run(1000);
    assert_eq!(world.placement(), ["m0", "m1"]);
    assert_eq!(world.story(), Vec::<String>::new());
    assert!(world.scheduled().1.contains("too many clusters"));
}

/// A replacement must not go to a cluster whose toleration has expired, because it would be evicted at once.
#[test]
fn nothing_moves_to_where_it_could_not_stay() {
    let mut spec = one_of_many();
    spec["placement"]["clusterTolerations"] =
        json!([{"operator": "Exists", "tolerationSeconds": 60}]);
    let mut world = World::new(5, 1, &spec);
    world.members[1].dead_until = FOREVER;
    world.run(GRACE + 100);
    assert_eq!(world.story(), Vec::<String>::new());
    world.members[0].dead_until = FOREVER;
    world.run(GRACE + 200);
    assert_eq!(world.story(), ["Evicting m0", "Evicted m0"]);
    assert_eq!(world.placement(), ["m2"]);
}

/// A workload that runs in all clusters is not evicted. Nothing would be gained, and the recovered cluster would recreate it.
#[test]
fn what_is_everywhere_stays_everywhere() {
    let mut world = World::new(4, 1, &json!({"placement": {}}));
    world.members[0].cut_until = world.now + 900;
    world.run(1000);
    assert_eq!(world.story(), Vec::<String>::new());
    assert_eq!(world.copies().len(), 4);
}

#[test]
fn a_partition_that_heals_after_the_move_leaves_one_copy() {
    let mut world = World::new(4, 1, &one_of_many());
    world.members[0].cut_until = world.now + 800;
    world.run(700);
    assert_eq!(world.story(), ["Evicting m0", "Evicted m0"]);
    assert_eq!(world.copies(), ["m0", "m1"], "m0 is unreachable");
    world.run(110);
    assert_eq!(world.copies(), ["m1"]);
    assert_eq!(world.placement(), ["m1"]);
}

#[test]
fn a_restart_lets_everybody_be_heard_before_anything_moves() {
    let mut world = World::new(4, 1, &one_of_many());
    world.members[0].cut_until = world.now + 2_000;
    world.run(GRACE + 30);
    // The control plane is down for longer than the toleration, and the partition heals just after it returns.
    world.down_until = world.now + 1000;
    world.members[0].cut_until = world.now + 1010;
    world.run(1200);
    assert_eq!(world.story(), Vec::<String>::new());
    assert_eq!(world.placement(), ["m0"]);
}

#[test]
fn purged_directly_the_old_copy_goes_first() {
    let mut spec = one_of_many();
    spec["failover"] = json!({"cluster": {"purgeMode": "Directly"}});
    let mut world = World::new(4, 1, &spec);
    world.members[0].cut_until = world.now + 300;
    world.run(250);
    assert_eq!(world.placement(), ["m1"]);
    assert_eq!(world.copies(), ["m0"], "never two at a time");
    world.run(100);
    assert_eq!(world.copies(), ["m1"]);
    assert_eq!(world.story(), ["Evicting m0", "Purged m0"]);
}

#[test]
fn a_copy_that_is_never_purged_stays_until_somebody_lets_it_go() {
    let mut spec = one_of_many();
    spec["failover"] = json!({"application": {"decisionConditions": {"tolerationSeconds": 30}, "purgeMode": "Never"}});
    let mut world = World::new(4, 1, &spec);
    world.members[0].broken_until = FOREVER;
    world.run(2000);
    assert_eq!(world.placement(), ["m1"]);
    assert_eq!(world.copies(), ["m0", "m1"]);
    let binding = world.binding.as_mut().unwrap();
    binding.spec.graceful_eviction_tasks[0].suppress_deletion = Some(false);
    world.dirty = true;
    world.run(5);
    assert_eq!(world.copies(), ["m1"]);
    assert_eq!(world.story(), ["Evicting m0", "Evicted m0"]);
}

#[test]
fn the_new_copy_is_told_of_the_old_ones_state() {
    let mut spec = one_of_many();
    let rules =
        json!({"rules": [{"aliasLabelName": "resume/replicas", "jsonPath": "{.replicas}"}]});
    spec["failover"] = json!({"cluster": {"purgeMode": "Gracefully", "statePreservation": rules}});
    let mut world = World::new(4, 3, &spec);
    world.members[1].broken_until = FOREVER;
    world.members[0].dead_until = FOREVER;
    world.run(200);
    let label = |cluster: &str| {
        let manifest = &world.works[cluster].spec.workload.manifests[0];
        manifest["metadata"]["labels"]["resume/replicas"].clone()
    };
    assert_eq!((label("m0"), label("m1")), (json!(null), json!("3")));
}

/// With `purgeMode: Directly`, the preserved state must outlive the old member object until the replacement starts.
#[test]
fn the_state_of_a_copy_that_goes_first_is_not_lost() {
    let mut spec = one_of_many();
    let rules =
        json!({"rules": [{"aliasLabelName": "resume/replicas", "jsonPath": "{.replicas}"}]});
    spec["failover"] = json!({"cluster": {"purgeMode": "Directly", "statePreservation": rules}});
    let label = |world: &World| {
        let manifest = &world.works["m1"].spec.workload.manifests[0];
        manifest["metadata"]["labels"]["resume/replicas"].clone()
    };
    let mut world = World::new(4, 3, &spec);
    let taints = &mut world.members[0].taints;
    taints.push(k8s_openapi::api::core::v1::Taint {
        key: "maintenance".into(),
        effect: "NoExecute".into(),
        value: None,
        time_added: None,
    });
    world.dirty = true;
    world.run(5);
    assert_eq!(world.copies(), ["m1"]);
    assert_eq!(label(&world), json!("3"));
    world.run(2 * START);
    assert_eq!(world.story(), ["Evicting m0", "Purged m0"]);

    // If the old cluster is dead, the replacement starts after the grace period and gets the state too.
    let mut world = World::new(4, 3, &spec);
    world.members[0].dead_until = FOREVER;
    let evicted = GRACE + RULES.toleration.unsigned_abs() + 10;
    world.run(evicted);
    assert_eq!(world.placement(), ["m1"]);
    assert!(world.works.keys().eq(["m0"]), "never two at a time");
    world.run(RULES.timeout.unsigned_abs());
    assert_eq!(label(&world), json!("3"));
    world.run(2 * START);
    assert_eq!(world.story(), ["Evicting m0", "Purged m0"]);
}
