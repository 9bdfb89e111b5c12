//! Helm 3 and 4 with `--wait`, and the wildcard policies that propagate a release.

use serde_json::{Value, json};
use tokio::process::Command;

use crate::e2e::{
    clients::{installed_path, sources_dir},
    delivery::fixture::{DIVIDED, Fleet, binding, policy},
    trust::assert_contains,
};

const HELM_3: &str = "helm/helm";
pub(super) const HELM_4: &str = "helm4/helm";
const DEPLOYMENT: &str = "apps/v1/deployments/deployment";
const IMAGE: &str = "/spec/template/spec/containers/0/image";

/// Runs helm beside the test charts, and returns its error output if it fails.
pub(super) async fn run_helm(program: &str, fleet: &Fleet, arguments: &str) -> Result<(), String> {
    let output = Command::new(installed_path(program))
        .current_dir(sources_dir())
        .args(arguments.split(' '))
        .args(["--namespace", &fleet.members[0].namespace])
        .env("KUBECONFIG", fleet.control_plane.admin_kubeconfig())
        .env("HOME", fleet.control_plane.data_dir())
        .output()
        .await
        .unwrap();
    output
        .status
        .success()
        .then_some(())
        .ok_or_else(|| String::from_utf8_lossy(&output.stderr).into_owned())
}

/// Installs, upgrades, rolls back and uninstalls the chart. Each member is to run `replicas`.
async fn lifecycle(program: &str, fleet: &Fleet, placement: &str, spec: &str, replicas: i64) {
    let helm = async |fleet, arguments| run_helm(program, fleet, arguments).await;
    let (hub, role) = (&fleet.hub, "/rbac.authorization.k8s.io/v1/clusterroles/$NS");
    fleet
        .members
        .iter()
        .for_each(|member| member.delete_on_drop(&hub.path(role)));
    let selectors = "{apiVersion: '*', kind: '*', namespace: $NS},
        {apiVersion: '*', kind: '*', labelSelector: {matchLabels: {app.kubernetes.io/managed-by: Helm}}}";
    let release = policy(
        "ClusterPropagationPolicy",
        "shop",
        "*/*",
        "m1, m2",
        placement,
        spec,
    );
    assert_eq!(
        hub.apply(&release.replace("{apiVersion: '*', kind: '*'}", selectors))
            .await,
        ""
    );

    // As in a plain cluster, Helm 3 returns when the new pods are Ready, and old ones may still be counted.
    let assert_running = async |image: &str| {
        for member in &fleet.m {
            let deployment = member.get(DEPLOYMENT).await;
            let status = &deployment["status"];
            assert_eq!(deployment.pointer(IMAGE), Some(&json!(image)));
            assert_eq!(status["updatedReplicas"], replicas, "{status}");
            assert_eq!(status["readyReplicas"], status["replicas"], "{status}");
        }
        assert_eq!(hub.field(DEPLOYMENT, "/status/updatedReplicas").await, 2);
        (hub.wait_for_value(DEPLOYMENT, "/status/readyReplicas", 2)).await;
    };
    helm(fleet, "install shop ./release --wait --timeout 90s")
        .await
        .unwrap();
    assert_running("shop:1").await;
    let m1 = &fleet.m[0];
    m1.wait_for_object(role).await;
    assert!(
        m1.wait_for_object("v1/services/shop").await["spec"]["clusterIP"]
            .as_str()
            .unwrap()
            .starts_with("127.")
    );
    assert_eq!(
        m1.field("v1/secrets", "/items").await,
        json!([]),
        "Helm's records stay in the control plane"
    );

    helm(
        fleet,
        "upgrade shop ./release --set image=shop:2 --wait --timeout 90s",
    )
    .await
    .unwrap();
    assert_running("shop:2").await;
    assert_eq!(hub.field("batch/v1/jobs/migrate", IMAGE).await, "migrate:2");
    assert_contains(
        &helm(
            fleet,
            "upgrade shop ./release --set image=missing --no-hooks --wait --timeout 5s",
        )
        .await
        .unwrap_err(),
        if program == HELM_3 {
            "deadline exceeded"
        } else {
            "Deployment"
        },
    );
    helm(fleet, "rollback shop 1 --wait --timeout 90s")
        .await
        .unwrap();
    assert_running("shop:1").await;

    helm(fleet, "uninstall shop --wait --timeout 90s")
        .await
        .unwrap();
    for member in &fleet.m {
        member.wait_for_deletion(DEPLOYMENT).await;
        member.wait_for_deletion(role).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn helm_waits_for_a_duplicated_release() {
    lifecycle(
        HELM_4,
        &Fleet::start(2).await,
        "",
        "statusAggregation: Worst",
        2,
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn helm_waits_for_a_divided_release() {
    lifecycle(HELM_4, &Fleet::start(2).await, DIVIDED, "", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn helm_3_waits_for_a_divided_release() {
    lifecycle(HELM_3, &Fleet::start(2).await, DIVIDED, "", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_flag_is_the_default_of_status_aggregation() {
    use crate::e2e::delivery::fixture::{APP, WEB, deployment};
    let fleet = Fleet::with_flags(2, &["--status-aggregation", "Worst"]).await;
    let hub = &fleet.hub;
    hub.apply(&deployment("replicas: 2", APP)).await;
    fleet
        .apply_policy("apps/v1/Deployment", "m1, m2", "", "")
        .await;
    hub.run("rollout status deployment/web --timeout=60s").await;
    assert_eq!(hub.field(WEB, "/status/replicas").await, 2);
    fleet
        .apply_policy("apps/v1/Deployment", "m1, m2", "", "statusAggregation: Sum")
        .await;
    hub.wait_for_value(WEB, "/status/readyReplicas", 4).await;
    let invalid = hub
        .try_with(
            "apply -f -",
            &policy(
                "PropagationPolicy",
                "p",
                "v1/Pod",
                "m1",
                "",
                "statusAggregation: Best",
            ),
        )
        .await;
    assert_contains(
        &invalid.stderr,
        r#"spec.statusAggregation: Unsupported value: "Best""#,
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wildcard_yields_to_a_named_kind_and_selects_only_what_its_author_may_write() {
    let fleet = Fleet::start(1).await;
    let (hub, m1) = (&fleet.hub, &fleet.m[0]);
    hub.grant("alice", "edit").await;
    hub.run("create quota cap --hard=pods=2").await;
    hub.apply(&policy(
        "PropagationPolicy",
        "secrets",
        "v1/Secret",
        "m1",
        "",
        "",
    ))
    .await;
    let warnings = hub
        .apply_as(
            "alice",
            &policy("PropagationPolicy", "all", "*/*", "m1", "", ""),
        )
        .await
        .unwrap();
    assert_contains(
        &warnings,
        "applies only to the kinds that its author may write",
    );
    hub.run("create secret generic token").await;
    hub.run("create configmap settings").await;
    m1.wait_for_object("v1/configmaps/settings").await;
    hub.wait_for_value(
        &binding("token-secret"),
        "/metadata/annotations/propagationpolicy.karmada.io~1name",
        "secrets",
    )
    .await;
    for name in [
        "cap-resourcequota",
        "default-serviceaccount",
        "alice-edit-rolebinding",
    ] {
        assert_eq!(hub.get(&binding(name)).await, Value::Null, "{name}");
    }
    let everything = hub
        .try_with(
            "apply --dry-run=server -f -",
            &policy("ClusterPropagationPolicy", "all", "*/*", "m1", "", ""),
        )
        .await;
    assert_contains(&everything.stderr, "selects the objects of all namespaces");
}
