//! Configuration that pods read at their start, and what stops work.

use super::*;

const SETTINGS: &str = "v1/configmaps/settings";
const GENERATION: &str = "/metadata/generation";
const POD: &str = "/spec/template";

async fn start(fleet: &Fleet, workload: &str) {
    stage(fleet, &strategy("", "requireApproval: true", "")).await;
    fleet.hub.apply(&config_map("settings", 1)).await;
    fleet.hub.apply(workload).await;
    fleet
        .apply_policy(
            DEPLOYMENT,
            "m1, m2",
            "",
            &format!("{STAGED}, propagateDeps: true"),
        )
        .await;
    wait_for_rollout(fleet).await;
}

#[test]
fn an_edit_of_the_environment_replaces_the_pods_stage_by_stage_and_a_rollback_brings_the_old_ones_back()
 {
    case(2, &[], async |fleet| {
        let hub = &fleet.hub;
        let canary = &fleet.m[0];
        let production = &fleet.m[1];
        start(&fleet, &using("settings")).await;
        let first = canary.field(WEB, POD).await;
        hub.apply(&config_map("settings", 2)).await;
        hub.wait_for_text(ROLLOUT, "approval of revision 2").await;
        assert_ne!(canary.field(WEB, POD).await, first);
        assert_eq!(canary.field(WEB, "/status/observedGeneration").await, 2);
        hub.approve(&approval(2, "production, reject: true")).await;
        canary.wait_for_value(WEB, POD, first).await;
        assert_eq!(canary.field(SETTINGS, "/data/value").await, "1");
        assert_eq!(production.field(WEB, GENERATION).await, 1);

        hub.apply(&config_map("settings", 3)).await;
        hub.wait_for_text(ROLLOUT, "approval of revision 3").await;
        hub.approve(&approval(3, "production")).await;
        production.wait_for_value(WEB, GENERATION, 2).await;
        assert_eq!(production.field(SETTINGS, "/data/value").await, "3");
        wait_for_rollout(&fleet).await;

        // Neither a label nor the end of the strategy changes what the pods read.
        hub.label(SETTINGS, "chart", "2").await;
        hub.wait_for_text(ROLLOUT, "approval of revision 4").await;
        fleet
            .apply_policy(DEPLOYMENT, "m1, m2", "", "propagateDeps: true")
            .await;
        production
            .wait_for_value(SETTINGS, "/metadata/labels/chart", "2")
            .await;
        production.assert_stays(WEB, GENERATION, 2).await;
        assert_eq!(canary.field(WEB, GENERATION).await, 4);
    });
}

#[test]
fn only_what_a_running_pod_cannot_see_change_replaces_it() {
    let volume = "volumes: [{name: v, configMap: {name: settings}}]";
    let variable = |key: &str| {
        format!(
            "containers: [{{name: app, image: app, env: [{{name: A, valueFrom: {{configMapKeyRef: {{name: settings, key: {key}, optional: true}}}}}}]}}]"
        )
    };
    let mounting = |more: &str| {
        format!(
            "{volume}, containers: [{{name: app, image: app, volumeMounts: [{{name: v, mountPath: /v, {more}}}]}}]"
        )
    };
    for (pod, generation) in [
        (variable("value"), 2),
        (variable("other"), 1),
        (mounting("subPath: value"), 2),
        (mounting(""), 1),
        (
            format!(
                "{volume}, {APP}, initContainers: [{{name: init, image: app, volumeMounts: [{{name: v, mountPath: /v}}]}}]"
            ),
            2,
        ),
    ] {
        case(2, &[], async |fleet| {
            start(&fleet, &deployment("replicas: 1", &pod)).await;
            fleet.hub.apply(&config_map("settings", 2)).await;
            fleet
                .hub
                .wait_for_text(ROLLOUT, "approval of revision 2")
                .await;
            assert_eq!(fleet.m[0].field(WEB, GENERATION).await, generation, "{pod}");
        });
    }
}

#[test]
fn the_suspension_of_a_cron_job_waits_for_no_stage_and_survives_a_rollback() {
    const REPORT: &str = "batch/v1/cronjobs/report";
    const REPORT_ROLLOUT: &str = "rollout.evenkeel.io/v1alpha1/stagedrollouts/report-cronjob";
    case(2, &[], async |fleet| {
        let hub = &fleet.hub;
        stage(&fleet, &strategy("", "requireApproval: true", "")).await;
        hub.apply(&format!("{{apiVersion: batch/v1, kind: CronJob, metadata: {{name: report}},
            spec: {{schedule: '0 0 1 1 *', jobTemplate: {{spec: {{template: {{spec: {{restartPolicy: Never, {APP}}}}}}}}}}}}}")).await;
        fleet
            .apply_policy("batch/v1/CronJob", "m1, m2", "", STAGED)
            .await;
        hub.wait_for_value(REPORT_ROLLOUT, "/status/phase", "Succeeded")
            .await;
        hub.patch(REPORT, json!({"spec": {"schedule": "0 0 2 1 *"}}))
            .await;
        hub.wait_for_text(REPORT_ROLLOUT, "approval of revision 2")
            .await;
        hub.patch(REPORT, json!({"spec": {"suspend": true}})).await;
        fleet.m[1]
            .wait_for_value(REPORT, "/spec/suspend", true)
            .await;
        assert_eq!(
            fleet.m[1].field(REPORT, "/spec/schedule").await,
            "0 0 1 1 *"
        );

        hub.approve(
            &approval(2, "production, reject: true").replace("web-deployment", "report-cronjob"),
        )
        .await;
        fleet.m[0]
            .wait_for_value(REPORT, "/spec/schedule", "0 0 1 1 *")
            .await;
        assert_eq!(fleet.m[0].field(REPORT, "/spec/suspend").await, true);
        hub.patch(REPORT, json!({"spec": {"suspend": false}})).await;
        fleet.m[1]
            .wait_for_value(REPORT, "/spec/suspend", false)
            .await;
        assert_eq!(hub.field(REPORT_ROLLOUT, "/status/revision").await, 2);
    });
}

#[test]
fn the_pause_of_a_deployment_waits_for_no_stage_and_keeps_no_rollback_from_its_pods() {
    const PAUSED: &str = "/spec/paused";
    case(2, &[], async |fleet| {
        let hub = &fleet.hub;
        start(&fleet, &using("settings")).await;
        hub.set_image("web", "next").await;
        hub.wait_for_text(ROLLOUT, "approval of revision 2").await;
        for value in [json!(true), Value::Null, json!(true)] {
            hub.patch(WEB, json!({"spec": {"paused": value}})).await;
            for member in &fleet.m {
                member.wait_for_value(WEB, PAUSED, value.clone()).await;
            }
        }
        assert_eq!(hub.field(ROLLOUT, "/status/revision").await, 2);
        hub.approve(&approval(2, "production, reject: true")).await;
        fleet.m[0].wait_for_value(WEB, IMAGE, "app").await;
        assert_eq!(fleet.m[0].field(WEB, PAUSED).await, Value::Null);
    });
}
