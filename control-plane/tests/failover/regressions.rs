//! Regression tests for failover, several of them for problems that users reported in Karmada's issue tracker.

use serde_json::json;

use crate::failover::world::{GRACE, RULES, START, World};

fn one_cluster() -> serde_json::Value {
    json!({"placement": {"spreadConstraints": [{"spreadByField": "cluster", "minGroups": 1, "maxGroups": 1}]}})
}

fn two_clusters() -> serde_json::Value {
    json!({"placement": {"spreadConstraints": [{"spreadByField": "cluster", "minGroups": 2, "maxGroups": 2}]}})
}

const FOREVER: u64 = u64::MAX;

#[test]
fn only_the_dead_cluster_is_replaced() {
    let mut world = World::new(4, 2, &two_clusters());
    let before = world.placement();
    assert_eq!(before, ["m0", "m1"]);
    world.members[0].dead_until = FOREVER;
    world.run(GRACE + 50);
    assert_eq!(world.placement(), before, "it is tolerated for a while");
    world.run(60);
    assert_eq!(world.placement(), ["m1", "m2"]);
    world.run(60);
    assert_eq!(world.eviction_history(), ["Evicting m0", "Evicted m0"]);
    assert_eq!(world.serving(), 2);
    // When the cluster recovers, its old member object is deleted and nothing else moves.
    world.members[0].dead_until = world.now + 1;
    world.run(100);
    assert_eq!(world.members_with_object(), ["m1", "m2"]);
}

/// Karmada issues 5803 and 5782: a short outage must not leave eviction tasks behind after the recovery.
#[test]
fn a_timely_recovery_cancels_the_eviction() {
    let mut world = World::new(4, 2, &two_clusters());
    // The replacement never becomes healthy.
    world.members[2].broken_until = FOREVER;
    world.members[3].broken_until = FOREVER;
    world.members[0].partitioned_until = world.now + GRACE + 80;
    world.run(GRACE + 75);
    assert_eq!(world.tasks(), ["m0"]);
    world.run(60);
    assert_eq!(
        world.eviction_history(),
        ["Evicting m0", "EvictionCalledOff m0"]
    );
    assert_eq!(world.placement(), ["m0", "m1"]);
    assert_eq!(world.members_with_object(), ["m0", "m1"]);
}

