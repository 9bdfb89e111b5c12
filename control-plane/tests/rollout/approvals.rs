//! Clusters that join a placement after a revision has succeeded without the approval of their stage.

use serde_json::{Value, json};

use super::world::{WEB, World};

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
