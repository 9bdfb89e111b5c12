//! One rule of staged rollouts in each test.

use std::sync::Arc;

use evenkeel_render::{content::Content, overrides::Policy};
use serde_json::{Value, json};

use super::world::{CONFIG, GRACE, START, WEB, World};

pub const SOAK: u64 = 60;
pub const DEADLINE: u64 = 100;
pub const RINGS: [&str; 4] = ["canary", "production", "production", "production"];

/// Returns a strategy with a canary stage that soaks. `production` has further fields of the second stage, and `limits` of the spec.
pub fn strategy(production: Value, mut limits: Value) -> Value {
    let mut production = production;
    (production["name"], production["labelSelector"]) = ("production".into(), json!({}));
    limits["stages"] = json!([{"name": "canary", "labelSelector": {"matchLabels": {"ring": "canary"}}, "soak": format!("{SOAK}s")}, production]);
    limits["progressDeadline"] = format!("{DEADLINE}s").into();
    limits
}

pub fn duplicated(production: Value, limits: Value) -> World {
    World::new(&RINGS, strategy(production, limits), &json!({}))
}

pub fn divided() -> Value {
    json!({"placement": {"replicaScheduling": {"replicaSchedulingType": "Divided", "replicaDivisionPreference": "Weighted"}}})
}

fn replicas(world: &World) -> Vec<i64> {
    world.templates[WEB]
        .works
        .values()
        .map(|work| evenkeel_render::work::replicas(work).unwrap())
        .collect()
}

#[track_caller]
pub fn reach(world: &mut World, versions: &str) -> u64 {
    world.run_until(versions, |world| world.versions(WEB) == versions)
}

#[track_caller]
pub fn end(world: &mut World, phase: &str) -> u64 {
    world.run(1);
    world.run_until(phase, |world| world.phase() == phase) + 1
}

#[track_caller]
pub fn assert_says(world: &World, text: &str) {
    world.check(world.status().message.contains(text), || {
        format!("{:?} lacks {text:?}", world.status().message)
    });
}

pub fn override_image(world: &mut World, cluster: &str, image: &str) {
    override_in(
        world,
        cluster,
        "/spec/template/spec/containers/0/image",
        image,
    );
}

pub fn override_in(world: &mut World, cluster: &str, path: &str, value: impl Into<Value>) {
    let policy = json!({"spec": {"overrideRules": [{"targetCluster": {"clusterNames": [cluster]},
        "overriders": {"plaintext": [{"operator": "replace", "path": path, "value": value.into()}]}}]}});
    world.template(WEB).overrides = vec![Arc::new(Policy::decode(
        "shop",
        "o",
        policy.to_string().as_bytes(),
    ))];
}

#[test]
fn a_change_passes_the_stages_in_order_and_then_nothing_is_written() {
    let mut world = duplicated(
        json!({"requireApproval": true, "maxConcurrency": "67%"}),
        json!({}),
    );
    assert_eq!(
        (world.versions(WEB).as_str(), world.phase()),
        ("v1 v1 v1 v1", "Succeeded")
    );
    world.set_image("v2");
    reach(&mut world, "v2 v1 v1 v1");
    let soaked = world.run_until("the canary passes", |world| {
        world.status().stage == "production"
    });
    assert!(
        (START + SOAK..START + SOAK + 3).contains(&soaked),
        "{soaked}"
    );
    world.run(1000);
    assert_says(
        &world,
        "Waiting for the approval of revision 2 for stage production.",
    );
    assert_eq!(
        world.templates[WEB].works["m1"].metadata.generation,
        Some(1),
        "a waiting cluster sees no change at all"
    );
    assert_eq!(
        world.templates[WEB].object["status"]["observedGeneration"],
        1
    );
    assert_eq!(world.templates[WEB].object["status"]["updatedReplicas"], 12);

    world.approve(WEB, "production");
    reach(&mut world, "v2 v2 v2 v1");
    assert!(reach(&mut world, "v2 v2 v2 v2") >= START);
    end(&mut world, "Succeeded");
    assert_eq!(
        world.templates[WEB].object["status"]["observedGeneration"],
        2
    );
    let stage = ["RolloutStageStarted", "RolloutStagePassed"];
    assert_eq!(
        world.events,
        [
            &["RolloutStarted"][..],
            &stage,
            &["RolloutAwaitingApproval"],
            &stage,
            &["RolloutSucceeded"]
        ]
        .concat()
    );
    assert_eq!(
        (
            world.status().revisions.len(),
            world.templates[WEB].snapshots.len()
        ),
        (1, 2)
    );
    let writes = world.writes;
    world.touch();
    world.run(1000);
    assert_eq!(world.writes, writes);
}

