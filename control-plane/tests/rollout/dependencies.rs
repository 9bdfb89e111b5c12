//! The content of a dependency in each cluster.

use std::sync::Arc;

use evenkeel_planner::objects::restriction::Restriction;
use serde_json::json;

use super::{
    cases::{SOAK, assert_says, duplicated, end, reach, strategy},
    world::{CONFIG, START, WEB, World},
};

#[test]
fn a_shared_dependency_changes_only_where_every_rollout_has_arrived() {
    let mut world = duplicated(
        json!({"requireApproval": true, "maxConcurrency": 3}),
        json!({}),
    );
    world.add_workload(
        "other",
        &json!({"placement": {"clusterAffinity": {"clusterNames": ["m0", "m1"]}}}),
    );
    world.set_config("c2");
    world.set_image("v2");
    world.run(START + SOAK + 5);
    world.approve(WEB, "production");
    world.run(1000);
    // The new image waits for its configuration, and that waiting is no failure.
    assert_eq!(
        (
            world.versions(CONFIG).as_str(),
            world.versions(WEB).as_str()
        ),
        ("c2 c1 c2 c2", "v2 v1 v2 v2")
    );
    assert_says(
        &world,
        "m1 (ConfigMap config also follows the rollout of Deployment other, which waits for the approval",
    );
    world.approve("other", "production");
    end(&mut world, "Succeeded");
    assert_eq!(
        (
            world.versions(CONFIG).as_str(),
            world.versions(WEB).as_str()
        ),
        ("c2 c2 c2 c2", "v2 v2 v2 v2")
    );
}

#[test]
fn a_failed_image_does_not_hold_the_edit_of_a_shared_dependency() {
    let mut world = duplicated(json!({"requireApproval": true}), json!({}));
    world.add_workload("other", &json!({}));
    world.set_config("c2");
    world.set_image("v2");
    world.edit("other", "/spec/template/spec/containers/0/image", "bad");
    world.run(1000);
    world.approve(WEB, "production");
    world.run(100);
    assert_eq!(world.versions(CONFIG), "c2 c1 c1 c1");
    assert_says(
        &world,
        "the rollout of Deployment other, which waits for the approval",
    );
    world.approve("other", "production");
    end(&mut world, "Succeeded");
    assert_eq!(world.versions(CONFIG), "c2 c2 c2 c2");
    assert_eq!(world.versions(WEB), "v2 v2 v2 v2");
    assert_eq!(world.versions("other"), "v1 v1 v1 v1");
}

#[test]
fn an_edit_of_a_dependency_during_a_rollback_goes_out_with_the_stable_template() {
    let mut world = duplicated(json!({}), json!({}));
    world.set_image("bad");
    end(&mut world, "RolledBack");
    for config in ["c2", "c3"] {
        world.set_config(config);
        world.run(5);
        assert_eq!(world.versions(WEB), "v1 v1 v1 v1");
        end(&mut world, "Succeeded");
        assert_eq!(world.versions(CONFIG), [config; 4].join(" "));
    }
    world.set_image("v2");
    reach(&mut world, "v2 v2 v2 v2");
}

#[test]
fn rollouts_that_share_a_dependency_do_not_wait_for_each_other_in_different_clusters() {
    let mut world = duplicated(json!({"requireApproval": true}), json!({}));
    world.add_workload("other", &json!({}));
    world.member("m1").dead_until = world.now + 200;
    world.set_config("c2");
    world.run(150);
    // One rollout begins in m2 while m1 is down, and the other in m1 once it is back.
    world.approve(WEB, "production");
    world.run(100);
    world.approve("other", "production");
    world.run_until("all clusters have the change", |world| {
        world.versions(CONFIG) == "c2 c2 c2 c2"
    });
}

#[test]
fn failover_finds_no_unproven_dependency_in_a_cluster_without_the_workload() {
    let one = json!({"placement": {"spreadConstraints": [{"spreadByField": "cluster", "minGroups": 1, "maxGroups": 1}]}});
    let mut world = World::new(&["canary"; 2], strategy(json!({}), json!({})), &one);
    let mut everywhere = world.templates[WEB].claim.clone().unwrap();
    everywhere.spec = evenkeel_shared::policy::PropagationSpec::default();
    world.template(CONFIG).claim = Some(everywhere);
    world.run(2);
    world.set_config("bad");
    end(&mut world, "RolledBack");
    assert_eq!(world.versions(CONFIG), "c1 c1");
}

