//! The paths that could lead round an approval or a window, and the moves that meet those gates.

use evenkeel_shared::moves::UNAPPROVED_ANNOTATION;
use serde_json::{Value, json};

use super::{
    cases::{assert_says, duplicated, end, override_image, override_in, reach, strategy},
    world::{CONFIG, GRACE, WEB, World, version},
};

fn policy(clusters: &[&str]) -> Value {
    json!({"propagateDeps": true, "rolloutStrategyName": "staged", "failover": {"cluster": {"purgeMode": "Directly"}},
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

/// Does what an approval of the stable revision does while a later one runs or has failed.
fn approve_stable(world: &mut World) {
    let rollout = world.template(WEB).rollout.as_mut().unwrap();
    (rollout.metadata.annotations.as_mut().unwrap()).remove(UNAPPROVED_ANNOTATION);
    world.touch();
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

/// Returns a fleet in which `m1` has a copy of `v2`, and has moved to a stage that has no approval of it.
fn with_m1_relabelled() -> World {
    let strategy = json!({"stages": [{"name": "canary", "labelSelector": {"matchLabels": {"ring": "canary"}}},
        {"name": "production", "labelSelector": {}, "requireApproval": true}]});
    let rings = ["canary", "canary", "production"];
    let mut world = World::new(&rings, strategy, &policy(&["m1"]));
    world.set_image("v2");
    world.run(100);
    place_in(&mut world, &["m2"]);
    world.member("m1").ring = "production".into();
    place_in(&mut world, &["m0", "m1"]);
    assert_eq!(world.status().cluster("m1").unwrap().revision, 0);
    world
}

/// Scales the template, and returns the image and the replicas that `m1` then has.
fn scale(world: &mut World, replicas: i32) -> Value {
    world.edit(WEB, "/spec/replicas", replicas);
    world.run(100);
    let manifest = &world.templates[WEB].works["m1"].spec.workload.manifests[0];
    json!([version(manifest), manifest["spec"]["replicas"]])
}

#[test]
fn a_copy_that_may_get_no_revision_is_scaled_but_not_from_zero() {
    let mut world = with_m1_relabelled();
    world.set_image("v3");
    world.template(WEB).claim.as_mut().unwrap().spec =
        serde_json::from_value(with_m1_suspended(["m0", "m1"])).unwrap();
    assert_eq!(scale(&mut world, 2), json!(["v2", 12]));
    place_in(&mut world, &["m0", "m1"]);
    for (written, delivered) in [(3, 3), (5, 5), (0, 0), (4, 0)] {
        assert_eq!(scale(&mut world, written), json!(["v2", delivered]));
    }
}

#[test]
fn a_copy_that_may_get_no_revision_only_shrinks_after_a_rollback() {
    let mut world = with_m1_relabelled();
    world.set_image("bad");
    end(&mut world, "RolledBack");
    assert_eq!(scale(&mut world, 20), json!(["v2", 12]));
    assert_eq!(scale(&mut world, 3), json!(["v2", 3]));
}

#[test]
fn an_override_of_the_replicas_is_no_way_round_an_approval() {
    let mut world = with_m1_relabelled();
    override_in(&mut world, "m1", "/spec/replicas", 1);
    assert_eq!(scale(&mut world, 12), json!(["v2", 12]));
    world.approve(WEB, "production");
    assert_eq!(scale(&mut world, 12), json!(["v2", 1]));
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

/// Returns a policy for two clusters. Rollouts skip `m1`.
fn with_m1_suspended(clusters: [&str; 2]) -> Value {
    json!({"propagateDeps": true, "rolloutStrategyName": "staged", "placement": {"clusterAffinity": {"clusterNames": clusters}},
        "suspension": {"dispatchingOnClusters": {"clusterNames": ["m1"]}}})
}

#[test]
fn a_copy_that_is_leaving_gets_no_revision_outside_the_window_of_its_stage() {
    // The window opens 1,000 s after the world has begun.
    let strategy = json!({"stages": [{"name": "canary", "labelSelector": {"matchLabels": {"ring": "canary"}}},
        {"name": "production", "labelSelector": {}, "windows": [{"startTime": "22:30", "endTime": "23:30"}]}]});
    let rings = ["canary", "canary", "production"];
    for (is_skipped_first, edits_image) in [(false, true), (false, false), (true, true)] {
        let mut world = World::new(&rings, strategy.clone(), &with_m1_suspended(["m0", "m2"]));
        world.member("m1").broken_until = u64::MAX;
        let leave = |world: &mut World| {
            world.template(WEB).claim.as_mut().unwrap().spec =
                serde_json::from_value(with_m1_suspended(["m0", "m1"])).unwrap();
            world.run(10);
        };
        if is_skipped_first {
            world.member("m2").dead_until = world.now + 60;
            world.run(GRACE + 5);
        } else {
            leave(&mut world);
        }
        world.set_config("c2");
        if edits_image {
            world.set_image("v2");
        }
        end(&mut world, "Succeeded");
        leave(&mut world);
        world.run(100);
        world.set_config("c3");
        end(&mut world, "Succeeded");
        world.run(100);
        assert_eq!(world.running_in("m2"), Some(["v1", "c1"]));
        assert_says(
            &world,
            "m2 (the workload is leaving, and waits for the window of stage production",
        );
        let image = if edits_image { "v2" } else { "v1" };
        world.run_until("m2 catches up", |world| {
            world.versions(CONFIG).ends_with("c3") && world.versions(WEB).ends_with(image)
        });
        assert_eq!(world.now, 1000);
    }
}

#[test]
fn a_copy_that_returns_while_it_is_leaving_gets_the_stable_revision_only_with_an_approval() {
    let strategy = json!({"stages": [{"name": "canary", "labelSelector": {"matchLabels": {"ring": "canary"}}},
        {"name": "production", "labelSelector": {}, "requireApproval": true}]});
    let rings = ["canary", "canary", "production"];
    let cases: [(&[&str], _); 3] = [
        (&[], "Succeeded"),
        (&["bad"], "RolledBack"),
        (&["v3", "v2"], "Succeeded"),
    ];
    for (images, phase) in cases {
        let mut world = World::new(&rings, strategy.clone(), &with_m1_suspended(["m0", "m2"]));
        world.member("m1").broken_until = u64::MAX;
        let place = |world: &mut World, clusters| {
            world.template(WEB).claim.as_mut().unwrap().spec =
                serde_json::from_value(with_m1_suspended(clusters)).unwrap();
            world.run(10);
        };
        place(&mut world, ["m0", "m1"]);
        world.set_image("v2");
        end(&mut world, "Succeeded");
        place(&mut world, ["m0", "m2"]);
        for image in images {
            world.set_image(image);
            world.run(5);
        }
        end(&mut world, phase);
        world.run(100);
        // The suspended m1 keeps its copy.
        let has = |world: &World, in_m2| {
            let versions = world.versions(WEB);
            versions.starts_with("v2") && versions.ends_with(in_m2)
        };
        assert!(has(&world, "v1"), "{images:?}: {}", world.versions(WEB));
        if phase == "RolledBack" {
            assert_says(&world, "m2 (approve revision 2 for stage production)");
            approve_stable(&mut world);
        } else {
            assert_says(&world, "m2 (stage production has no approval of revision");
            world.approve(WEB, "production");
        }
        world.run_until("m2 has v2", |world| has(world, "v2"));
    }
}

/// Returns a fleet in which `v2` is stable without an approval for production. `m2` has `v1` if it `has_earlier`, and else nothing.
fn with_m2_withheld(has_earlier: bool) -> World {
    let gated = strategy(json!({"requireApproval": true}), json!({}));
    let rings = ["canary", "canary", "production", "production"];
    let first = if has_earlier { "m2" } else { "m1" };
    let mut world = World::new(&rings, gated, &with_m1_suspended(["m0", first]));
    world.member("m1").broken_until = u64::MAX;
    let place = |world: &mut World, clusters| {
        world.template(WEB).claim.as_mut().unwrap().spec =
            serde_json::from_value(with_m1_suspended(clusters)).unwrap();
        world.run(10);
    };
    place(&mut world, ["m0", "m1"]);
    world.set_image("v2");
    world.set_config("c2");
    end(&mut world, "Succeeded");
    place(&mut world, ["m0", "m2"]);
    world
}

#[test]
fn a_cluster_with_a_later_revision_does_not_fall_back_to_an_unapproved_one() {
    for (has_earlier, is_undone) in [(true, false), (true, true), (false, false), (false, true)] {
        let mut world = with_m2_withheld(has_earlier);
        world.set_image("v3");
        world.set_config("c3");
        world.run(1);
        world.approve(WEB, "production");
        world.run_until("m2 has v3", |world| world.versions(WEB).ends_with("v3 -"));
        world.member("m2").broken_until = world.now + 400;
        if is_undone {
            world.set_image("v2");
            world.set_config("c2");
        }
        end(
            &mut world,
            if is_undone { "Succeeded" } else { "RolledBack" },
        );
        world.run(500);
        let kept = if has_earlier {
            ["v1", "c1"]
        } else {
            ["v3", "c3"]
        };
        assert_eq!(world.running_in("m0"), Some(["v2", "c2"]));
        assert_eq!(world.running_in("m2"), Some(kept), "{is_undone}");
        if is_undone {
            assert_says(&world, "m2 (stage production has no approval of revision");
            world.approve(WEB, "production");
        } else {
            assert_says(&world, "m2 (approve revision 2 for stage production)");
            approve_stable(&mut world);
        }
        world.run(100);
        assert_eq!(world.running_in("m2"), Some(["v2", "c2"]));
        assert_eq!(
            world.status().revisions.len(),
            if is_undone { 1 } else { 2 }
        );
    }
}

#[test]
fn a_cluster_that_joins_a_passed_stage_does_not_fall_back_to_an_unapproved_revision() {
    let stage =
        |ring: &str| json!({"name": ring, "labelSelector": {"matchLabels": {"ring": ring}}});
    let mut gated = json!({"stages": [stage("staging"), stage("production")]});
    gated["stages"][0]["requireApproval"] = true.into();
    gated["stages"][1]["soak"] = "300s".into();
    let mut world = World::new(
        &["staging", "staging", "production"],
        gated,
        &policy(&["m2"]),
    );
    world.set_image("v2");
    end(&mut world, "Succeeded");
    place_in(&mut world, &["m0", "m2"]);
    world.set_image("v3");
    world.run(1);
    world.approve(WEB, "staging");
    reach(&mut world, "v3 - v3");
    place_in(&mut world, &["m0", "m1", "m2"]);
    world.member("m2").broken_until = u64::MAX;
    end(&mut world, "RolledBack");
    world.run(100);
    assert_eq!(world.versions(WEB), "v3 v3 v2");
}

#[test]
fn a_rollback_does_not_make_a_skipped_cluster_catch_up_outside_its_window() {
    // The window opens 1,000 s after the world has begun.
    let windows = json!({"windows": [{"startTime": "22:30", "endTime": "23:30"}]});
    for images in [&["bad"][..], &["v3", "v2"]] {
        let mut world = World::new(
            &["canary", "production"],
            strategy(windows.clone(), json!({})),
            &policy(&["m0", "m1"]),
        );
        world.template(WEB).claim.as_mut().unwrap().spec.failover = None;
        world.member("m1").dead_until = world.now + 200;
        world.run(GRACE + 5);
        world.set_image("v2");
        end(&mut world, "Succeeded");
        world.run(200);
        for image in images {
            world.set_image(image);
            world.run(5);
        }
        world.run(300);
        assert_eq!(world.versions(WEB), "v2 v1", "{images:?}");
        reach(&mut world, "v2 v2");
        assert_eq!(world.now, 1000);
    }
}

#[test]
fn the_wait_for_a_purge_does_not_count_towards_the_deadline() {
    let policy = json!({"failover": {"cluster": {"purgeMode": "Directly"}}, "placement": {"clusterAffinities": [
        {"affinityName": "first", "clusterNames": ["m1"]}, {"affinityName": "second", "clusterNames": ["m0"]}]}});
    let gated = strategy(json!({"requireApproval": true}), json!({}));
    let mut world = World::new(&["canary", "production"], gated, &policy);
    world.set_image("v2");
    world.run(5);
    world.member("m1").dead_until = u64::MAX;
    world.run_until("the canary has a copy", |world| {
        !world.versions(WEB).starts_with('-')
    });
    assert_eq!(world.phase(), "Progressing");
    assert!(world.versions(WEB).starts_with("v2"));
}
