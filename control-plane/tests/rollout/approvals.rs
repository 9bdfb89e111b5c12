//! The paths that could lead round an approval, or ask for one without need.

use serde_json::{Value, json};

use super::{
    cases::{duplicated, end, override_image, reach},
    world::{WEB, World},
};

fn policy(clusters: &[&str]) -> Value {
    json!({"propagateDeps": true, "failover": {"cluster": {"purgeMode": "Directly"}},
        "placement": {"clusterAffinity": {"clusterNames": clusters}}})
}

fn place_in(world: &mut World, clusters: &[&str]) {
    world.template(WEB).claim.as_mut().unwrap().spec =
        serde_json::from_value(policy(clusters)).unwrap();
    world.run(100);
}

/// Returns a fleet in which `v2` has passed the canary, and has never been approved for production.
fn unapproved() -> World {
    let strategy = json!({"stages": [{"name": "canary", "labelSelector": {"matchLabels": {"ring": "canary"}}},
        {"name": "production", "labelSelector": {}, "requireApproval": true}]});
    let mut world = World::new(&["canary", "production"], strategy, &policy(&["m0"]));
    world.set_image("v2");
    world.run(100);
    assert_eq!(
        (world.versions(WEB).as_str(), world.phase()),
        ("v2 -", "Succeeded")
    );
    world
}

#[test]
fn directly_keeps_the_old_copy_until_the_replacement_is_approved() {
    let mut world = unapproved();
    place_in(&mut world, &["m1"]);
    assert_eq!(world.versions(WEB), "v2 -");
    world.approve(WEB, "production");
    world.run(100);
    assert_eq!(world.versions(WEB), "- v2");
}

#[test]
fn deleting_the_strategy_approves_nothing() {
    let mut world = unapproved();
    world.strategy = None;
    place_in(&mut world, &["m0", "m1"]);
    assert_eq!(world.versions(WEB), "v2 -");
}

#[test]
fn renaming_a_stage_approves_nothing() {
    let mut world = unapproved();
    world.strategy.as_mut().unwrap()["stages"][1]["name"] = "prod".into();
    place_in(&mut world, &["m0", "m1"]);
    assert_eq!(world.versions(WEB), "v2 -");
    world.approve(WEB, "prod");
    reach(&mut world, "v2 v2");
}

#[test]
fn a_gate_that_is_added_to_an_open_stage_holds_its_other_clusters() {
    let mut world = duplicated(json!({}), json!({}));
    world.set_image("v2");
    reach(&mut world, "v2 v2 v1 v1");
    world.strategy.as_mut().unwrap()["stages"][1]["requireApproval"] = true.into();
    world.run(500);
    assert_eq!(world.versions(WEB), "v2 v2 v1 v1");
    world.approve(WEB, "production");
    reach(&mut world, "v2 v2 v2 v2");
}

#[test]
fn only_a_cluster_that_a_revision_left_unchanged_returns_without_an_approval() {
    let mut world = duplicated(json!({"requireApproval": true}), json!({}));
    place_in(&mut world, &["m0", "m1"]);
    override_image(&mut world, "m0", "v2");
    end(&mut world, "Succeeded");
    place_in(&mut world, &["m0"]);
    assert_eq!(world.versions(WEB), "v2 - - -");
    place_in(&mut world, &["m0", "m1", "m2"]);
    assert_eq!(world.versions(WEB), "v2 v1 - -");
}

#[test]
fn a_gate_that_is_added_to_a_passed_stage_holds_the_clusters_that_come_later() {
    let stage =
        |ring: &str| json!({"name": ring, "labelSelector": {"matchLabels": {"ring": ring}}});
    let mut strategy = json!({"stages": [stage("staging"), stage("production")]});
    strategy["stages"][1]["requireApproval"] = true.into();
    let rings = ["staging", "staging", "staging", "production"];
    let mut world = World::new(&rings, strategy, &policy(&["m0", "m1", "m3"]));
    world.member("m1").dead_until = world.now + 300;
    world.run(100);
    world.set_image("v2");
    world.run(100);
    assert_eq!(world.versions(WEB), "v2 v1 - v1");

    world.strategy.as_mut().unwrap()["stages"][0]["requireApproval"] = true.into();
    place_in(&mut world, &["m0", "m1", "m2", "m3"]);
    world.run(500);
    assert_eq!(world.versions(WEB), "v2 v1 v1 v1");
    world.approve(WEB, "staging");
    reach(&mut world, "v2 v2 v2 v1");
}
