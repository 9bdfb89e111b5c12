//! A FederatedResourceQuota counts what a member's ResourceQuota counts.

use evenkeel_shared::quantity::Quantity;
use serde_json::Value;

use super::policy;
use crate::e2e::{
    delivery::fixture::{Fleet, WEB, binding, deployment},
    trust::assert_contains,
};

const QUOTA: &str = "policy.karmada.io/v1alpha1/federatedresourcequotas/q";

fn quota(cpus: u32) -> String {
    format!(
        "{{apiVersion: policy.karmada.io/v1alpha1, kind: FederatedResourceQuota, metadata: {{name: q}}, spec: {{overall: {{cpu: {cpus}}}}}}}"
    )
}

fn container(name: &str, resources: &str, more: &str) -> String {
    format!("{{name: {name}, image: app, resources: {{{resources}}}, {more}}}")
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_are_counted_as_by_the_quota_of_kube_apiserver() {
    let fleet = Fleet::start(1).await;
    let (hub, m1) = (&fleet.hub, &fleet.m[0]);
    hub.apply(&[quota(1000), policy("web", "", "")].join("\n---\n"))
        .await;
    let cpu =
        |name: &str, amount: &str| container(name, &format!("requests: {{cpu: {amount}}}"), "");
    let sidecar = container("sidecar", "requests: {cpu: 110m}", "restartPolicy: Always");
    let (plain, bare) = (cpu("app", "10m"), container("app", "", ""));
    let pods = [
        format!(
            "containers: [{plain}, {}]",
            container("other", "limits: {cpu: 7m}", "")
        ),
        format!("containers: [{plain}], initContainers: [{sidecar}]"),
        format!(
            "containers: [{plain}], initContainers: [{sidecar}, {}]",
            cpu("init", "200m")
        ),
        format!(
            "containers: [{plain}], initContainers: [{}, {sidecar}]",
            cpu("init", "201m")
        ),
        format!("containers: [{bare}], resources: {{limits: {{cpu: 300m}}}}"),
        format!("containers: [{plain}], resources: {{limits: {{cpu: 300m}}}}"),
        format!(
            "containers: [{plain}], resources: {{requests: {{cpu: 50m}}, limits: {{cpu: 300m}}}}"
        ),
        format!("containers: [{}]", cpu("app", "'0.0001'")),
        format!("containers: [{plain}], runtimeClassName: $NS, overhead: {{cpu: 25m}}"),
    ];
    m1.apply("{apiVersion: node.k8s.io/v1, kind: RuntimeClass, metadata: {name: $NS}, handler: h, overhead: {podFixed: {cpu: 25m}}}").await;
    fleet.members[0].delete_on_drop(&m1.path("/node.k8s.io/v1/runtimeclasses/$NS"));
    hub.apply(&deployment("replicas: 0", &pods[0])).await;
    m1.wait_for_object(WEB).await;
    // The member refuses each pod, and says what it has counted.
    m1.run("create quota none --hard=cpu=0").await;
    m1.wait_for_value("v1/resourcequotas/none", "/status/used/cpu", "0")
        .await;
    m1.wait_for_object("v1/serviceaccounts/default").await;
    for pod in &pods {
        let manifest =
            format!("{{apiVersion: v1, kind: Pod, metadata: {{name: p}}, spec: {{{pod}}}}}");
        let refusal = m1
            .try_with("create --dry-run=server -f -", &manifest)
            .await
            .stderr;
        let counted = refusal
            .split("requested: cpu=")
            .nth(1)
            .and_then(|rest| rest.split(',').next());
        let counted: Quantity = counted
            .unwrap_or_else(|| panic!("{pod}: {refusal}"))
            .parse()
            .unwrap();
        hub.run_with(
            "replace --validate=false -f -",
            &deployment("replicas: 1", pod),
        )
        .await;
        let is_same = |quota: &Value| {
            quota["status"]["overallUsed"]["cpu"]
                .as_str()
                .and_then(|used| used.parse().ok())
                == Some(counted)
        };
        hub.wait_until(QUOTA, &format!("{pod} uses {counted}"), is_same)
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quota_holds_what_an_override_hides_from_it() {
    let fleet = Fleet::start(1).await;
    let (hub, m1) = (&fleet.hub, &fleet.m[0]);
    hub.apply(&[quota(2), policy("web", "", "")].join("\n---\n"))
        .await;
    hub.apply(&deployment(
        "replicas: 1",
        &format!(
            "containers: [{}]",
            container("app", "requests: {cpu: 700m}", "")
        ),
    ))
    .await;
    m1.wait_for_object(WEB).await;
    let cpu = "/spec/template/spec/containers/0/resources/requests/cpu";
    for (path, value, expected) in [
        (cpu, "\"3 \"", "the workload needs 3,"),
        ("/spec/replicas", "3.0", "the workload needs 2100m"),
        (
            cpu,
            "\"lots\"",
            "cannot count the manifest for m1: cpu is \"lots\"",
        ),
        (
            "/spec/replicas",
            "\"3\"",
            "cannot count the manifest for m1: /spec/replicas is \"3\"",
        ),
    ] {
        // kubectl would turn 3.0 into 3.
        let object = format!(
            r#"{{"apiVersion": "policy.karmada.io/v1alpha1", "kind": "OverridePolicy", "metadata": {{"name": "o"}}, "spec": {{
              "overrideRules": [{{"overriders": {{"plaintext": [{{"path": "{path}", "operator": "replace", "value": {value}}}]}}}}],
              "resourceSelectors": [{{"apiVersion": "apps/v1", "kind": "Deployment"}}]}}}}"#
        );
        let objects = evenkeel_tests::real::objects::Objects(fleet.control_plane.client().await);
        let collection = hub.path("policy.karmada.io/v1alpha1/overridepolicies");
        objects
            .create(&collection, &serde_json::from_str(&object).unwrap())
            .await
            .unwrap();
        assert_contains(
            &hub.wait_for_condition(&binding("web-deployment"), "Scheduled", "False")
                .await,
            expected,
        );
        assert_eq!(
            (
                m1.field(WEB, "/spec/replicas").await,
                m1.field(WEB, cpu).await
            ),
            (1.into(), "700m".into())
        );
        hub.run("delete overridepolicy o").await;
        hub.wait_for_condition(&binding("web-deployment"), "Scheduled", "True")
            .await;
    }
}
