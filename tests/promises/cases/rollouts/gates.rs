//! The paths that could lead round a gate, or leave one closed for good.

use super::*;

fn gated() -> String {
    strategy("", "requireApproval: true", "")
}

#[test]
fn a_fallback_policy_keeps_the_gates_of_an_unfinished_rollout() {
    case(2, &[], async |fleet| {
        stage(&fleet, &gated()).await;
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
        hub.set_image("web", "next").await;
        hub.wait_for_text(ROLLOUT, "Waiting for the approval").await;

        hub.delete("policy.karmada.io/v1alpha1/propagationpolicies/p")
            .await;
        hub.wait_for_text(&binding("web-deployment"), "fallback")
            .await;
        production.assert_stays(WEB, IMAGE, "app").await;
        hub.approve(&approval(2, "production")).await;
        production.wait_for_value(WEB, IMAGE, "next").await;
        hub.wait_for_deletion(ROLLOUT).await;
    });
}

#[test]
fn a_rollback_gives_no_cluster_a_stable_revision_that_its_stage_never_approved() {
    case(2, &[], async |fleet| {
        stage(
            &fleet,
            &strategy("", "requireApproval: true, soak: 10m", ""),
        )
        .await;
        let (hub, production) = (&fleet.hub, &fleet.m[1]);
        hub.apply(&deployment("", APP)).await;
        fleet.apply_policy(DEPLOYMENT, "m1", "", STAGED).await;
        wait_for_rollout(&fleet).await;
        hub.set_image("web", "stable").await;
        hub.wait_for_value(ROLLOUT, "/status/stableRevision", 2)
            .await;
        fleet.apply_policy(DEPLOYMENT, "m1, m2", "", STAGED).await;
        hub.set_image("web", "next").await;
        hub.wait_for_text(ROLLOUT, "Waiting for the approval").await;
        hub.approve(&approval(3, "production")).await;
        hub.wait_for_text(ROLLOUT, "Waiting for the soak").await;

        hub.approve(&approval(3, "production, reject: true")).await;
        fleet.m[0].wait_for_value(WEB, IMAGE, "stable").await;
        hub.wait_for_text(ROLLOUT, "m2 (approve revision 2 for stage production)")
            .await;
        production.assert_stays(WEB, IMAGE, "next").await;
        hub.scale(WEB, 2).await;
        production
            .wait_for_value(WEB, "/status/availableReplicas", 2)
            .await;
        hub.approve(&approval(2, "production")).await;
        production.wait_for_value(WEB, IMAGE, "stable").await;
    });
}

#[test]
fn a_dependency_that_is_created_again_after_its_workload_is_staged() {
    const SETTINGS: &str = "v1/configmaps/settings";
    case(2, &[], async |fleet| {
        stage(&fleet, &gated()).await;
        let (hub, production) = (&fleet.hub, &fleet.m[1]);
        hub.apply(&config_map("settings", 1)).await;
        hub.apply(&using("settings")).await;
        let staged = format!("{STAGED}, propagateDeps: true");
        fleet.apply_policy(DEPLOYMENT, "m1, m2", "", &staged).await;
        wait_for_rollout(&fleet).await;
        hub.delete(WEB).await;
        hub.delete(SETTINGS).await;
        production.wait_for_deletion(SETTINGS).await;

        hub.apply(&using("settings")).await;
        hub.wait_for_value(ROLLOUT, "/status/revision", 2).await;
        hub.apply(&config_map("settings", 2)).await;
        fleet.m[0]
            .wait_for_value(SETTINGS, "/data/value", "2")
            .await;
        production
            .wait_for_value(SETTINGS, "/data/value", "1")
            .await;
        hub.wait_for_text(ROLLOUT, "Waiting for the approval").await;
        hub.approve(&approval(3, "production")).await;
        production
            .wait_for_value(SETTINGS, "/data/value", "2")
            .await;
    });
}

#[test]
fn a_new_template_waits_for_its_strategy() {
    case(2, &[], async |fleet| {
        let (hub, production) = (&fleet.hub, &fleet.m[1]);
        hub.label(M1, "ring", "canary").await;
        hub.apply(&deployment("", APP)).await;
        fleet.apply_policy(DEPLOYMENT, "m1, m2", "", STAGED).await;
        production
            .assert_stays(WEB, "/metadata/name", Value::Null)
            .await;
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
    });
}