#[test]
fn a_bad_image_or_configuration_is_rolled_back_and_the_template_stays() {
    for (name, good, change) in [
        (WEB, "v1", World::set_image as fn(&mut World, &str)),
        (CONFIG, "c1", World::set_config),
    ] {
        let mut world = duplicated(json!({}), json!({}));
        change(&mut world, "bad");
        assert!(end(&mut world, "RolledBack") >= DEADLINE);
        assert_says(
            &world,
            "Revision 2 failed in stage canary and was rolled back to revision 1, because in m0 pods do not run: ImagePullBackOff",
        );
        world.run(1000);
        let delivered: Vec<_> = world
            .deliveries
            .iter()
            .map(|one| (one.cluster.as_str(), one.to.as_str()))
            .collect();
        assert_eq!(delivered, [("m0", "bad"), ("m0", good)]);
        assert_eq!(super::world::version(&world.templates[name].object), "bad");
        let progressing = &world.templates[WEB].object["status"]["conditions"][1];
        assert_eq!(
            (&progressing["reason"], &progressing["message"]),
            (
                &json!("ProgressDeadlineExceeded"),
                &json!(world.status().message)
            )
        );

        change(&mut world, good);
        assert_eq!(
            end(&mut world, "Succeeded"),
            1,
            "a return to the stable revision needs no stage"
        );
        world.run(START);
        assert_eq!(
            world.templates[WEB].object["status"]["conditions"][1]["status"],
            "True"
        );
    }
}

#[test]
fn a_paused_rollout_keeps_the_revision_and_goes_on_when_the_cluster_recovers() {
    let mut world = duplicated(json!({}), json!({"onFailure": "Pause"}));
    world.set_image("v2");
    world.run(2);
    world.member("m1").broken_until = world.now + 600;
    end(&mut world, "Paused");
    assert_eq!(world.versions(WEB), "v2 v2 v1 v1");
    assert_says(
        &world,
        "failed in stage production and is paused, because in m1",
    );
    end(&mut world, "Succeeded");
    assert!(world.events.contains(&"RolloutResumed"));
}

#[test]
fn failures_are_tolerated_up_to_the_limit_but_never_those_of_a_whole_stage() {
    for (broken, phase) in [
        (&["m1"][..], "Succeeded"),
        (&["m1", "m2"], "RolledBack"),
        (&["m0"], "RolledBack"),
    ] {
        let mut world = duplicated(json!({}), json!({"maxFailures": 1}));
        world.set_image("v2");
        world.run(2);
        for cluster in broken {
            world.member(cluster).broken_until = u64::MAX;
        }
        end(&mut world, phase);
    }
}

#[test]
fn crashing_now_and_then_adds_up_to_the_deadline() {
    let mut world = duplicated(json!({}), json!({}));
    world.set_image("v2");
    for _ in 0..5 {
        world.run(SOAK - 10);
        world.member("m0").broken_until = world.now + 30;
        world.run(30);
    }
    assert_eq!((world.phase(), world.deliveries.len()), ("RolledBack", 2));
}

