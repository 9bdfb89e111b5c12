//! The paths that could lead round a gate, or leave one closed for good.

use evenkeel_shared::well_known::TAINT_DRAIN;
use serde_json::{Value, json};

use super::{
    IMAGE, ROLLOUT, approval,
    dependencies::using,
    stages::{STAGED, start, wait_for_rollout},
    strategy,
};
use crate::e2e::{
    delivery::fixture::{APP, Fleet, WEB, binding, deployment, policy},
    operations::remote,
};

const DEPLOYMENT: &str = "apps/v1/Deployment";

async fn start_gated() -> Fleet {
    start(&[], &strategy("", "requireApproval: true", "")).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fallback_policy_keeps_the_gates_of_an_unfinished_rollout() {
    let fleet = start_gated().await;
    let (hub, production) = (&fleet.hub, &fleet.m[1]);
    hub.apply(&deployment("", APP)).await;
    fleet.apply_policy(DEPLOYMENT, "m1, m2", "", STAGED).await;
    wait_for_rollout(&fleet).await;
    (hub.apply(&policy(
        "ClusterPropagationPolicy",
        "fallback",
        DEPLOYMENT,
        "m1, m2",
        "",
        "",
    )))
    .await;
    hub.run("set image deployment/web app=next").await;
    hub.wait_for_text(ROLLOUT, "Waiting for the approval").await;

    hub.run("delete propagationpolicy p").await;
    (hub.wait_for_text(&binding("web-deployment"), "fallback")).await;
    production.assert_stays(WEB, IMAGE, "app").await;
    hub.apply(&approval(2, "production")).await;
    production.wait_for_value(WEB, IMAGE, "next").await;
    hub.wait_for_deletion(ROLLOUT).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollback_gives_no_cluster_a_stable_revision_that_its_stage_never_approved() {
    let fleet = start(&[], &strategy("", "requireApproval: true, soak: 10m", "")).await;
    let (hub, production) = (&fleet.hub, &fleet.m[1]);
    hub.apply(&deployment("", APP)).await;
    fleet.apply_policy(DEPLOYMENT, "m1", "", STAGED).await;
    wait_for_rollout(&fleet).await;
    hub.run("set image deployment/web app=stable").await;
    (hub.wait_for_value(ROLLOUT, "/status/stableRevision", 2)).await;
    fleet.apply_policy(DEPLOYMENT, "m1, m2", "", STAGED).await;
    hub.run("set image deployment/web app=next").await;
    hub.wait_for_text(ROLLOUT, "Waiting for the approval").await;
    hub.apply(&approval(3, "production")).await;
    hub.wait_for_text(ROLLOUT, "Waiting for the soak").await;

    hub.apply(&approval(3, "production, reject: true")).await;
    fleet.m[0].wait_for_value(WEB, IMAGE, "stable").await;
    (hub.wait_for_text(ROLLOUT, "m2 (approve revision 2 for stage production)")).await;
    production.assert_stays(WEB, IMAGE, "next").await;
    hub.run("scale deployment/web --replicas=2").await;
    (production.wait_for_value(WEB, "/status/availableReplicas", 2)).await;
    hub.apply(&approval(2, "production")).await;
    production.wait_for_value(WEB, IMAGE, "stable").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dependency_that_is_created_again_after_its_workload_is_staged() {
    const SETTINGS: &str = "v1/configmaps/settings";
    let fleet = start_gated().await;
    let (hub, production) = (&fleet.hub, &fleet.m[1]);
    hub.run("create configmap settings --from-literal=value=1")
        .await;
    hub.apply(&using("settings")).await;
    let staged = format!("{STAGED}, propagateDeps: true");
    fleet.apply_policy(DEPLOYMENT, "m1, m2", "", &staged).await;
    wait_for_rollout(&fleet).await;
    hub.run("delete deployment/web configmap/settings").await;
    production.wait_for_deletion(SETTINGS).await;

    hub.apply(&using("settings")).await;
    hub.wait_for_value(ROLLOUT, "/status/revision", 2).await;
    hub.run("create configmap settings --from-literal=value=2")
        .await;
    fleet.m[0]
        .wait_for_value(SETTINGS, "/data/value", "2")
        .await;
    production
        .wait_for_value(SETTINGS, "/data/value", "1")
        .await;
    hub.wait_for_text(ROLLOUT, "Waiting for the approval").await;
    hub.apply(&approval(3, "production")).await;
    production
        .wait_for_value(SETTINGS, "/data/value", "2")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_template_waits_for_its_strategy() {
    let fleet = Fleet::start(2).await;
    let (hub, production) = (&fleet.hub, &fleet.m[1]);
    hub.run("label cluster m1 ring=canary").await;
    hub.apply(&deployment("", APP)).await;
    fleet.apply_policy(DEPLOYMENT, "m1, m2", "", STAGED).await;
    (production.assert_stays(WEB, "/metadata/name", Value::Null)).await;
    (hub.wait_for_text(
        &binding("web-deployment"),
        "waits for RolloutStrategy staged",
    ))
    .await;

    (hub.apply(&strategy(
        "",
        "requireApproval: true",
        "stageFirstRevision: true",
    )))
    .await;
    hub.wait_for_text(ROLLOUT, "Waiting for the approval").await;
    assert_eq!(production.get(WEB).await, Value::Null);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_stable_revision_can_be_approved_after_a_later_one_was_rolled_back() {
    let fleet = start(
        &[],
        &strategy("", "requireApproval: true", "progressDeadline: 8s"),
    )
    .await;
    let (hub, production) = (&fleet.hub, &fleet.m[1]);
    hub.apply(&deployment("", APP)).await;
    fleet.apply_policy(DEPLOYMENT, "m1", "", STAGED).await;
    wait_for_rollout(&fleet).await;
    hub.run("set image deployment/web app=second").await;
    hub.wait_for_value(ROLLOUT, "/status/stableRevision", 2)
        .await;
    hub.run("set image deployment/web app=missing").await;
    hub.wait_for_value(ROLLOUT, "/status/phase", "RolledBack")
        .await;

    fleet.apply_policy(DEPLOYMENT, "m1, m2", "", STAGED).await;
    (hub.wait_for_text(ROLLOUT, "m2 (approve revision 2 for stage production)")).await;
    let namespace = &fleet.members[0].namespace;
    let approve = format!("approve deploy/web -n {namespace} --revision 2 --stage production");
    remote(&fleet.control_plane, &approve).await.unwrap();
    production.wait_for_value(WEB, IMAGE, "second").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_canary_that_its_member_has_scaled_to_zero_proves_nothing() {
    let fleet = start(&[], &strategy("", "", "")).await;
    let (hub, canary) = (&fleet.hub, &fleet.m[0]);
    hub.apply(&deployment("replicas: 1", APP)).await;
    hub.run("label deployment web resourcetemplate.karmada.io/retain-replicas=true")
        .await;
    fleet.apply_policy(DEPLOYMENT, "m1, m2", "", STAGED).await;
    wait_for_rollout(&fleet).await;
    canary.run("scale deployment web --replicas=0").await;
    hub.wait_for_value(WEB, "/status/availableReplicas", 1)
        .await;

    hub.run("set image deployment/web app=next").await;
    canary.wait_for_value(WEB, IMAGE, "next").await;
    hub.wait_for_text(ROLLOUT, "no cluster of its stage has a pod")
        .await;
    fleet.m[1].assert_stays(WEB, IMAGE, "app").await;
    canary.run("scale deployment web --replicas=1").await;
    fleet.m[1].wait_for_value(WEB, IMAGE, "next").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_work_of_a_predecessor_in_a_dead_cluster_does_not_exempt_a_first_revision() {
    let mut fleet = Fleet::start(2).await;
    fleet.hub.apply(&deployment("", APP)).await;
    fleet.apply_policy(DEPLOYMENT, "m1", "", "").await;
    fleet.m[0].wait_for_object(WEB).await;
    fleet.agents[0].kill();
    let hub = &fleet.hub;
    (hub.wait_for_condition(
        "/cluster.karmada.io/v1alpha1/clusters/m1",
        "Ready",
        "Unknown",
    ))
    .await;
    hub.run("delete deployment web").await;
    hub.wait_for_deletion(&binding("web-deployment")).await;

    (hub.apply(&strategy(
        "",
        "requireApproval: true",
        "stageFirstRevision: true",
    )))
    .await;
    fleet.apply_policy(DEPLOYMENT, "m2", "", STAGED).await;
    hub.apply(&deployment("", APP)).await;
    hub.wait_for_text(ROLLOUT, "Waiting for the approval").await;
    assert_eq!(fleet.m[1].get(WEB).await, Value::Null);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_dependency_of_a_leaving_copy_changes_only_inside_the_window_of_its_stage() {
    const SETTINGS: &str = "v1/configmaps/settings";
    let closed = strategy("", "blackoutDates: ['2020-01-01/2099-01-01']", "");
    let fleet = start(&[], &closed).await;
    let (hub, production) = (&fleet.hub, &fleet.m[1]);
    hub.run("create configmap settings --from-literal=value=1")
        .await;
    hub.apply(&using("settings")).await;
    let kept =
        format!("{STAGED}, propagateDeps: true, failover: {{cluster: {{purgeMode: Never}}}}");
    fleet.apply_policy(DEPLOYMENT, "m1, m2", "", &kept).await;
    wait_for_rollout(&fleet).await;
    let drain = json!({"spec": {"taints": [{"key": TAINT_DRAIN, "effect": "NoExecute"}]}});
    hub.patch("/cluster.karmada.io/v1alpha1/clusters/m2", drain)
        .await;
    (hub.wait_for_text(&binding("web-deployment"), "suppressDeletion: false")).await;

    hub.patch(SETTINGS, json!({"data": {"value": "2"}})).await;
    let why = "m2 (the copy is leaving, and waits for the window of stage production";
    hub.wait_for_text(ROLLOUT, why).await;
    production.assert_stays(SETTINGS, "/data/value", "1").await;
    hub.apply(&strategy("", "", "")).await;
    (production.wait_for_value(SETTINGS, "/data/value", "2")).await;
}
