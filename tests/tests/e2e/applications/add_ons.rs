//! What a platform team puts into every cluster: charts with hooks, custom resources without a status, and the account `default`.

use futures::{StreamExt as _, TryStreamExt as _};
use kube::{
    Api,
    api::{WatchEvent, WatchParams},
};
use serde_json::{Value, json};

use super::{
    STATUS, WIDGET, WIDGETS,
    charts::{HELM_4, run_helm},
    crd, widget,
};
use crate::e2e::{
    delivery::fixture::{APP, Fleet, IMAGE, WEB, binding, deployment, policy},
    operations::remote,
    trust::assert_contains,
};

const CONTROLLER: &str = "apps/v1/deployments/controller";
const IN_KUBE_SYSTEM: &str = "/v1/namespaces/kube-system/configmaps/$NS";
const POLICY: &str = "{apiVersion: policy.karmada.io/v1alpha1, kind: ClusterPropagationPolicy, metadata: {name: add-ons}, spec: {
    resourceSelectors: [{apiVersion: '*', kind: '*', namespace: $NS},
        {apiVersion: '*', kind: '*', labelSelector: {matchLabels: {app.kubernetes.io/instance: ingress}}}],
    placement: {clusterAffinity: {labelSelector: {matchLabels: {add-ons: all}}}}}}";