#[test]
fn scaling_does_not_wait_starts_no_revision_and_resets_no_soak() {
    let mut world = World::new(
        &RINGS,
        strategy(json!({"requireApproval": true}), json!({})),
        &divided(),
    );
    world.set_image("v2");
    for share in 4..9 {
        world.run(START + 15);
        world.edit(WEB, "/spec/replicas", share * 4);
        world.run(1);
        assert_eq!(
            (replicas(&world), world.versions(WEB).as_str()),
            (vec![share; 4], "v2 v1 v1 v1")
        );
    }
    assert_eq!(
        (world.status().revision, world.status().stage.as_str()),
        (2, "production")
    );
}

#[test]
fn the_soak_survives_a_restart_and_belongs_to_its_revision() {
    let mut world = duplicated(json!({}), json!({}));
    world.set_image("v2");
    world.run(START + SOAK - 20);
    world.down_until = world.now + 5;
    let left = reach(&mut world, "v2 v2 v1 v1");
    assert!((20..=20 + GRACE + 3).contains(&left), "{left}");

    // This supersedes revision 2, and changes nothing in the canary, which has to soak again all the same.
    override_image(&mut world, "m3", "v3");
    assert!(reach(&mut world, "v2 v2 v2 v1") >= SOAK);
    reach(&mut world, "v2 v2 v2 v3");
}

#[test]
fn an_override_is_staged_only_where_it_changes_something() {
    let mut world = duplicated(json!({"requireApproval": true}), json!({}));
    override_image(&mut world, "elsewhere", "v2");
    assert_eq!(end(&mut world, "Succeeded"), 1);
    override_image(&mut world, "m2", "bad");
    world.run(2);
    assert_says(&world, "approval of revision 3");
    world.approve(WEB, "production");
    reach(&mut world, "v1 v1 bad v1");
    reach(&mut world, "v1 v1 v1 v1");
}

#[test]
fn changes_wait_for_a_missing_strategy_and_outlast_the_policy_and_the_binding() {
    let mut world = duplicated(json!({"requireApproval": true}), json!({}));
    let strategy = world.strategy.take();
    world.set_image("v2");
    world.run(500);
    assert_eq!(world.versions(WEB), "v1 v1 v1 v1");
    assert_says(
        &world,
        "Changes wait for RolloutStrategy staged to be created.",
    );

    world.strategy = strategy;
    let mut claim = world.template(WEB).claim.take();
    world.run(500);
    assert_eq!(world.versions(WEB), "v2 v1 v1 v1");
    let template = world.template(WEB);
    (template.claim, template.binding) = (claim.clone(), None);
    world.run(500);
    assert_eq!(world.versions(WEB), "v2 v1 v1 v1");

    claim.as_mut().unwrap().spec.rollout_strategy_name.clear();
    world.template(WEB).claim = claim;
    world.run(1);
    assert_eq!(world.versions(WEB), "v2 v2 v2 v2");
    assert!(world.templates[WEB].rollout.is_none() && world.templates[WEB].snapshots.is_empty());
}

#[test]
fn a_stage_that_the_workload_leaves_before_it_has_passed_is_not_left_out() {
    let mut world = World::new(&RINGS, strategy(json!({}), json!({})), &divided());
    world.set_image("bad");
    world.run(2);
    world.member("m0").dead_until = world.now + 300;
    world.run(200);
    // The placement has no use for the canary when it returns.
    world
        .template(WEB)
        .claim
        .as_mut()
        .unwrap()
        .spec
        .placement
        .cluster_affinity = serde_json::from_value(json!({"exclude": ["m0"]})).unwrap();
    world.run(1000);
    assert_eq!(world.versions(WEB), "- v1 v1 v1");
    assert_says(&world, "Waiting for the workload to return to stage canary");
}

