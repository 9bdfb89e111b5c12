//! Metric checks and the preflight. In the model, the image `v2` has a high error rate, and `m2` rejects `v3`.

use super::*;

pub(super) const PROVIDER: &str =
    "{apiVersion: rollout.evenkeel.io/v1alpha1, kind: MetricProvider, metadata: {name: local},
    spec: {service: {namespace: monitoring, name: prometheus, port: 9090}}}";
const FAILURES: &str = "/status/checks/0/failures";

async fn start(fleet: &Fleet, canary: &str, spec: &str) {
    stage(fleet, &strategy(canary, "", spec)).await;
    fleet.hub.apply(&deployment("replicas: 1", APP)).await;
    fleet.apply_policy(DEPLOYMENT, "m1, m2", "", STAGED).await;
    wait_for_rollout(fleet).await;
}

pub(super) fn checked(soak: &str, failure_limit: u32) -> String {
    format!(
        "soak: {soak}, checks: [{{name: errors, provider: local, query: 'errors{{app=\"${{workload.name}}\"}}', max: 0.1, interval: 15s, failureLimit: {failure_limit}}}]"
    )
}

#[test]
fn a_restart_loses_no_failed_measurement() {
    case(2, &[], async |fleet| {
        let hub = &fleet.hub;
        hub.apply(PROVIDER).await;
        start(&fleet, &checked("1h", 2), "").await;
        hub.set_image("web", "web:v2-fast").await;
        hub.wait_for_value(ROLLOUT, FAILURES, 2).await;
        let first = hub.field(ROLLOUT, "/status/checks/0/measurements/0").await;
        fleet.restart_control_plane().await;
        assert_eq!(hub.field(ROLLOUT, FAILURES).await, 2);
        hub.wait_for_value(ROLLOUT, "/status/phase", "RolledBack")
            .await;
        hub.wait_for_text(
            ROLLOUT,
            "the check errors has failed 3 times: 1 is above 0.1",
        )
        .await;
        assert_eq!(
            hub.field(ROLLOUT, "/status/checks/0/measurements/0").await,
            first
        );
        fleet.m[0].wait_for_value(WEB, IMAGE, "app").await;
        assert_eq!(fleet.m[1].field(WEB, "/metadata/generation").await, 1);
    });
}

#[test]
fn a_stage_without_data_neither_passes_nor_fails() {
    case(2, &[], async |fleet| {
        let hub = &fleet.hub;
        start(&fleet, &checked("20s", 0), "progressDeadline: 20s").await;
        hub.set_image("web", "web:v1-fast").await;
        hub.wait_for_text(
            &binding("web-deployment"),
            "the MetricProvider local does not exist",
        )
        .await;
        fleet.m[1].assert_stays(WEB, IMAGE, "app").await;
        fleet.m[0].assert_stays(WEB, IMAGE, "web:v1-fast").await;
        hub.apply(PROVIDER).await;
        fleet.m[1].wait_for_value(WEB, IMAGE, "web:v1-fast").await;
    });
}

#[test]
fn a_rejection_keeps_a_revision_from_the_canary_and_a_dead_cluster_does_not() {
    case(2, &[], async |fleet| {
        let hub = &fleet.hub;
        start(&fleet, "", "preflight: true").await;
        hub.set_image("web", "web:v3-fast").await;
        hub.wait_for_text(&binding("web-deployment"), "the image is not signed")
            .await;
        hub.scale(WEB, 2).await;
        fleet.m[0].wait_for_value(WEB, "/spec/replicas", 2).await;
        fleet.restart_control_plane().await;
        fleet.m[0].assert_stays(WEB, IMAGE, "app").await;

        fleet.disconnect(1);
        hub.set_image("web", "web:v7-fast").await;
        fleet.m[0].wait_for_value(WEB, IMAGE, "web:v7-fast").await;
        hub.wait_for_event(
            "Deployment",
            "RolloutUnstaged",
            "has had no preflight in m2",
        )
        .await;
    });
}
