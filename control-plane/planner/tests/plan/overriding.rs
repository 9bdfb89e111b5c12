//! Override policies in the plan.

use std::sync::Arc;

use evenkeel_render::overrides;
use evenkeel_shared::policy::StatusAggregation;
use serde_json::json;

use super::{World, claim, cluster, deployment, placed, weighted, work_specs};

#[test]
fn replicas_that_a_failing_override_keeps_back_do_not_read_as_ready() {
    let spec = json!({"overrideRules": [{
        "overriders": {"plaintext": [{"path": "/spec/absent/field", "operator": "replace", "value": 7}]},
    }]});
    let failing = Arc::new(overrides::Policy {
        namespace: "shop".into(),
        name: "failing".into(),
        decode_error: None,
        limited_to: None,
        spec: serde_json::from_value(spec).unwrap(),
    });
    for placement in [json!({}), weighted(1, 1)] {
        let mut claim = claim(&placement);
        claim.spec.status_aggregation = Some(StatusAggregation::WorstReady);
        let mut world = World {
            template: Some(deployment(1)),
            claim: Some(claim),
            fleet: vec![cluster("a", true, false), cluster("b", true, false)],
            ..World::default()
        };
        world.settle();
        world.run_agents();
        world.settle();

        world.overrides = vec![Arc::clone(&failing)];
        let template = world.template.as_mut().unwrap();
        template["spec"]["replicas"] = json!(6);
        template["metadata"]["generation"] = json!(2);
        world.settle();
        let status = &world.template.as_ref().unwrap()["status"];
        assert_eq!(status["readyReplicas"], 2, "{placement}");
    }
}

#[test]
fn scheduling_waits_for_dependent_overrides() {
    let mut world = World {
        template: Some(deployment(1)),
        claim: Some(claim(&json!({}))),
        awaited: vec!["registry".into()],
        fleet: vec![cluster("m1", true, false)],
        ..World::default()
    };
    world.settle();
    let (status, reason, message) = world.condition("Scheduled");
    assert_eq!(
        (status.as_str(), reason.as_str()),
        ("False", "AwaitingOverrides")
    );
    assert!(message.contains("registry"), "{message}");
    assert!(world.works.is_empty());
    world.awaited.clear();
    world.settle();
    assert_eq!(world.works.len(), 1);
    assert_eq!(world.condition("Scheduled").0, "True");
    // Existing Works stay when a dependent override policy is deleted.
    world.awaited = vec!["registry".into()];
    world.fleet.push(cluster("m2", true, false));
    world.settle();
    assert!(world.works.keys().eq(["m1"]));
}

#[test]
fn override_policies_apply_per_cluster() {
    let policy = |operation: &str, path: &str| {
        let spec = json!({"overrideRules": [{
            "targetCluster": {"clusterNames": ["b"]},
            "overriders": {"plaintext": [{"path": path, "operator": operation, "value": 7}]},
        }]});
        Arc::new(overrides::Policy {
            namespace: "shop".into(),
            name: "differ".into(),
            decode_error: None,
            limited_to: None,
            spec: serde_json::from_value(spec).unwrap(),
        })
    };
    let mut world = placed();
    world.overrides = vec![policy("replace", "/spec/replicas")];
    world.settle();
    let replicas = |world: &World| -> Vec<i64> {
        let copies = work_specs(world).into_iter();
        copies
            .map(|(_, spec)| spec["replicas"].as_i64().unwrap())
            .collect()
    };
    assert_eq!(replicas(&world), [2, 7]);
    let note = "policy.karmada.io/applied-overrides";
    let annotations =
        |world: &World, cluster: &str| world.works[cluster].metadata.annotations.clone().unwrap();
    assert!(annotations(&world, "b")[note].contains(r#""policyName":"differ""#));
    assert!(!annotations(&world, "a").contains_key(note));

    // A failing policy changes no Work, and the condition names it.
    world.overrides = vec![policy("replace", "/spec/missing")];
    world.settle();
    assert_eq!(replicas(&world), [2, 7]);
    let (status, _, message) = world.condition("FullyApplied");
    assert_eq!(status, "False");
    assert!(
        message.contains("override policy shop/differ: path"),
        "{message}"
    );

    world.overrides.clear();
    world.settle();
    assert_eq!(replicas(&world), [2, 2]);
    assert!(!annotations(&world, "b").contains_key(note));
}

/// An override policy that cannot be decoded must not count as deleted, which would revert its overrides.
#[test]
fn an_undecodable_override_policy_freezes_the_works() {
    let mut world = placed();
    let works = world.works.clone();
    let broken = json!({"metadata": {"namespace": "shop", "name": "differ"},
        "spec": {"resourceSelectors": [{"apiVersion": "apps/v1", "kind": "Deployment"}], "overrideRules": 7}});
    let policy = overrides::Policy::decode("shop", "differ", broken.to_string().as_bytes());
    assert_eq!(policy.spec.resource_selectors[0].kind, "Deployment");
    world.overrides = vec![Arc::new(policy)];
    world.template = Some(deployment(2));
    world.settle();
    assert_eq!(world.works, works);
    let (_, _, message) = world.condition("FullyApplied");
    assert!(
        message.contains("override policy shop/differ: failed to decode"),
        "{message}"
    );
}