#[test]
fn a_workload_holds_no_shared_dependency_back_in_a_cluster_that_only_may_get_it() {
    let mut world = duplicated(json!({}), json!({}));
    let terms = json!([{"affinityName": "first", "clusterNames": ["m1"]}, {"affinityName": "any"}]);
    world.add_workload("other", &json!({"placement": {"clusterAffinities": terms}}));
    world.set_config("c2");
    end(&mut world, "Succeeded");
    assert_eq!(world.versions(CONFIG), "c2 c2 c2 c2");
}

#[test]
fn a_copy_that_is_leaving_during_a_rollout_keeps_its_configuration() {
    let mut world = duplicated(json!({"requireApproval": true}), json!({}));
    world.set_config("c2");
    world.set_image("v2");
    reach(&mut world, "v2 v1 v1 v1");
    world.run(START + 2);
    for name in ["m1", "m2", "m3"] {
        world.member(name).broken_until = world.now + 100;
    }
    world.run(1);
    let placement = &mut world.template(WEB).claim.as_mut().unwrap().spec.placement;
    placement.cluster_affinity = serde_json::from_value(json!({"exclude": ["m0"]})).unwrap();
    world.run(5);
    assert_eq!(world.versions(WEB), "v2 v1 v1 v1");
    assert_eq!(world.versions(CONFIG), "c2 c1 c1 c1");
}

#[test]
fn a_workload_without_replicas_holds_no_change_of_its_configuration_back() {
    let mut world = duplicated(json!({}), json!({}));
    world.edit(WEB, "/spec/replicas", 0);
    world.run(START);
    world.set_config("c2");
    end(&mut world, "Succeeded");
    assert_eq!(world.versions(CONFIG), "c2 c2 c2 c2");
}

#[test]
fn a_dependency_that_a_restriction_keeps_out_fails_no_revision() {
    let mut world = duplicated(json!({}), json!({}));
    world.restrictions.0.push(Arc::new(Restriction {
        name: "nowhere".into(),
        spec: None,
    }));
    world.set_config("c2");
    world.set_image("v2");
    world.run(1000);
    assert_says(
        &world,
        "m0 (PlacementRestriction nowhere does not allow this cluster)",
    );
    world.restrictions.0.clear();
    world.touch();
    end(&mut world, "Succeeded");
    assert_eq!(world.versions(WEB), "v2 v2 v2 v2");
}

#[test]
fn a_dependency_whose_own_policy_suspends_it_fails_no_revision() {
    let mut world = duplicated(json!({}), json!({}));
    let mut claim = world.templates[WEB].claim.clone().unwrap();
    claim.spec = serde_json::from_value(json!({"suspension": {"dispatching": true}})).unwrap();
    claim.spec.rollout_strategy_name.clear();
    world.template(CONFIG).claim = Some(claim);
    world.set_config("c2");
    world.set_image("v2");
    world.run(1000);
    assert_says(&world, "m0 (dispatching of ConfigMap config is suspended)");
    world
        .template(CONFIG)
        .claim
        .as_mut()
        .unwrap()
        .spec
        .suspension = None;
    world.touch();
    end(&mut world, "Succeeded");
    assert_eq!(world.versions(WEB), "v2 v2 v2 v2");
}

#[test]
fn a_dependency_that_waits_for_an_earlier_one_to_end_fails_no_revision() {
    let mut world = duplicated(json!({}), json!({}));
    world.member("m0").finalizing_until = world.now + 1000;
    let work = world.template(CONFIG).works.get_mut("m0").unwrap();
    work.metadata.deletion_timestamp =
        serde_json::from_value(json!("2026-01-02T03:04:05Z")).unwrap();
    world.set_config("c2");
    world.set_image("v2");
    world.run(990);
    assert_says(&world, "m0 (an earlier ConfigMap config has to end first)");
    end(&mut world, "Succeeded");
}