/// `kubectl rollout undo` and `kubectl replace` drop the claim marks, and the controller puts them back.
#[test]
fn claim_marks_start_no_revision() {
    let digest = |annotations: Value| {
        let template = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c", "annotations": annotations}});
        Content::of(
            &template,
            &evenkeel_render::overrides::render_inputs::RenderInputs::default(),
            &evenkeel_interpreter::Interpreter::default(),
            &[],
        )
        .digest
    };
    let (applied, mark) = (
        "kubectl.kubernetes.io/last-applied-configuration",
        "propagationpolicy.karmada.io/name",
    );
    assert_eq!(
        digest(json!({applied: "{}"})),
        digest(json!({applied: "{}", mark: "all"}))
    );
    assert_ne!(
        digest(json!({applied: "{}"})),
        digest(json!({"team": "shop"}))
    );
}

#[test]
fn scaling_to_zero_does_not_prove_a_revision() {
    let table = [
        ("Pause", 2 * DEADLINE, WEB),
        ("Rollback", 5, WEB),
        ("Rollback", 5, CONFIG),
    ];
    for (on_failure, seconds, broken) in table {
        let mut world = duplicated(json!({}), json!({"onFailure": on_failure}));
        match broken {
            WEB => world.set_image("bad"),
            _ => world.set_config("bad"),
        }
        world.run(seconds);
        world.edit(WEB, "/spec/replicas", 0);
        world.run(1000);
        assert_eq!(
            world.versions(broken).matches("bad").count(),
            1,
            "{on_failure} {broken}"
        );
        world.edit(WEB, "/spec/replicas", 2);
        world.run(1000);
        assert_eq!(world.status().stable_revision, 1, "{on_failure}");
    }
}

#[test]
fn a_long_outage_of_the_control_plane_is_no_soak() {
    let mut world = duplicated(json!({}), json!({}));
    world.set_image("v2");
    world.run(START + 10);
    world.down_until = world.now + 10 * SOAK;
    assert!(reach(&mut world, "v2 v2 v1 v1") >= 11 * SOAK);
}

#[test]
fn a_cluster_that_is_suspended_while_it_updates_frees_its_place() {
    let mut world = duplicated(json!({}), json!({}));
    world.set_image("v2");
    reach(&mut world, "v2 v2 v1 v1");
    world.run(2);
    let suspension = json!({"dispatchingOnClusters": {"clusterNames": ["m1"]}});
    world.template(WEB).claim.as_mut().unwrap().spec.suspension =
        serde_json::from_value(suspension).unwrap();
    reach(&mut world, "v2 v2 v2 v2");
}

#[test]
fn a_cluster_whose_pods_did_not_run_before_neither_fails_nor_proves_a_revision() {
    for (broken, phase, versions) in [
        ("m0", "Progressing", "v2 v1 v1 v1"),
        ("m1", "Succeeded", "v2 v2 v2 v2"),
    ] {
        let mut world = duplicated(json!({}), json!({}));
        world.member(broken).broken_until = u64::MAX;
        world.run(30);
        world.set_image("v2");
        world.run(3000);
        assert_eq!((world.phase(), &*world.versions(WEB)), (phase, versions));
    }
}

#[test]
fn a_cluster_whose_pods_did_not_run_before_gets_the_next_revision_too() {
    let mut world = duplicated(json!({}), json!({}));
    world.member("m0").broken_until = u64::MAX;
    world.run(30);
    world.set_image("bad2");
    world.run(30);
    world.member("m0").broken_until = 0;
    world.set_image("v3");
    reach(&mut world, "v3 v3 v3 v3");
}

#[test]
fn a_revision_is_blamed_if_the_stable_pods_have_recovered_while_it_waited() {
    let mut world = duplicated(json!({"requireApproval": true}), json!({}));
    world.member("m1").broken_until = world.now + 60;
    world.run(30);
    world.set_image("v2");
    world.run(SOAK + 100);
    world.approve(WEB, "production");
    world.touch();
    world.run_until("m1 has it", |world| {
        world.versions(WEB).starts_with("v2 v2")
    });
    world.member("m1").broken_until = u64::MAX;
    end(&mut world, "RolledBack");
}
