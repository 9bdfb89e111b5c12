//! FederatedResourceQuotas limit what a namespace requests in the whole fleet.

use serde_json::{Value, json};

use super::{assert_contains, override_policy};
use crate::e2e::delivery::fixture::{DIVIDED, Fleet, WEB, binding, workload};

const QUOTA: &str = "policy.karmada.io/v1alpha1/federatedresourcequotas/team";
const LATE: &str = "apps/v1/deployments/late";
const POD: &str = "containers: [{name: app, image: app, resources: {requests: {cpu: 100m}}}]";

fn quota(spec: &str) -> String {
    format!(
        "{{apiVersion: policy.karmada.io/v1alpha1, kind: FederatedResourceQuota, metadata: {{name: team}}, spec: {{{spec}}}}}"
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn growth_waits_for_quota_and_shrinking_always_works() {
    let fleet = Fleet::start(1).await;
    let (hub, m1) = (&fleet.hub, &fleet.m[0]);
    hub.grant("alice", "admin").await;
    assert_contains(
        &hub.apply_as("alice", &quota("overall: {cpu: 9}"))
            .await
            .unwrap_err(),
        "Forbidden",
    );
    hub.apply(&quota("overall: {cpu: 400m}")).await;
    fleet
        .apply_policy("apps/v1/Deployment", "m1", DIVIDED, "")
        .await;
    hub.apply(&workload("Deployment", "web", "replicas: 3", POD))
        .await;
    hub.wait_for_value(QUOTA, "/status/overallUsed/cpu", "300m")
        .await;

    hub.apply(&workload("Deployment", "late", "replicas: 2", POD))
        .await;
    hub.run("scale deployment web --replicas=5").await;
    for name in ["late-deployment", "web-deployment"] {
        let message = hub
            .wait_for_condition(&binding(name), "Scheduled", "False")
            .await;
        assert_contains(&message, "FederatedResourceQuota team limits cpu to 400m");
    }
    m1.wait_for_object(WEB).await;
    tokio::join!(
        m1.assert_stays(WEB, "/spec/replicas", 3),
        m1.assert_stays(LATE, "/spec", Value::Null)
    );

    hub.run("scale deployment web --replicas=2").await;
    m1.wait_for_value(LATE, "/spec/replicas", 2).await;
    hub.wait_for_value(QUOTA, "/status/overallUsed/cpu", "400m")
        .await;

    // An override is no way around the quota.
    let raise = "plaintext: [{path: /spec/template/spec/containers/0/resources/requests/cpu, operator: replace, value: 200m}]";
    hub.apply(&override_policy(
        "OverridePolicy",
        "apps/v1/Deployment",
        raise,
    ))
    .await;
    hub.wait_for_condition(&binding("late-deployment"), "Scheduled", "False")
        .await;
    m1.assert_stays(
        LATE,
        "/spec/template/spec/containers/0/resources/requests/cpu",
        "100m",
    )
    .await;
    hub.run("delete overridepolicy o").await;

    // A quota below the usage stops nothing that runs, and a raised one wakes what waits.
    hub.apply(&quota("overall: {cpu: 50m}")).await;
    hub.run("scale deployment web --replicas=1").await;
    m1.wait_for_value(WEB, "/spec/replicas", 1).await;
    hub.run("scale deployment late --replicas=3").await;
    hub.wait_for_text(&binding("late-deployment"), "limits cpu to 50m")
        .await;
    hub.apply(&quota("overall: {cpu: 1}")).await;
    m1.wait_for_value(LATE, "/spec/replicas", 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn quota_is_not_freed_while_the_pods_still_run() {
    let fleet = Fleet::start(1).await;
    let hub = &fleet.hub;
    hub.apply(&quota("overall: {cpu: 200m}")).await;
    fleet
        .apply_policy("apps/v1/Deployment", "m1", DIVIDED, "")
        .await;
    hub.apply(&workload("Deployment", "web", "replicas: 2", POD))
        .await;
    fleet.m[0].wait_for_object(WEB).await;
    let assert_usage = async |held: &str, expected: &str| {
        hub.wait_for_text(&binding("web-deployment"), held).await;
        let usage = hub
            .field(
                &binding("web-deployment"),
                "/metadata/annotations/placement.evenkeel.io~1memory",
            )
            .await;
        assert_contains(usage.as_str().unwrap(), expected);
    };
    hub.apply(&workload(
        "Deployment",
        "web",
        "replicas: 30",
        &POD.replace("100m", "10m"),
    ))
    .await;
    // The smaller pods fit at the earlier size, and replace the others.
    assert_usage("QuotaExceeded", r#""cpu":"20m""#).await;
    let requested = "/spec/template/spec/containers/0/resources/requests/cpu";
    fleet.m[0].wait_for_value(WEB, requested, "10m").await;
    assert_eq!(fleet.m[0].field(WEB, "/spec/replicas").await, 2);

    hub.apply(&workload("Deployment", "web", "replicas: 2", POD))
        .await;
    fleet.m[0].wait_for_value(WEB, requested, "100m").await;
    fleet
        .apply_policy(
            "apps/v1/Deployment",
            "m1",
            DIVIDED,
            "suspension: {dispatching: true}",
        )
        .await;
    hub.wait_for_text(&binding("web-deployment"), "dispatching")
        .await;
    hub.run("scale deployment web --replicas=1").await;
    assert_usage(r#"{"name":"m1","replicas":1}"#, r#""cpu":"200m""#).await;

    hub.apply(&override_policy(
        "OverridePolicy",
        "apps/v1/Deployment",
        "plaintext: [{path: /spec/replicas, operator: remove}]",
    ))
    .await;
    fleet
        .apply_policy("apps/v1/Deployment", "m1", DIVIDED, "")
        .await;
    hub.wait_for_value(QUOTA, "/status/overallUsed/cpu", "100m")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn workloads_that_arrive_together_do_not_overrun_a_quota() {
    let fleet = Fleet::start(1).await;
    let hub = &fleet.hub;
    hub.apply(&quota("overall: {pods: 3}")).await;
    let workloads: Vec<_> = (0..12)
        .map(|i| workload("Deployment", &format!("w{i}"), "replicas: 1", POD))
        .collect();
    hub.apply(&workloads.join("\n---\n")).await;
    fleet
        .apply_policy(
            "apps/v1/Deployment",
            "m1",
            DIVIDED,
            "suspension: {dispatching: true}",
        )
        .await;
    let nine_wait = |list: &Value| {
        list.to_string()
            .matches(r#""reason":"QuotaExceeded""#)
            .count()
            == 9
    };
    hub.wait_until(
        "work.karmada.io/v1alpha2/resourcebindings",
        "nine workloads wait",
        nine_wait,
    )
    .await;
    hub.wait_for_value(QUOTA, "/status/overallUsed/pods", "3")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_static_assignment_becomes_a_resource_quota_in_its_member() {
    let fleet = Fleet::start(1).await;
    let (hub, m1) = (&fleet.hub, &fleet.m[0]);
    let assigned = |cpu| {
        quota(&format!(
            "overall: {{cpu: 2}}, staticAssignments: [{{clusterName: m1, hard: {{cpu: {cpu}}}}}]"
        ))
    };
    assert_contains(
        &hub.try_with("apply -f -", &assigned(3)).await.stderr,
        "spec.overall[cpu]",
    );
    hub.apply(&assigned(1)).await;
    m1.wait_for_value("v1/resourcequotas/team", "/spec/hard/cpu", "1")
        .await;
    let reported = json!([{"clusterName": "m1", "hard": {"cpu": "1"}, "used": {"cpu": "0"}}]);
    hub.wait_for_value(QUOTA, "/status/aggregatedStatus", reported)
        .await;
    hub.run("delete federatedresourcequota team").await;
    m1.wait_for_deletion("v1/resourcequotas/team").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quota_counts_every_kind_with_pods_and_the_defaults_of_the_member() {
    let fleet = Fleet::start(1).await;
    let (hub, m1) = (&fleet.hub, &fleet.m[0]);
    let kinds = "apps/v1/Deployment apps/v1/DaemonSet batch/v1/CronJob";
    fleet.apply_policy(kinds, "m1", "", "").await;
    hub.apply(&quota("overall: {cpu: 9, limits.cpu: 9}")).await;
    m1.run("create namespace $NS").await;
    m1.apply(
        "{apiVersion: v1, kind: LimitRange, metadata: {name: defaults},
        spec: {limits: [{type: Container, default: {cpu: 300m}, defaultRequest: {cpu: 50m}}]}}",
    )
    .await;
    hub.run("create deployment web --image=app --replicas=2")
        .await;
    hub.wait_for_value(
        QUOTA,
        "/status/overallUsed",
        json!({"cpu": "100m", "limits.cpu": "600m"}),
    )
    .await;

    hub.run("delete deployment web").await;
    hub.apply(&format!(
        "{{apiVersion: batch/v1, kind: CronJob, metadata: {{name: report}}, spec: {{schedule: '0 0 29 2 *',
          jobTemplate: {{spec: {{parallelism: 3, template: {{spec: {{restartPolicy: Never, {POD}}}}}}}}}}}}}"
    )).await;
    hub.wait_for_value(QUOTA, "/status/overallUsed/cpu", "300m")
        .await;

    hub.apply(&quota("overall: {cpu: 350m}")).await;
    hub.apply(&workload("DaemonSet", "logs", "", POD)).await;
    hub.wait_for_text(&binding("logs-daemonset"), "limits cpu to 350m")
        .await;
    assert_eq!(m1.get("apps/v1/daemonsets/logs").await, Value::Null);
}