/// Returns the Jobs and Deployments that the second member has created since a version, in their order.
async fn created_since(fleet: &Fleet, version: &str) -> Vec<String> {
    async fn watch<K>(fleet: &Fleet, version: &str, count: usize) -> Vec<(u64, String)>
    where
        K: kube::Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>,
        K: Clone + std::fmt::Debug + serde::de::DeserializeOwned,
    {
        let api = Api::<K>::namespaced(fleet.members[1].client.clone(), &fleet.hub.namespace);
        let parameters = WatchParams::default().timeout(60);
        let events = api.watch(&parameters, version).await.unwrap();
        let added = events.try_filter_map(async |event| {
            let WatchEvent::Added(object) = event else {
                return Ok(None);
            };
            let metadata = object.meta().clone();
            Ok(Some((
                metadata.resource_version.unwrap().parse().unwrap(),
                metadata.name.unwrap(),
            )))
        });
        added.take(count).try_collect().await.unwrap()
    }
    let mut created = watch::<k8s_openapi::api::batch::v1::Job>(fleet, version, 3).await;
    created.extend(watch::<k8s_openapi::api::apps::v1::Deployment>(fleet, version, 1).await);
    created.sort();
    created.into_iter().map(|(_, name)| name).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chart_reaches_a_later_cluster_with_its_hooks_and_stays_through_a_drain() {
    let mut fleet = Fleet::start(2).await;
    for member in &fleet.members {
        member.delete_on_drop(&fleet.hub.path(IN_KUBE_SYSTEM));
    }
    fleet.hub.run("label cluster m1 add-ons=all").await;
    fleet.hub.apply(POLICY).await;
    run_helm(
        HELM_4,
        &fleet,
        "install ingress ./add-on --wait --timeout 90s",
    )
    .await
    .unwrap();
    fleet.m[0].wait_for_object(IN_KUBE_SYSTEM).await;
    fleet
        .hub
        .wait_for_value("batch/v1/jobs", "/items", json!([]))
        .await;

    fleet.control_plane.restart().await;
    let (hub, m2) = (&fleet.hub, &fleet.m[1]);
    let version = m2.field("batch/v1/jobs", "/metadata/resourceVersion").await;
    hub.run("label cluster m2 add-ons=all").await;
    let created = created_since(&fleet, version.as_str().unwrap()).await;
    assert_eq!(created, ["zeroth", "second", "controller", "last"]);
    m2.wait_for_value("batch/v1/jobs", "/items", json!([]))
        .await;

    let uid = m2.field(CONTROLLER, "/metadata/uid").await;
    let drained = remote(&fleet.control_plane, "drain m2 --timeout=60s").await;
    assert_contains(&drained.unwrap(), "add-on");
    m2.assert_stays(CONTROLLER, "/metadata/uid", uid).await;

    run_helm(HELM_4, &fleet, "uninstall ingress --wait --timeout 90s")
        .await
        .unwrap();
    for member in &fleet.m {
        member.wait_for_deletion(CONTROLLER).await;
        member.wait_for_deletion(IN_KUBE_SYSTEM).await;
    }
    let secrets = "/v1/namespaces/karmada-system/secrets";
    hub.wait_until(secrets, "the hooks are dropped", |list| {
        !list.to_string().contains("helm-hooks-")
    })
    .await;
}

/// Returns an OverridePolicy with which a hook fails in the second member.
fn failing(hook: &str) -> String {
    format!(
        "{{apiVersion: policy.karmada.io/v1alpha1, kind: OverridePolicy, metadata: {{name: failing}}, spec: {{
          resourceSelectors: [{{apiVersion: batch/v1, kind: Job, name: {hook}}}],
          overrideRules: [{{targetCluster: {{clusterNames: [m2]}}, overriders: {{plaintext: [
            {{operator: add, path: /spec/activeDeadlineSeconds, value: 1}},
            {{operator: add, path: /spec/template/spec/nodeSelector, value: {{matches: nothing}}}}]}}}}]}}}}"
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_hook_holds_its_cluster_until_an_upgrade_passes_and_a_rollback_brings_its_hooks_back()
 {
    const FIRST_HOOK: &str = "batch/v1/jobs/zeroth";
    let fleet = Fleet::start(2).await;
    let (hub, m2) = (&fleet.hub, &fleet.m[1]);
    for member in &fleet.members {
        member.delete_on_drop(&hub.path(IN_KUBE_SYSTEM));
    }
    let helm = async |arguments| run_helm(HELM_4, &fleet, arguments).await;
    let upgrade = "upgrade --install ingress ./add-on --wait --timeout 90s";
    hub.run("label cluster m1 add-ons=all").await;
    hub.apply(POLICY).await;
    for arguments in [upgrade, upgrade, "rollback ingress 1"] {
        helm(arguments).await.unwrap();
    }
    hub.apply(&failing("zeroth")).await;
    hub.run("label cluster m2 add-ons=all").await;
    let bound = binding("controller-deployment");
    hub.wait_for_text(&bound, "zeroth, which has failed there")
        .await;
    assert_eq!(m2.field(FIRST_HOOK, IMAGE).await, "prepare:1");

    assert_contains(
        &helm(upgrade).await.unwrap_err(),
        "pre-upgrade hooks failed",
    );
    assert_eq!(m2.get(CONTROLLER).await, Value::Null);

    hub.apply(&failing("second")).await;
    helm(upgrade).await.unwrap();
    hub.wait_for_text(&bound, "second, which has failed there")
        .await;
    assert_eq!(m2.get(CONTROLLER).await, Value::Null);

    hub.run("delete overridepolicy failing").await;
    helm(upgrade).await.unwrap();
    m2.wait_for_object(CONTROLLER).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_add_on_leaves_a_removed_cluster_after_the_pods_of_its_workloads() {
    let fleet = Fleet::start(2).await;
    let (hub, m2) = (&fleet.hub, &fleet.m[1]);
    hub.run("label cluster m1 m2 add-ons=all").await;
    hub.apply(POLICY).await;
    hub.run("create deployment controller --image=app").await;
    hub.apply(
        &policy(
            "PropagationPolicy",
            "web",
            "apps/v1/Deployment",
            "m1, m2",
            "",
            "",
        )
        .replace("kind: 'Deployment'", "kind: Deployment, name: web"),
    )
    .await;
    let pod = "{labels: {app: web}, finalizers: [example.com/slow]}";
    hub.apply(&deployment("replicas: 1", APP).replace("{labels: {app: web}}", pod))
        .await;
    for address in [WEB, CONTROLLER] {
        fleet.wait_for_each(address, 1).await;
    }
    hub.run("delete cluster m2 --wait=false").await;
    m2.wait_for_text("v1/pods", "deletionTimestamp").await;
    m2.assert_stays(CONTROLLER, "/status/availableReplicas", 1)
        .await;
    for member in &fleet.m {
        for pod in member.field("v1/pods", "/items").await.as_array().unwrap() {
            let address = format!("v1/pods/{}", pod["metadata"]["name"].as_str().unwrap());
            member
                .patch(&address, json!({"metadata": {"finalizers": null}}))
                .await;
        }
    }
    m2.wait_for_deletion(CONTROLLER).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_status_that_nothing_writes_blocks_no_drain() {
    let fleet = Fleet::start(2).await;
    fleet.install(&crd(STATUS)).await;
    fleet.apply_policy(WIDGETS, "m1, m2", "", "").await;
    fleet.hub.apply(&widget("port: http")).await;
    for member in &fleet.m {
        member.wait_for_object(WIDGET).await;
    }
    remote(&fleet.control_plane, "drain m2 --timeout=20s")
        .await
        .unwrap();
    fleet.m[1].wait_for_deletion(WIDGET).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_default_account_shares_the_members_own() {
    const ACCOUNT: &str = "v1/serviceaccounts/default";
    let fleet = Fleet::start(1).await;
    let (hub, m1) = (&fleet.hub, &fleet.m[0]);
    fleet.apply_policy("*/*", "m1", "", "").await;
    m1.run("create namespace $NS").await;
    hub.wait_for_object(ACCOUNT).await;
    let uid = m1.wait_for_object(ACCOUNT).await["metadata"]["uid"].clone();
    m1.run("annotate serviceaccount default identity=own").await;
    assert_eq!(
        hub.get(&binding("default-serviceaccount")).await,
        Value::Null
    );

    hub.patch(ACCOUNT, json!({"imagePullSecrets": [{"name": "registry"}]}))
        .await;
    m1.wait_for_value(ACCOUNT, "/imagePullSecrets/0/name", "registry")
        .await;
    hub.run("delete serviceaccount default").await;
    m1.wait_for_value(ACCOUNT, "/imagePullSecrets", Value::Null)
        .await;
    hub.wait_for_object(ACCOUNT).await;
    let account = m1.get(ACCOUNT).await;
    assert_eq!(account["metadata"]["uid"], uid);
    assert_eq!(account["metadata"]["annotations"]["identity"], "own");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_policy_carries_off_the_control_planes_own_objects_in_kube_system() {
    let fleet = Fleet::start(1).await;
    let hub = &fleet.hub;
    fleet.members[0].delete_on_drop(&hub.path(IN_KUBE_SYSTEM));
    let all = policy("ClusterPropagationPolicy", "all", "*/*", "m1", "", "");
    hub.apply(&all.replace("kind: '*'", "kind: '*', namespace: kube-system"))
        .await;
    hub.run("create configmap $NS -n kube-system").await;
    fleet.m[0].wait_for_object(IN_KUBE_SYSTEM).await;
    hub.wait_for_text("/v1/namespaces/kube-system/secrets", "bootstrap-token-")
        .await;
    let bindings = "/work.karmada.io/v1alpha2/namespaces/kube-system/resourcebindings";
    hub.assert_stays(bindings, "/items/1", Value::Null).await;
}
