//! The fields that a member's scalers, queues and webhooks control.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::json;

use super::fixture::{APP, Fleet, IMAGE, WEB, binding, deployment};

const REPLICAS: &str = "/spec/replicas";

async fn start(replicas: u8) -> Fleet {
    let fleet = Fleet::start(1).await;
    fleet
        .hub
        .apply(&deployment(&format!("replicas: {replicas}"), APP))
        .await;
    fleet.apply_policy("apps/v1/Deployment", "m1", "", "").await;
    fleet.hub.wait_for_available("web", replicas.into()).await;
    fleet
}

async fn scale_as(fleet: &Fleet, manager: &str, replicas: u8) {
    let patch = json!({"spec": {"replicas": replicas}});
    fleet.m[0]
        .run(&format!(
            "patch deployment web --subresource=scale --field-manager={manager} -p {patch}"
        ))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_count_that_a_user_changes_is_delivered_once_beside_an_autoscaler() {
    let fleet = start(1).await;
    let (hub, member) = (&fleet.hub, &fleet.m[0]);
    member.run("autoscale deployment web --min=1 --max=9").await;
    scale_as(&fleet, "kube-controller-manager", 4).await;
    member.assert_stays(WEB, REPLICAS, 4).await;

    hub.run("scale deployment web --replicas=2").await;
    member.wait_for_value(WEB, REPLICAS, 2).await;
    scale_as(&fleet, "kube-controller-manager", 3).await;
    hub.run("set image deployment/web app=app:2").await;
    member.wait_for_value(WEB, IMAGE, "app:2").await;
    member.assert_stays(WEB, REPLICAS, 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_workload_that_keda_has_stopped_stays_at_zero_through_an_edit() {
    let fleet = start(2).await;
    let member = &fleet.m[0];
    member.run("autoscale deployment web --min=1 --max=9").await;
    let owner = json!({"apiVersion": "keda.sh/v1alpha1", "kind": "ScaledObject", "name": "web", "uid": "1"});
    member
        .patch(
            "autoscaling/v2/horizontalpodautoscalers/web",
            json!({"metadata": {"ownerReferences": [owner]}}),
        )
        .await;
    scale_as(&fleet, "keda", 0).await;
    fleet.hub.run("set image deployment/web app=app:2").await;
    member.wait_for_value(WEB, IMAGE, "app:2").await;
    member.assert_stays(WEB, REPLICAS, 0).await;
    fleet
        .hub
        .run("rollout status deployment/web --timeout=30s")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_that_its_queue_has_admitted_is_not_suspended_again() {
    const JOB: &str = "batch/v1/jobs/train";
    let fleet = Fleet::start(1).await;
    let member = &fleet.m[0];
    fleet.hub.apply(&format!(
        "{{apiVersion: batch/v1, kind: Job, metadata: {{name: train, labels: {{kueue.x-k8s.io/queue-name: gpus}}}},
          spec: {{suspend: true, template: {{spec: {{restartPolicy: Never, nodeSelector: {{pool: none}}, {APP}}}}}}}}}"
    )).await;
    fleet.apply_policy("batch/v1/Job", "m1", "", "").await;
    member.wait_for_value(JOB, "/spec/suspend", true).await;

    member
        .run(r#"patch job train --field-manager=kueue -p {"spec":{"suspend":false}}"#)
        .await;
    fleet.hub.run("annotate job train note=edited").await;
    member.wait_for_text(JOB, "edited").await;
    member.assert_stays(JOB, "/spec/suspend", false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn scaling_keeps_what_a_webhook_has_changed_at_the_creation() {
    let fleet = Fleet::start(1).await;
    let (hub, member) = (&fleet.hub, &fleet.m[0]);
    let mirror = |request: serde_json::Value| async move {
        if request["operation"] != "CREATE" || request["kind"]["kind"] != "Deployment" {
            return json!({"allowed": true});
        }
        let patch = json!([{"op": "replace", "path": IMAGE, "value": "mirror/app"}]);
        json!({"allowed": true, "patchType": "JSONPatch", "patch": STANDARD.encode(patch.to_string())})
    };
    fleet.install_webhook(mirror).await;
    hub.apply(&deployment("replicas: 1", APP)).await;
    fleet.apply_policy("apps/v1/Deployment", "m1", "", "").await;
    hub.wait_for_available("web", 1).await;

    for replicas in [2, 1] {
        hub.run(&format!("scale deployment web --replicas={replicas}"))
            .await;
        member.wait_for_value(WEB, REPLICAS, replicas).await;
        hub.wait_for_condition(&binding("web-deployment"), "Ready", "True")
            .await;
        assert_eq!(member.field(WEB, IMAGE).await, "mirror/app");
    }
    hub.run("set image deployment/web app=app:2").await;
    member.wait_for_value(WEB, IMAGE, "app:2").await;
}
