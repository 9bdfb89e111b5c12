//! What the control plane does without a member: validation, rights, warnings and schedules.

use http::Method;
use serde_json::json;

use super::{AUTOSCALER, CRON, TARGET, autoscaler, object};
use crate::e2e::{
    delivery::fixture::{APP, WEB, deployment},
    trust::{assert_contains, start_alone},
};

const YEARLY: &str = "name: new-year, schedule: '0 0 1 1 *', timeZone: Europe/Paris";

#[tokio::test(flavor = "multi_thread")]
async fn an_autoscaler_is_validated_and_its_author_must_be_allowed_to_scale() {
    let (control_plane, hub) = start_alone(&[]).await;
    let external = |fields: &str| {
        format!(
            "maxReplicas: 3, metrics: [{{type: External, external: {{metric: {{name: queue}}, {fields}}}}}]"
        )
    };
    for (spec, expected) in [
        (
            "minReplicas: 2".to_owned(),
            "spec.maxReplicas: Required value",
        ),
        (
            external("target: {type: Value, value: 5}"),
            "spec.metrics[0].external.scope: Required value: set Local if",
        ),
        (
            external("target: {type: Value, value: 5}, scope: Global"),
            "spec.metrics[0].external.scope: Unsupported value",
        ),
        (
            external("target: {type: Value, value: 0}, scope: Local"),
            "spec.metrics[0].external.target.value",
        ),
        (
            "maxReplicas: 3, behavior: {scaleUp: {tolerance: -1}}".to_owned(),
            "spec.behavior.scaleUp.tolerance",
        ),
    ] {
        assert_contains(
            &hub.try_with("apply -f -", &autoscaler(&spec)).await.stderr,
            expected,
        );
    }

    hub.run("create clusterrole author --verb=* --resource=federatedhpas,cronfederatedhpas")
        .await;
    hub.run("create clusterrole scaler --verb=update --resource=deployments/scale")
        .await;
    hub.grant("sam", "author").await;
    let valid = autoscaler("maxReplicas: 3");
    let bounds = object(
        "CronFederatedHPA",
        &format!(
            "scaleTargetRef: {{apiVersion: autoscaling.karmada.io/v1alpha1, kind: FederatedHPA, name: web}}, rules: [{{{YEARLY}, targetMaxReplicas: 9}}]"
        ),
    );
    let denial = r#"cannot update resource "deployments/scale" named "web""#;
    assert_contains(&hub.apply_as("sam", &valid).await.unwrap_err(), denial);
    hub.grant("kim", "edit").await;
    assert_eq!(hub.apply_as("kim", &valid).await.unwrap(), "");
    for denied in [&autoscaler("maxReplicas: 300"), &bounds] {
        assert_contains(&hub.apply_as("sam", denied).await.unwrap_err(), denial);
    }
    hub.grant("sam", "scaler").await;
    assert_eq!(hub.apply_as("sam", &bounds).await.unwrap(), "");
    assert_eq!(
        hub.field(
            AUTOSCALER,
            "/spec/metrics/0/resource/target/averageUtilization"
        )
        .await,
        80
    );
    assert_contains(
        &hub.wait_for_condition(AUTOSCALER, "AbleToScale", "False")
            .await,
        "Deployment web does not exist",
    );

    let own = format!(
        "{{apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {{name: own}}, spec: {{{TARGET}, maxReplicas: 3}}}}"
    );
    assert_contains(
        &hub.apply(&own).await,
        r#"Warning: the FederatedHPA "web" scales Deployment "web" too"#,
    );
    let warnings = hub
        .apply(&valid.replacen("{name: web}", "{name: second}", 1))
        .await;
    assert_contains(&warnings, r#"the HorizontalPodAutoscaler "own" scales"#);
    assert_contains(&warnings, "neither scales it until one is deleted");
    hub.wait_for_text(AUTOSCALER, "AmbiguousSelector").await;

    // Only an agent reports, and it learns of its own cluster only.
    let path = "/apis/autoscaling.evenkeel.io/v1alpha1/metricsreports";
    let report = json!({"apiVersion": "autoscaling.evenkeel.io/v1alpha1", "kind": "MetricsReport", "metadata": {"name": "other"}, "spec": {}});
    let response = control_plane
        .admin_endpoint()
        .once(Method::POST, path, Some(&report))
        .await
        .unwrap();
    assert_eq!(response.code, 403, "{}", response.text());
    let response = control_plane
        .agent_endpoint("own")
        .once(Method::POST, path, Some(&report))
        .await
        .unwrap();
    assert_eq!(
        response.json().unwrap()["metadata"]["name"],
        "own",
        "{}",
        response.text()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_time_that_has_passed_is_made_up_for_once() {
    let (mut control_plane, hub) = start_alone(&[]).await;
    let history = "/status/executionHistories/0";
    let miss = async || {
        let has_next = |cron: &serde_json::Value| {
            cron.pointer(&format!("{history}/nextExecutionTime"))
                .is_some()
        };
        let mut status =
            hub.wait_until(CRON, "it has a next time", has_next).await["status"].take();
        status["executionHistories"][0]["nextExecutionTime"] = "2019-12-31T23:00:00Z".into();
        hub.patch(&format!("{CRON}/status"), json!({"status": status}))
            .await;
    };
    hub.apply(&object(
        "CronFederatedHPA",
        &format!("{TARGET}, rules: [{{{YEARLY}, targetReplicas: 5}}]"),
    ))
    .await;
    miss().await;
    hub.wait_for_value(
        CRON,
        &format!("{history}/failedExecutions/0/message"),
        "Deployment web does not exist.",
    )
    .await;
    hub.wait_for_event("CronFederatedHPA", "FailedRescale", "new-year")
        .await;
    let status = control_plane
        .object("/evenkeel/reports/status")
        .await
        .unwrap();
    assert_contains(&status["problems"].to_string(), "ScheduledScalingFailed");

    hub.apply(&deployment("replicas: 0", APP)).await;
    miss().await;
    hub.wait_for_value(WEB, "/spec/replicas", 5).await;
    hub.wait_for_value(
        CRON,
        &format!("{history}/successfulExecutions/0/appliedReplicas"),
        5,
    )
    .await;
    hub.patch(WEB, json!({"spec": {"replicas": 2}})).await;
    control_plane.kill();
    control_plane.restart().await;
    hub.assert_stays(WEB, "/spec/replicas", 2).await;

    hub.apply(&autoscaler("maxReplicas: 3")).await;
    let target = "scaleTargetRef: {apiVersion: autoscaling.karmada.io/v1alpha1, kind: FederatedHPA, name: web}";
    hub.apply(&object(
        "CronFederatedHPA",
        &format!("{target}, rules: [{{{YEARLY}, targetMinReplicas: 6, targetMaxReplicas: 9}}]"),
    ))
    .await;
    miss().await;
    hub.wait_for_value(AUTOSCALER, "/spec/minReplicas", 6).await;
    assert_eq!(hub.field(AUTOSCALER, "/spec/maxReplicas").await, 9);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_schedule_that_cannot_succeed_is_warned_of() {
    let (_control_plane, hub) = start_alone(&[]).await;
    let schedule = |bounds: &str| {
        let target = "scaleTargetRef: {apiVersion: autoscaling.karmada.io/v1alpha1, kind: FederatedHPA, name: web}";
        object(
            "CronFederatedHPA",
            &format!("{target}, rules: [{{{YEARLY}, {bounds}}}]"),
        )
    };
    assert_contains(
        &hub.apply(&schedule("targetMinReplicas: 7")).await,
        "FederatedHPA \"web\" does not exist",
    );
    assert_contains(
        &hub.apply(&autoscaler("minReplicas: 2, maxReplicas: 6"))
            .await,
        "of 7 exceeds the maxReplicas of 6",
    );
    assert_contains(
        &hub.apply(&schedule("targetMinReplicas: 8")).await,
        "of 8 exceeds the maxReplicas of 6",
    );
    assert_contains(
        &hub.apply(&schedule("targetMaxReplicas: 1")).await,
        "of 1 is below the minReplicas of 2",
    );
    assert_eq!(
        hub.apply(&schedule("targetMinReplicas: 8, targetMaxReplicas: 9"))
            .await,
        ""
    );
}