/// Karmada issues 5150 and 7455: a workload must not be deleted if no other cluster can take it.
#[test]
fn an_eviction_without_a_replacement_is_held() {
    let only = json!({"placement": {"clusterAffinity": {"clusterNames": ["m0"]}}});
    let mut world = World::new(4, 2, &only);
    world.members[0].partitioned_until = world.now + 2000;
    world.run(1900);
    assert_eq!(
        (world.placement(), world.members_with_object()),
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
    assert_eq!(world.eviction_history(), Vec::<String>::new());
}

/// Karmada issue 7431: an application that alternates between Unhealthy and Unknown must still be evicted.
#[test]
fn unknown_health_pauses_the_timer() {
    let mut spec = one_cluster();
    spec["failover"] = json!({"application": {"decisionConditions": {"tolerationSeconds": 200}}});
    spec["placement"]["clusterTolerations"] = json!([{"operator": "Exists"}]);
    let mut world = World::new(4, 1, &spec);
    assert_eq!(world.placement(), ["m0"]);
    world.members[0].broken_until = FOREVER;
    world.run(100);
    // During the partition the health is Unknown for longer than the toleration.
    world.members[0].partitioned_until = world.now + 300;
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
fn the_timer_survives_brief_recoveries_and_restarts() {
    let mut spec = one_cluster();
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
    assert_eq!(world.eviction_history(), ["Evicting m0", "Evicted m0"]);
    assert_eq!(world.members_with_object(), ["m1"]);
    // An application that stays healthy for a while has recovered.
    world.members[1].broken_until = world.now + 150;
    world.run(200);
    world.members[1].broken_until = world.now + 150;
    world.run(200);
    assert_eq!(world.placement(), ["m1"]);
}

/// Karmada issue 3736: the old member object must stay until its replacement is healthy.
#[test]
fn the_old_object_stays_until_the_replacement_is_healthy() {
    let mut world = World::new(4, 1, &one_cluster());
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
    assert_eq!(world.members_with_object(), ["m0", "m1"]);
    world.run(30);
    assert_eq!(world.members_with_object(), ["m1"]);
    assert_eq!(world.eviction_history(), ["Evicting m0", "Evicted m0"]);
}

/// A policy edit must not delete the old member object before its replacement is healthy.
#[test]
fn a_policy_edit_moves_the_workload_gracefully() {
    let only = |name: &str| json!({"placement": {"clusterAffinity": {"clusterNames": [name]}}});
    let set_cluster = |world: &mut World, name: &str| {
        world.claim.spec = serde_json::from_value(only(name)).unwrap();
        world.dirty = true;
    };
    let mut world = World::new(4, 2, &only("m0"));
    world.members[1].broken_until = world.now + 300;
    set_cluster(&mut world, "m1");
    world.run(290);
    assert_eq!(world.placement(), ["m1"]);
    assert_eq!(world.members_with_object(), ["m0", "m1"]);
    world.run(30);
    assert_eq!(world.members_with_object(), ["m1"]);
    // Reverting the edit cancels the move.
    world.members[2].broken_until = FOREVER;
    set_cluster(&mut world, "m2");
    world.run(50);
    assert_eq!(world.members_with_object(), ["m1", "m2"]);
    set_cluster(&mut world, "m1");
    world.run(2);
    assert_eq!(world.placement(), ["m1"]);
    world.run(30);
    assert_eq!(world.members_with_object(), ["m1"]);
    assert_eq!(world.tasks(), Vec::<String>::new());
}

/// The old member object must not be deleted before the Work that takes over its replicas has been updated.
#[test]
fn a_remaining_cluster_scales_up_before_the_eviction_ends() {
    let among = |names: &[&str]| {
        json!({"placement": {"clusterAffinity": {"clusterNames": names},
            "replicaScheduling": {"replicaSchedulingType": "Divided", "replicaDivisionPreference": "Weighted"}}})
    };
    let mut world = World::new(4, 10, &among(&["m0", "m1"]));
    assert_eq!(world.members_with_object(), ["m0", "m1"]);
    world.claim.spec = serde_json::from_value(among(&["m1"])).unwrap();
    world.dirty = true;
    world.run(crate::failover::world::START - 1);
    assert_eq!(world.placement(), ["m1"]);
    assert_eq!(world.members_with_object(), ["m0", "m1"]);
    world.run(5);
    assert_eq!(world.members_with_object(), ["m1"]);
}

/// `purgeMode: Directly` also applies to moves that a policy edit causes.
#[test]
fn direct_purge_applies_to_policy_edits() {
    let only = |name: &str| {
        json!({"placement": {"clusterAffinity": {"clusterNames": [name]}},
            "failover": {"cluster": {"purgeMode": "Directly"}}})
    };
    let mut world = World::new(4, 1, &only("m0"));
    world.members[0].partitioned_until = world.now + 30;
    world.claim.spec = serde_json::from_value(only("m1")).unwrap();
    world.dirty = true;
    world.run(25);
    assert_eq!(world.placement(), ["m1"]);
    assert_eq!(world.members_with_object(), ["m0"], "never two at a time");
    world.run(30);
    assert_eq!(world.members_with_object(), ["m1"]);
}

/// A control plane that loses its own network must not evict the whole fleet.
#[test]
fn an_unhealthy_fleet_pauses_evictions() {
    let mut world = World::new(6, 2, &two_clusters());
    for member in &mut world.members[..4] {
        member.partitioned_until = 3000;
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
    assert_eq!(world.eviction_history(), Vec::<String>::new());
    assert!(!world.scheduled().1.contains("Eviction"));
}

/// A ClusterTaintPolicy that taints unreachable clusters must not bypass the unhealthy-fleet threshold.
#[test]
fn taint_policies_do_not_bypass_the_unhealthy_fleet_threshold() {
    let mut world = World::new(6, 2, &two_clusters());
    for member in &mut world.members[..4] {
        member.partitioned_until = 3000;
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
    assert_eq!(world.eviction_history(), Vec::<String>::new());
    assert!(world.scheduled().1.contains("too many clusters"));

    // The taints outlast the partition by a few seconds.
    while world.now < 3015 {
        world.run(1);
    }
    for member in &mut world.members {
        member
            .taints
            .retain(|taint| taint.key != "example.io/silent");
    }
    world.dirty = true;
    world.run(1000);
    assert_eq!(world.eviction_history(), Vec::<String>::new());
}

/// A replacement must not go to a cluster whose toleration has expired, because it would be evicted at once.
#[test]
fn a_cluster_with_an_expired_toleration_is_not_a_replacement() {
    let mut spec = one_cluster();
    spec["placement"]["clusterTolerations"] =
        json!([{"operator": "Exists", "tolerationSeconds": 60}]);
    let mut world = World::new(5, 1, &spec);
    world.members[1].dead_until = FOREVER;
    world.run(GRACE + 100);
    assert_eq!(world.eviction_history(), Vec::<String>::new());
    world.members[0].dead_until = FOREVER;
    world.run(GRACE + 200);
    assert_eq!(world.eviction_history(), ["Evicting m0", "Evicted m0"]);
    assert_eq!(world.placement(), ["m2"]);
}

/// A workload that runs in all clusters is not evicted. Nothing would be gained, and the recovered cluster would recreate it.
#[test]
fn a_workload_in_all_clusters_is_not_evicted() {
    let mut world = World::new(4, 1, &json!({"placement": {}}));
    world.members[0].partitioned_until = world.now + 900;
    world.run(1000);
    assert_eq!(world.eviction_history(), Vec::<String>::new());
    assert_eq!(world.members_with_object().len(), 4);
}

#[test]
fn a_partition_that_heals_after_the_move_leaves_one_copy() {
    let mut world = World::new(4, 1, &one_cluster());
    world.members[0].partitioned_until = world.now + 800;
    world.run(700);
    assert_eq!(world.eviction_history(), ["Evicting m0", "Evicted m0"]);
    assert_eq!(
        world.members_with_object(),
        ["m0", "m1"],
        "m0 is unreachable"
    );
    world.run(110);
    assert_eq!(world.members_with_object(), ["m1"]);
    assert_eq!(world.placement(), ["m1"]);
}

#[test]
fn evictions_wait_for_heartbeats_after_a_restart() {
    let mut world = World::new(4, 1, &one_cluster());
    world.members[0].partitioned_until = world.now + 2_000;
    world.run(GRACE + 30);
    // The control plane is down for longer than the toleration, and the partition heals just after it returns.
    world.down_until = world.now + 1000;
    world.members[0].partitioned_until = world.now + 1010;
    world.run(1200);
    assert_eq!(world.eviction_history(), Vec::<String>::new());
    assert_eq!(world.placement(), ["m0"]);
}

#[test]
fn direct_purge_deletes_the_old_object_first() {
    let mut spec = one_cluster();
    spec["failover"] = json!({"cluster": {"purgeMode": "Directly"}});
    let mut world = World::new(4, 1, &spec);
    world.members[0].partitioned_until = world.now + 300;
    world.run(250);
    assert_eq!(world.placement(), ["m1"]);
    assert_eq!(world.members_with_object(), ["m0"], "never two at a time");
    world.run(100);
    assert_eq!(world.members_with_object(), ["m1"]);
    assert_eq!(world.eviction_history(), ["Evicting m0", "Purged m0"]);
}

#[test]
fn purge_mode_never_waits_for_a_user() {
    let mut spec = one_cluster();
    spec["failover"] = json!({"application": {"decisionConditions": {"tolerationSeconds": 30}, "purgeMode": "Never"}});
    let mut world = World::new(4, 1, &spec);
    world.members[0].broken_until = FOREVER;
    world.run(2000);
    assert_eq!(world.placement(), ["m1"]);
    assert_eq!(world.members_with_object(), ["m0", "m1"]);
    let binding = world.binding.as_mut().unwrap();
    binding.spec.graceful_eviction_tasks[0].suppress_deletion = Some(false);
    world.dirty = true;
    world.run(5);
    assert_eq!(world.members_with_object(), ["m1"]);
    assert_eq!(world.eviction_history(), ["Evicting m0", "Evicted m0"]);
}

#[test]
fn the_replacement_gets_the_preserved_state() {
    let mut spec = one_cluster();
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
fn preserved_state_survives_a_direct_purge() {
    let mut spec = one_cluster();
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
    assert_eq!(world.members_with_object(), ["m1"]);
    assert_eq!(label(&world), json!("3"));
    world.run(2 * START);
    assert_eq!(world.eviction_history(), ["Evicting m0", "Purged m0"]);

    // A replacement that fails before it has served hands that state on.
    let mut failing = spec.clone();
    failing["failover"]["cluster"]["statePreservation"]["rules"][0]["jsonPath"] =
        "{.availableReplicas}".into();
    let mut world = World::new(4, 3, &failing);
    world.members[1].broken_until = FOREVER;
    for index in 0..2 {
        let taint = json!({"key": "maintenance", "effect": "NoExecute"});
        (world.members[index].taints).push(serde_json::from_value(taint).unwrap());
        world.dirty = true;
        world.run(5);
    }
    let labels = &world.works["m2"].spec.workload.manifests[0]["metadata"]["labels"];
    assert_eq!(labels["resume/replicas"], "3");

    // The state also goes to the replacement that an edit of the policy chooses.
    let mut world = World::new(4, 3, &spec);
    let placement = &mut world.claim.spec.placement;
    placement.cluster_affinity = serde_json::from_value(json!({"clusterNames": ["m1"]})).unwrap();
    world.dirty = true;
    world.run(5);
    assert_eq!(label(&world), json!("3"));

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
    assert_eq!(world.eviction_history(), ["Evicting m0", "Purged m0"]);
}
