//! The revisions that a quota or a restriction still holds back when their window closes.

use std::sync::Arc;

use evenkeel_planner::objects::restriction::Restriction;
use serde_json::json;

use super::{
    cases::{assert_says, end},
    world::{WEB, World},
};

/// Returns a fleet of one cluster, whose windows open 1,000 s and 2,800 s after it has begun. Each lasts for 300 s.
fn with_two_windows() -> World {
    let windows = [("22:30", "22:35"), ("23:00", "23:05")]
        .map(|(start, end)| json!({"startTime": start, "endTime": end}));
    let strategy = json!({"stages": [{"name": "all", "labelSelector": {}, "windows": windows}]});
    World::new(&["production"], strategy, &json!({}))
}

/// Edits the image and the configuration beyond a quota, and removes that after the first window.
fn exceed_a_quota_for_one_window(world: &mut World) {
    let quota = json!({"metadata": {"name": "shop"}, "spec": {"overall": {"cpu": "1"}}});
    world.quotas.quotas = vec![serde_json::from_value(quota).unwrap()];
    let larger = json!({"name": "app", "image": "v2", "resources": {"requests": {"cpu": "1"}}});
    world.edit(WEB, "/spec/template/spec/containers/0", larger);
    world.set_config("c2");
    world.run(1500);
    assert_eq!(world.versions(WEB), "v1");
    world.quotas.quotas.clear();
    world.touch();
    world.run(1000);
}

#[test]
fn a_revision_that_a_restriction_has_held_back_waits_for_the_next_window() {
    for edits_image in [true, false] {
        let mut world = with_two_windows();
        world.restrictions.0.push(Arc::new(Restriction {
            name: "nowhere".into(),
            spec: None,
        }));
        world.set_config("c2");
        world.run(1100);
        if edits_image {
            world.set_image("v2");
            world.run(20);
            world.set_image("v3");
        }
        world.run(400);
        world.restrictions.0.clear();
        world.touch();
        world.run(1000);
        assert_eq!(world.running_in("m0"), Some(["v1", "c1"]));
        assert_says(&world, "Waiting for the window of stage all");
        end(&mut world, "Succeeded");
    }
}

#[test]
fn a_revision_that_a_quota_has_held_back_waits_for_the_next_window() {
    let mut world = with_two_windows();
    exceed_a_quota_for_one_window(&mut world);
    assert_eq!(world.running_in("m0"), Some(["v1", "c1"]));
    assert_says(&world, "Waiting for the window of stage all");
    end(&mut world, "Succeeded");
    assert_eq!(world.running_in("m0"), Some(["v2", "c2"]));
}

#[test]
fn a_held_revision_that_changes_a_shared_dependency_waits_too() {
    let mut world = with_two_windows();
    world.add_workload("api", &json!({}));
    exceed_a_quota_for_one_window(&mut world);
    assert_eq!(world.running_in("m0"), Some(["v1", "c1"]));
    end(&mut world, "Succeeded");
    assert_eq!(world.running_in("m0"), Some(["v2", "c2"]));
}
