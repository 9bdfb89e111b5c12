//! Staged rollouts while clusters die and workloads fail over.

use serde_json::json;

use super::{
    cases::{DEADLINE, RINGS, assert_says, divided, duplicated, end, reach, strategy},
    world::{CONFIG, GRACE, START, WEB, World},
};

#[test]
fn failover_uses_the_stable_revision_and_its_requests() {
    let mut policy = divided();
    policy["placement"]["replicaScheduling"]["weightPreference"] =
        json!({"dynamicWeight": "AvailableReplicas"});
    policy["placement"]["spreadConstraints"] =
        json!([{"spreadByField": "cluster", "minGroups": 2, "maxGroups": 2}]);
    let mut world = World::new(
        &["production"; 3],
        strategy(json!({"requireApproval": true}), json!({})),
        &policy,
    );
    world.edit(
        WEB,
        "/spec/template/spec/containers/0",
        json!({"name": "app", "image": "v2", "resources": {"requests": {"cpu": "5000"}}}),
    );
    let dead = world.templates[WEB].works.keys().next().unwrap().clone();
    world.member(&dead).dead_until = u64::MAX;
    world.run_until("the replacement is healthy", |world| {
        world.templates[WEB].works[&dead]
            .metadata
            .deletion_timestamp
            .is_some()
    });
    assert_eq!(
        (
            world.versions(WEB).as_str(),
            world.versions(CONFIG).as_str()
        ),
        ("v1 v1 v1", "c1 c1 c1")
    );
}

#[test]
fn a_failover_that_only_the_stable_requests_block_names_the_way_out() {
    let mut policy = divided();
    policy["placement"]["replicaScheduling"]["weightPreference"] =
        json!({"dynamicWeight": "AvailableReplicas"});
    policy["placement"]["spreadConstraints"] =
        json!([{"spreadByField": "cluster", "minGroups": 1, "maxGroups": 1}]);
    let mut world = World::new(&["production"; 3], strategy(json!({}), json!({})), &policy);
    let request = |world: &mut World, image: &str, cpu: &str| {
        let container =
            json!({"name": "app", "image": image, "resources": {"requests": {"cpu": cpu}}});
        world.edit(WEB, "/spec/template/spec/containers/0", container);
    };
    let names_the_way_out = |world: &World| {
        let binding = serde_json::to_string(&world.templates[WEB].binding).unwrap();
        assert!(binding.contains(") is blocked"), "{binding}");
        binding.contains("Without the rollout strategy")
    };
    request(&mut world, "v2", "5000");
    end(&mut world, "Succeeded");
    let dead = world.templates[WEB].works.keys().next().unwrap().clone();
    world.member(&dead).dead_until = u64::MAX;
    world.run(600);
    assert!(!names_the_way_out(&world));
    request(&mut world, "v3", "1m");
    world.run(600);
    assert!(names_the_way_out(&world));
    world
        .template(WEB)
        .claim
        .as_mut()
        .unwrap()
        .spec
        .rollout_strategy_name
        .clear();
    world.run_until("another cluster has the template", |world| {
        world.versions(WEB).contains("v3")
    });
}

#[test]
fn a_cluster_that_is_not_ready_is_skipped_and_catches_up_in_turn() {
    let mut world = duplicated(json!({}), json!({}));
    for cluster in ["m1", "m2"] {
        world.member(cluster).dead_until = world.now + 500;
    }
    world.run(GRACE);
    world.set_image("v2");
    end(&mut world, "Succeeded");
    assert_eq!(world.versions(WEB), "v2 v1 v1 v2");
    assert_says(&world, "yet to catch up: m1 and m2");
    reach(&mut world, "v2 v2 v1 v2");
    assert!(reach(&mut world, "v2 v2 v2 v2") >= START);
    world.run(START + 2);
    assert_eq!(
        (
            world.status().message.as_str(),
            world.templates[WEB].snapshots.len()
        ),
        ("", 2)
    );
}

#[test]
fn a_stage_without_a_ready_cluster_does_not_pass_even_after_failover() {
    for policy in [json!({}), divided()] {
        let mut world = World::new(&RINGS, strategy(json!({}), json!({})), &policy);
        world.member("m0").dead_until = u64::MAX;
        world.run(GRACE);
        world.set_image("v2");
        world.run(1000);
        assert_eq!(world.versions(WEB), "v1 v1 v1 v1");
        assert_says(
            &world,
            "Waiting for a cluster of stage canary that is Ready",
        );
    }
}

#[test]
fn a_revision_that_takes_a_cluster_down_goes_no_further() {
    let mut world = duplicated(json!({}), json!({}));
    world.set_image("v2");
    reach(&mut world, "v2 v2 v1 v1");
    world.run(2);
    world.member("m1").dead_until = u64::MAX;
    world.run(1000);
    assert_eq!(world.versions(WEB), "v2 v2 v1 v1");
    assert_says(&world, "m1 (the cluster is not Ready)");
}

#[test]
fn application_failover_out_of_the_canary_is_a_failure() {
    let mut policy = divided();
    policy["failover"] = json!({"application": {"decisionConditions": {"tolerationSeconds": 30}}});
    let mut world = World::new(&RINGS, strategy(json!({}), json!({})), &policy);
    world.set_image("bad");
    assert!(end(&mut world, "RolledBack") < DEADLINE);
    world.run(1000);
    assert!(
        world
            .deliveries
            .iter()
            .all(|one| one.to != "bad" || one.cluster == "m0")
    );
}