#[test]
fn a_canary_that_its_member_has_scaled_to_zero_proves_nothing() {
    case(2, &[], async |fleet| {
        stage(&fleet, &strategy("", "", "")).await;
        let (hub, canary) = (&fleet.hub, &fleet.m[0]);
        hub.apply(&deployment("replicas: 1", APP)).await;
        hub.label(WEB, "resourcetemplate.karmada.io/retain-replicas", "true")
            .await;
        fleet.apply_policy(DEPLOYMENT, "m1, m2", "", STAGED).await;
        wait_for_rollout(&fleet).await;
        canary.scale(WEB, 0).await;
        hub.wait_for_value(WEB, "/status/availableReplicas", 1)
            .await;

        hub.set_image("web", "next").await;
        canary.wait_for_value(WEB, IMAGE, "next").await;
        hub.wait_for_text(ROLLOUT, "no cluster of its stage has a pod")
            .await;
        fleet.m[1].assert_stays(WEB, IMAGE, "app").await;
        canary.scale(WEB, 1).await;
        fleet.m[1].wait_for_value(WEB, IMAGE, "next").await;
    });
}

#[test]
fn the_work_of_a_predecessor_in_a_dead_cluster_does_not_exempt_a_first_revision() {
    case(2, &[], async |fleet| {
        fleet.hub.apply(&deployment("", APP)).await;
        fleet.apply_policy(DEPLOYMENT, "m1", "", "").await;
        fleet.m[0].wait_for_object(WEB).await;
        fleet.disconnect(0);
        let hub = &fleet.hub;
        (hub.wait_for_condition(M1, "Ready", "Unknown")).await;
        hub.delete(WEB).await;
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
    });
}

#[test]
fn the_dependency_of_a_leaving_copy_changes_only_inside_the_window_of_its_stage() {
    const SETTINGS: &str = "v1/configmaps/settings";
    case(2, &[], async |fleet| {
        let closed = strategy("", "blackoutDates: ['2020-01-01/2099-01-01']", "");
        stage(&fleet, &closed).await;
        let (hub, production) = (&fleet.hub, &fleet.m[1]);
        hub.apply(&config_map("settings", 1)).await;
        hub.apply(&using("settings")).await;
        let kept =
            format!("{STAGED}, propagateDeps: true, failover: {{cluster: {{purgeMode: Never}}}}");
        fleet.apply_policy(DEPLOYMENT, "m1, m2", "", &kept).await;
        wait_for_rollout(&fleet).await;
        hub.drain(M2).await;
        hub.wait_for_text(&binding("web-deployment"), "suppressDeletion: false")
            .await;

        hub.patch(SETTINGS, json!({"data": {"value": "2"}})).await;
        let why = "m2 (the workload is leaving, and waits for the window of stage production";
        hub.wait_for_text(ROLLOUT, why).await;
        production.assert_stays(SETTINGS, "/data/value", "1").await;
        hub.apply(&strategy("", "", "")).await;
        production
            .wait_for_value(SETTINGS, "/data/value", "2")
            .await;
    });
}

#[test]
fn a_second_rejection_does_not_release_the_template_of_the_first() {
    const SETTINGS: &str = "v1/configmaps/settings";
    case(2, &[], async |fleet| {
        stage(&fleet, &gated()).await;
        let (hub, canary) = (&fleet.hub, &fleet.m[0]);
        hub.apply(&config_map("settings", 1)).await;
        hub.apply(&using("settings")).await;
        let staged = format!("{STAGED}, propagateDeps: true");
        fleet.apply_policy(DEPLOYMENT, "m1, m2", "", &staged).await;
        wait_for_rollout(&fleet).await;
        hub.set_image("web", "next").await;
        hub.wait_for_text(ROLLOUT, "approval of revision 2").await;
        hub.approve(&approval(2, "production, reject: true")).await;
        canary.wait_for_value(WEB, IMAGE, "app").await;

        hub.patch(SETTINGS, json!({"data": {"value": "2"}})).await;
        hub.wait_for_text(ROLLOUT, "approval of revision 3").await;
        hub.approve(&approval(3, "production, reject: true")).await;
        canary.wait_for_value(SETTINGS, "/data/value", "1").await;
        canary.assert_stays(WEB, IMAGE, "app").await;
        hub.wait_for_text(ROLLOUT, "Revision 3 was rejected").await;
    });
}
