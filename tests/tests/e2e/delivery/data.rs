//! Protection against accidental data loss: PersistentVolumeClaims, CRDs, dependencies and deletion protection.

use serde_json::{Value, json};

use super::fixture::{
    APP, Fleet, WEB, WIDGET_CRD, binding, deployment, policy, renaming_policy, widget, widget_crd,
};

const CLAIM: &str = "v1/persistentvolumeclaims/data";
const MANAGED: &str = "/metadata/labels/karmada.io~1managed";
const DATA: &str = "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data},
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}";

async fn place_crd(fleet: &Fleet, clusters: &str) {
    let kinds = "apiextensions.k8s.io/v1/CustomResourceDefinition";
    fleet
        .hub
        .apply(&policy(
            "ClusterPropagationPolicy",
            "crds",
            kinds,
            clusters,
            "",
            "",
        ))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_claim_is_released_by_a_cluster_that_leaves_and_deleted_with_its_template() {
    let fleet = Fleet::start(2).await;
    fleet.hub.apply(DATA).await;
    fleet
        .apply_policy("v1/PersistentVolumeClaim", "m1, m2", "", "")
        .await;
    let uid = fleet.m[1].wait_for_object(CLAIM).await["metadata"]["uid"].clone();

    fleet
        .apply_policy("v1/PersistentVolumeClaim", "m1, n2", "", "")
        .await;
    fleet.m[1].wait_for_release(CLAIM).await;
    fleet
        .hub
        .wait_for_event("PersistentVolumeClaim", "LeftBehind", "stays in cluster m2")
        .await;
    fleet
        .apply_policy("v1/PersistentVolumeClaim", "m1, m2", "", "")
        .await;
    fleet.m[1].wait_for_value(CLAIM, MANAGED, "true").await;
    assert_eq!(fleet.m[1].field(CLAIM, "/metadata/uid").await, uid);

    fleet.hub.run("delete cluster m2").await;
    fleet.m[1].wait_for_release(CLAIM).await;
    fleet.hub.run("delete pvc data").await;
    fleet.m[0].wait_for_deletion(CLAIM).await;
    assert_eq!(fleet.m[1].field(CLAIM, "/metadata/uid").await, uid);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crd_stays_while_the_member_has_objects_of_its_kind() {
    let fleet = Fleet::start(2).await;
    fleet.hub.apply(&widget_crd("")).await;
    place_crd(&fleet, "m1, m2").await;
    fleet.m[1]
        .wait_for_condition(WIDGET_CRD, "Established", "True")
        .await;
    fleet.m[1].run("create namespace $NS").await;
    fleet.m[1].apply(&widget("own")).await;
    place_crd(&fleet, "m1").await;
    fleet.m[1].wait_for_release(WIDGET_CRD).await;
    fleet
        .hub
        .wait_for_event("CustomResourceDefinition", "LeftBehind", "custom resources")
        .await;

    fleet.hub.apply(&widget("placed")).await;
    fleet.apply_policy("$NS.test/v1/Widget", "m1", "", "").await;
    fleet.m[0]
        .wait_for_object("$NS.test/v1/widgets/placed")
        .await;
    place_crd(&fleet, "m2").await;
    fleet.m[1].wait_for_value(WIDGET_CRD, MANAGED, "true").await;
    let binding_address = "/work.karmada.io/v1alpha2/clusterresourcebindings/widgets.$NS.test-customresourcedefinition";
    fleet
        .hub
        .wait_for_value(binding_address, "/spec/gracefulEvictionTasks", Value::Null)
        .await;
    fleet.m[0].assert_stays(WIDGET_CRD, MANAGED, "true").await;
    fleet
        .hub
        .wait_for_condition(binding_address, "FullyApplied", "True")
        .await;

    fleet.hub.run("delete crd widgets.$NS.test").await;
    fleet.m[0].wait_for_deletion(WIDGET_CRD).await;
    fleet.m[1].wait_for_release(WIDGET_CRD).await;
    fleet.m[1].wait_for_object("$NS.test/v1/widgets/own").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dependencies_inherit_from_the_workload() {
    const SECRET: &str = "v1/secrets/conf";
    let fleet = Fleet::start(2).await;
    fleet.m[0].run("create namespace $NS").await;
    fleet.m[0]
        .run("create secret generic conf --from-literal=k=old")
        .await;
    fleet
        .hub
        .run("create secret generic conf --from-literal=k=new")
        .await;
    fleet.hub.apply(DATA).await;
    let volumes = "volumes: [{name: s, secret: {secretName: conf}}, {name: d, persistentVolumeClaim: {claimName: data}}]";
    fleet
        .hub
        .apply(&deployment("", &format!("{volumes}, {APP}")))
        .await;
    let spec =
        "propagateDeps: true, preserveResourcesOnDeletion: true, conflictResolution: Overwrite";
    fleet
        .apply_policy("apps/v1/Deployment", "m1", "", spec)
        .await;
    // Another workload keeps the Secret's binding alive.
    let pod = format!(
        "{{apiVersion: v1, kind: Pod, metadata: {{name: other}}, spec: {{imagePullSecrets: [{{name: conf}}], {APP}}}}}"
    );
    fleet
        .hub
        .apply(&format!(
            "{pod}\n---\n{}",
            policy(
                "PropagationPolicy",
                "other",
                "v1/Pod",
                "m2",
                "",
                "propagateDeps: true"
            )
        ))
        .await;
    for name in [
        "conf-secret",
        "data-persistentvolumeclaim",
        "web-deployment",
    ] {
        fleet
            .hub
            .wait_for_condition(&binding(name), "FullyApplied", "True")
            .await;
    }
    fleet.m[0].wait_for_value(SECRET, "/data/k", "bmV3").await;
    fleet.m[1].wait_for_object(SECRET).await;
    fleet.hub.run("delete deployment web").await;
    for address in [WEB, SECRET, CLAIM] {
        fleet.m[0].wait_for_release(address).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dependency_stays_until_the_rollout_that_drops_it_is_healthy() {
    let fleet = Fleet::start(1).await;
    fleet
        .apply_policy("apps/v1/Deployment", "m1", "", "propagateDeps: true")
        .await;
    let version = |map: &str, image: &str| {
        let pod = format!(
            "volumes: [{{name: s, configMap: {{name: {map}}}}}], containers: [{{name: app, image: {image}}}]"
        );
        format!(
            "{{apiVersion: v1, kind: ConfigMap, metadata: {{name: {map}}}}}\n---\n{}",
            deployment("", &pod)
        )
    };
    fleet.hub.apply(&version("one", "app")).await;
    fleet
        .hub
        .wait_for_value(WEB, "/status/availableReplicas", 1)
        .await;
    fleet.hub.apply(&version("two", "crash")).await;
    fleet.m[0].wait_for_object("v1/configmaps/two").await;
    fleet.m[0]
        .assert_stays("v1/configmaps/one", "/metadata/name", "one")
        .await;
    fleet.hub.apply(&version("two", "fixed")).await;
    fleet.m[0].wait_for_deletion("v1/configmaps/one").await;

    // A claim that is deleted right after its workload must be deleted in the member too, not released in between.
    let with_claim = deployment(
        "",
        &format!("volumes: [{{name: d, persistentVolumeClaim: {{claimName: data}}}}], {APP}"),
    );
    fleet.hub.apply(&format!("{DATA}\n---\n{with_claim}")).await;
    fleet.m[0].wait_for_object(CLAIM).await;
    fleet.hub.run("delete deployment web").await;
    fleet.m[0].wait_for_deletion(WEB).await;
    fleet.hub.run("delete pvc data").await;
    fleet.m[0].wait_for_deletion(CLAIM).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn protected_objects_and_the_fleets_namespaces_cannot_be_deleted() {
    const LABEL: &str = "resourcetemplate.karmada.io/deletion-protected";
    let fleet = Fleet::start(1).await;
    fleet.hub.apply(&widget_crd("")).await;
    fleet
        .hub
        .wait_for_condition(WIDGET_CRD, "Established", "True")
        .await;
    fleet.hub.apply(&widget("w")).await;
    fleet
        .hub
        .run(&format!("label widget w {LABEL}=Always"))
        .await;
    for (target, expected) in [
        ("widget w", LABEL),
        ("--raw /apis/$NS.test/v1/namespaces/$NS/widgets", LABEL),
        ("namespace $NS", "/w would be deleted with it"),
        ("crd widgets.$NS.test", "/w would be deleted with it"),
        (
            "namespace karmada-es-m1",
            "holds the Works of the cluster m1",
        ),
        ("namespace karmada-cluster", "may not be deleted"),
        ("namespace karmada-system", "may not be deleted"),
    ] {
        fleet
            .hub
            .assert_rejects(&format!("delete --wait=false {target}"), expected)
            .await;
    }
    fleet.hub.run(&format!("label widget w {LABEL}-")).await;
    fleet.hub.run("delete namespace $NS").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dependency_of_a_released_workload_outlives_its_other_workloads() {
    const SECRET: &str = "v1/secrets/conf";
    let fleet = Fleet::start(1).await;
    fleet
        .hub
        .run("create secret generic conf --from-literal=k=v")
        .await;
    let pod = format!("imagePullSecrets: [{{name: conf}}], {APP}");
    let other = policy(
        "PropagationPolicy",
        "other",
        "v1/Pod",
        "m1",
        "",
        "propagateDeps: true",
    );
    fleet.hub.apply(&other).await;
    fleet
        .hub
        .apply(&format!(
            "{{apiVersion: v1, kind: Pod, metadata: {{name: other}}, spec: {{{pod}}}}}"
        ))
        .await;
    fleet.hub.apply(&deployment("", &pod)).await;
    let spec = "propagateDeps: true, preserveResourcesOnDeletion: true";
    fleet
        .apply_policy("apps/v1/Deployment", "m1", "", spec)
        .await;
    for name in ["web-deployment", "other-pod"] {
        fleet
            .hub
            .wait_for_condition(&binding(name), "FullyApplied", "True")
            .await;
        fleet.hub.wait_for_text(&binding("conf-secret"), name).await;
    }
    fleet.m[0].wait_for_object(SECRET).await;
    fleet.hub.run("delete deployment web").await;
    fleet.m[0].wait_for_release(WEB).await;
    fleet.hub.run("delete pod other").await;
    fleet.m[0].wait_for_release(SECRET).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn renaming_a_claim_releases_the_old_one() {
    let fleet = Fleet::start(1).await;
    fleet
        .apply_policy("v1/PersistentVolumeClaim", "m1", "", "")
        .await;
    fleet.hub.apply(DATA).await;
    fleet.m[0].wait_for_object(CLAIM).await;
    fleet
        .hub
        .apply(&renaming_policy("v1", "PersistentVolumeClaim"))
        .await;
    fleet.m[0]
        .wait_for_object("v1/persistentvolumeclaims/renamed")
        .await;
    fleet.m[0].wait_for_release(CLAIM).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_names_garbage_that_cannot_be_collected() {
    let (mut control_plane, hub) = crate::e2e::trust::start_alone(&[]).await;
    hub.run("create configmap owner").await;
    let uid = hub.field("v1/configmaps/owner", "/metadata/uid").await;
    hub.apply(&format!("{{apiVersion: v1, kind: ConfigMap, metadata: {{name: kept, labels: {{resourcetemplate.karmada.io/deletion-protected: Always}},
        ownerReferences: [{{apiVersion: v1, kind: ConfigMap, name: owner, uid: {uid}}}]}}}}")).await;
    hub.run("delete configmap owner").await;
    control_plane
        .process()
        .wait_for_log("failed to collect garbage")
        .await;
    assert!(control_plane.process().log().contains("kept"));
    hub.run("label configmap kept resourcetemplate.karmada.io/deletion-protected-")
        .await;
    hub.wait_for_deletion("v1/configmaps/kept").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_claim_does_not_shrink_below_its_capacity_and_a_refused_size_can_be_taken_back() {
    let fleet = Fleet::start(2).await;
    let hub = &fleet.hub;
    hub.apply(&DATA.replace("1Gi", "2Gi")).await;
    fleet
        .apply_policy("v1/PersistentVolumeClaim", "m1, m2", "", "")
        .await;
    for member in &fleet.members {
        member.delete_on_drop(&hub.path("/v1/persistentvolumes/$NS"));
    }
    for (member, size) in fleet.m.iter().zip(["10Gi", "2Gi"]) {
        member.wait_for_object(CLAIM).await;
        let volume = format!(
            "{{apiVersion: v1, kind: PersistentVolume, metadata: {{name: $NS}}, spec: {{capacity: {{storage: {size}}},
              accessModes: [ReadWriteOnce], hostPath: {{path: /data}}, claimRef: {{namespace: $NS, name: data}}}}}}"
        );
        member.apply(&volume).await;
        (member.wait_for_value(CLAIM, "/status/capacity/storage", size)).await;
    }
    (hub.wait_for_value(CLAIM, "/status/capacity/storage", "10Gi")).await;
    hub.wait_for_value(CLAIM, "/status/phase", "Bound").await;
    assert!(hub.try_with("get pvc", "").await.stdout.contains("10Gi"));
    let resize = |size: &str| {
        let patch = json!({"spec": {"resources": {"requests": {"storage": size}}}});
        format!("patch pvc data -p {patch}")
    };
    hub.assert_rejects(&resize("1Gi"), "status.capacity").await;

    // A volume without a class cannot grow.
    hub.run(&resize("20Gi")).await;
    (hub.wait_for_value(CLAIM, "/status/capacity", Value::Null)).await;
    hub.run(&resize("2Gi")).await;
    (hub.wait_for_value(CLAIM, "/status/capacity/storage", "10Gi")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn characters_that_yaml_refuses_or_folds_arrive_unchanged() {
    let fleet = Fleet::start(1).await;
    let text = "a\u{85}b\u{7f}\u{92} \u{2028} \u{feff}";
    fleet.hub.run("create configmap odd").await;
    fleet
        .hub
        .patch(
            "v1/configmaps/odd",
            serde_json::json!({"data": {"text": text}}),
        )
        .await;
    fleet.apply_policy("v1/ConfigMap", "m1", "", "").await;
    fleet.m[0]
        .wait_for_value("v1/configmaps/odd", "/data/text", text)
        .await;
}
