//! Dry runs that the members' own admission answers.

use evenkeel_tests::harness::{eventually, manifests::own_policy};
use serde_json::Value;

use super::{
    IMAGE, ROLLOUT,
    stages::{start, wait_for_rollout},
    strategy,
};
use crate::e2e::{
    delivery::fixture::{
        APP, Fleet, SETTLE_TIMEOUT, STAGED, WEB, binding, deployment, widget_crd, workload,
    },
    operations::{assert_has, remote},
};

const ADMISSION: &str = "/apis/admissionregistration.k8s.io/v1";
/// Rejects the pods of the image `unsigned`, and not their Deployment.
const SIGNED_IMAGES: &str = r#"
{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicy, metadata: {name: $NS}, spec: {
  matchConstraints: {resourceRules: [{apiGroups: [''], apiVersions: [v1], operations: [CREATE], resources: [pods]}]},
  validations: [{expression: "object.spec.containers.all(one, one.image != 'unsigned')", message: the image is not signed}]}}
---
{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicyBinding, metadata: {name: $NS}, spec: {policyName: $NS,
  validationActions: [Deny], matchResources: {namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: $NS}}}}}"#;

async fn preflight(fleet: &Fleet, manifests: &str) -> Result<String, String> {
    let file = fleet.control_plane.folder.write("change.yaml", manifests);
    remote(
        &fleet.control_plane,
        &format!("preflight -n {} -f {}", fleet.hub.namespace, file.display()),
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn admission_in_the_last_stage_stops_a_revision_before_the_canary() {
    let fleet = start(&[], &strategy("", "", "preflight: true")).await;
    let (hub, canary, production) = (&fleet.hub, &fleet.m[0], &fleet.m[1]);
    hub.apply(&deployment("replicas: 1", APP)).await;
    fleet
        .apply_policy("apps/v1/Deployment", "m1, m2", "", STAGED)
        .await;
    wait_for_rollout(&fleet).await;
    for resource in [
        "validatingadmissionpolicies",
        "validatingadmissionpolicybindings",
    ] {
        fleet.members[1].delete_on_drop(&format!("{ADMISSION}/{resource}/{}", hub.namespace));
    }
    production.apply(SIGNED_IMAGES).await;
    canary
        .run("label namespace $NS pod-security.kubernetes.io/enforce=baseline")
        .await;

    let unsigned = deployment("replicas: 1", "containers: [{name: app, image: unsigned}]");
    let printed = eventually("the policy is in force", SETTLE_TIMEOUT, async || {
        preflight(&fleet, &unsigned).await.map_or_else(Ok, Err)
    })
    .await;
    assert_has(
        &printed,
        &[
            "in m2: its pods:",
            "the image is not signed",
            "1 accepted, 1 rejected, 0 unchecked.",
        ],
    );
    let privileged = workload(
        "Deployment",
        "new",
        "",
        &format!("{APP}, hostNetwork: true"),
    );
    assert_has(
        &preflight(&fleet, &privileged).await.unwrap_err(),
        &["in m1", "violates PodSecurity"],
    );
    let accepted = preflight(&fleet, &workload("Deployment", "new", "", APP)).await;
    assert_eq!(accepted.unwrap(), "2 accepted, 0 rejected, 0 unchecked.\n");
    for server in [hub, canary, production] {
        assert_eq!(server.get("apps/v1/deployments/new").await, Value::Null);
    }
    let request = format!(
        "{{apiVersion: rollout.evenkeel.io/v1alpha1, kind: Preflight, metadata: {{name: p}}, spec: {{apply: [{}]}}}}",
        unsigned.replace("{name: web}", "{name: web, namespace: $NS}")
    );
    let refused = hub
        .try_with("create --as=ann --validate=false -f -", &request)
        .await;
    assert_has(&refused.stderr, &["ann", "deployments"]);

    hub.apply(&unsigned).await;
    hub.wait_for_value(ROLLOUT, "/status/phase", "Paused").await;
    // The binding is written after the rollout.
    hub.wait_for_text(&binding("web-deployment"), "preflight is rejected")
        .await;
    let why = hub
        .wait_for_condition(&binding("web-deployment"), "Ready", "False")
        .await;
    assert_has(
        &why,
        &["preflight is rejected in m2", "the image is not signed"],
    );
    assert_eq!(canary.field(WEB, "/metadata/generation").await, 1);
    hub.run("set image deployment/web app=signed").await;
    production.wait_for_value(WEB, IMAGE, "signed").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn files_are_judged_as_their_apply_would_end() {
    let mut fleet = Fleet::start(1).await;
    fleet.install_widgets().await;
    let job = format!(
        "{{apiVersion: batch/v1, kind: Job, metadata: {{name: once}}, spec: {{template: {{spec: {{restartPolicy: Never, {APP}}}}}}}}}"
    );
    fleet
        .apply_policy("apps/v1/Deployment batch/v1/Job", "m1", "", "")
        .await;
    fleet.hub.apply(&job).await;
    fleet.m[0].wait_for_object("batch/v1/jobs/once").await;
    fleet.m[0]
        .wait_for_object("v1/serviceaccounts/default")
        .await;
    let web = |pod: &str| deployment("", &format!("{APP}, {pod}"));
    let account = "{apiVersion: v1, kind: ServiceAccount, metadata: {name: own}}";
    let class =
        "{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: own}, value: 1}";
    let namespace = "{apiVersion: v1, kind: Namespace, metadata: {name: $NS, labels: {pod-security.kubernetes.io/enforce: restricted}}}";
    let widget = "{apiVersion: $NS.test/v1, kind: Widget, metadata: {name: w}, spec: {shade: red}}";
    for (files, expected) in [
        ([&job, ""], "1 accepted, 0 rejected, 0 unchecked"),
        (
            [
                &web("volumes: [{name: v, secret: {secretName: s, defaultMode: 0644}}]"),
                "",
            ],
            "1 accepted",
        ),
        (
            [&web("serviceAccountName: own"), ""],
            "0 accepted, 1 rejected",
        ),
        (
            [&web("serviceAccountName: own"), account],
            "1 accepted, 0 rejected",
        ),
        ([&web("priorityClassName: own"), ""], "1 rejected"),
        (
            [&web("priorityClassName: own"), class],
            "the PriorityClass own does not exist yet",
        ),
        ([&web(""), namespace], "its namespace gets other labels"),
        (
            [&widget_crd("shade: {type: string}"), widget],
            "its CRD has yet to change",
        ),
    ] {
        let text = format!("---\n{}", files.join("\n---\n")).replace("$NS", &fleet.hub.namespace);
        assert_has(
            &preflight(&fleet, &text)
                .await
                .unwrap_or_else(|printed| printed),
            &[expected],
        );
    }
}

/// Lets only the controllers of Kubernetes create pods, and refuses a storage class.
const BY_CONTROLLERS: &str = r#"
{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicy, metadata: {name: $NS}, spec: {
  matchConstraints: {resourceRules: [{apiGroups: [''], apiVersions: [v1], operations: [CREATE], resources: [pods, persistentvolumeclaims]}]},
  validations: [{expression: "request.userInfo.username.startsWith('system:serviceaccount:kube-system:')", message: only for controllers},
    {expression: "!has(object.spec.storageClassName)", message: no such class}]}}
---
{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicyBinding, metadata: {name: $NS}, spec: {policyName: $NS,
  validationActions: [Deny], matchResources: {namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: $NS}}}}}"#;

#[tokio::test(flavor = "multi_thread")]
async fn a_preflight_tries_what_the_controllers_would_create_for_a_whole_chart() {
    let fleet = Fleet::start(1).await;
    let member = &fleet.m[0];
    let judged = async |manifests: &str| {
        preflight(&fleet, manifests)
            .await
            .unwrap_or_else(|printed| printed)
    };
    let requesting = |cpus: &str| {
        deployment(
            "replicas: 1",
            &format!(
                "containers: [{{name: app, image: app, resources: {{requests: {{cpu: {cpus}}}}}}}]"
            ),
        )
    };
    fleet
        .apply_policy(
            "apps/v1/Deployment apps/v1/StatefulSet v1/ConfigMap",
            "m1",
            "",
            "",
        )
        .await;
    fleet.hub.apply(&requesting("100m")).await;
    fleet.hub.wait_for_available("web", 1).await;
    member.run("create quota q --hard requests.cpu=150m").await;
    member
        .wait_for_value("v1/resourcequotas/q", "/status/used/requests.cpu", "100m")
        .await;
    for resource in [
        "validatingadmissionpolicies",
        "validatingadmissionpolicybindings",
    ] {
        fleet.members[0].delete_on_drop(&format!("{ADMISSION}/{resource}/{}", fleet.hub.namespace));
    }
    member.apply(BY_CONTROLLERS).await;

    let claims = "serviceName: db, volumeClaimTemplates: [{metadata: {name: data}, spec: {storageClassName: gold, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]";
    let printed = eventually("the policy is in force", SETTLE_TIMEOUT, async || {
        Some(judged(&workload("StatefulSet", "db", claims, APP)).await)
            .filter(|printed| printed.contains("no such class"))
            .ok_or("not yet".to_owned())
    })
    .await;
    assert_has(&printed, &["in m1: its claims:"]);
    assert_has(
        &judged(&requesting("150m")).await,
        &["1 accepted, 0 rejected"],
    );
    assert_has(
        &judged(&requesting("151m")).await,
        &["exceeded quota", "1 rejected"],
    );
    assert_has(
        &judged(&requesting("1").replace("apps/v1", "apps/v2")).await,
        &["Deployment web: no kind", "apps/v2"],
    );
    let after =
        |name: &str, other: &str| own_policy(name, "", &format!("dependsOn: [{{name: {other}}}]"));
    assert_has(
        &judged(&[after("a", "b"), after("b", "a")].join("\n---\n")).await,
        &["closes a cycle"],
    );

    let config_map = |index: usize, size: usize| {
        format!(
            "---\n{{apiVersion: v1, kind: ConfigMap, metadata: {{name: c{index}}}, data: {{text: {}}}}}\n",
            "a".repeat(size)
        )
    };
    let chart: String = (0..210)
        .map(|index| config_map(index, if index < 5 { 700_000 } else { 1 }))
        .collect();
    assert_has(
        &judged(&chart).await,
        &["210 accepted, 0 rejected, 0 unchecked"],
    );
    assert_has(
        &judged(&config_map(0, 1).repeat(2001)).await,
        &["the limit is 2000"],
    );
    assert_has(
        &judged(&config_map(0, 17 << 20)).await,
        &["the limit is 16 MiB"],
    );
}
