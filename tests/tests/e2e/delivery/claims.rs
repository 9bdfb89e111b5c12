//! The claims of workloads that move between real members.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};

use super::fixture::{DIVIDED, Fleet, binding, policy, widget_crd, workload};
use crate::e2e::rollouts::strategy;

const STATEFUL_SET: &str = "apps/v1/StatefulSet";
const DB: &str = "apps/v1/statefulsets/db";
const WHEN_SCALED: &str = "/spec/persistentVolumeClaimRetentionPolicy/whenScaled";

/// It allows a workload to leave its data.
const FAILOVER: &str = "failover: {}";

fn claim(ordinal: u8) -> String {
    format!("v1/persistentvolumeclaims/data-db-{ordinal}")
}

pub(super) fn stateful_set(cpu: &str) -> String {
    let spec = "replicas: 2, persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete, whenScaled: Delete}, volumeClaimTemplates: [
        {metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], storageClassName: $NS, resources: {requests: {storage: 1Gi}}}}]";
    let pod =
        format!("containers: [{{name: app, image: app, resources: {{requests: {{cpu: {cpu}}}}}}}]");
    workload("StatefulSet", "db", spec, &pod)
}

/// Starts a fleet with volumes for two replicas in each member.
pub(super) async fn with_volumes() -> Fleet {
    let fleet = Fleet::start(2).await;
    // The members have no provisioner, and a pod does not start before its claim is bound.
    for (member, api) in fleet.members.iter().zip(&fleet.m) {
        for index in 0..2 {
            member.delete_on_drop(
                &fleet
                    .hub
                    .path(&format!("/v1/persistentvolumes/$NS-{index}")),
            );
            api.apply(&format!(
                "{{apiVersion: v1, kind: PersistentVolume, metadata: {{name: $NS-{index}}}, spec: {{accessModes: [ReadWriteOnce],
                  storageClassName: $NS, capacity: {{storage: 1Gi}}, nfs: {{server: nfs.invalid, path: /x}}}}}}"
            ))
            .await;
        }
    }
    fleet
}

/// Starts a fleet in which `m1` runs both replicas of a StatefulSet that deletes its claims.
async fn start() -> Fleet {
    let fleet = with_volumes().await;
    fleet.hub.apply(&stateful_set("10m")).await;
    fleet.apply_policy(STATEFUL_SET, "m1", DIVIDED, "").await;
    fleet
        .hub
        .wait_for_value(DB, "/status/readyReplicas", 2)
        .await;
    fleet
}

async fn assert_stays(fleet: &Fleet, ordinal: u8) {
    let (member, address) = (&fleet.m[0], claim(ordinal));
    member
        .assert_stays(&address, "/status/phase", "Bound")
        .await;
    assert!(
        member
            .field(&address, "/metadata/deletionTimestamp")
            .await
            .is_null()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_claims_of_a_stateful_set_go_only_with_its_template() {
    let fleet = start().await;
    fleet
        .apply_policy(STATEFUL_SET, "m1, m2", DIVIDED, FAILOVER)
        .await;
    fleet.m[0].wait_for_deletion("v1/pods/db-1").await;
    fleet
        .hub
        .wait_for_event(
            "StatefulSet",
            "ClaimsDetached",
            "data-db-1 stay in cluster m1",
        )
        .await;
    fleet.m[0].wait_for_value(DB, WHEN_SCALED, "Delete").await;

    fleet
        .apply_policy(STATEFUL_SET, "m2", DIVIDED, FAILOVER)
        .await;
    fleet.m[0].wait_for_deletion("v1/pods/db-0").await;
    fleet
        .hub
        .wait_for_event(
            "StatefulSet",
            "ClaimsDetached",
            "data-db-0, data-db-1 stay in cluster m1",
        )
        .await;

    fleet.hub.run("delete statefulset db").await;
    fleet.m[1].wait_for_deletion(&claim(0)).await;
    for ordinal in 0..2 {
        let metadata = fleet.m[0].field(&claim(ordinal), "/metadata").await;
        assert!(
            metadata.is_object()
                && metadata["deletionTimestamp"].is_null()
                && metadata["ownerReferences"].is_null(),
            "{metadata}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_keeps_the_claims_while_a_quota_holds_an_edit() {
    let fleet = start().await;
    let hub = &fleet.hub;
    hub.apply("{apiVersion: policy.karmada.io/v1alpha1, kind: FederatedResourceQuota, metadata: {name: team}, spec: {overall: {cpu: 50m}}}").await;
    hub.apply(&stateful_set("100m")).await;
    (hub.wait_for_text(&binding("db-statefulset"), "QuotaExceeded")).await;

    (fleet.apply_policy(STATEFUL_SET, "m1, m2", DIVIDED, FAILOVER)).await;
    fleet.m[0].wait_for_deletion("v1/pods/db-1").await;
    assert_stays(&fleet, 1).await;
    (hub.wait_for_event("StatefulSet", "ClaimsDetached", "data-db-1 stay")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_takeover_that_divides_a_stateful_set_keeps_its_claims() {
    let fleet = with_volumes().await;
    let member = &fleet.m[0];
    member.run("create namespace $NS").await;
    member.apply(&stateful_set("10m")).await;
    member.wait_for_value(DB, "/status/readyReplicas", 2).await;

    fleet.hub.apply(&stateful_set("10m")).await;
    let overwrite = "conflictResolution: Overwrite";
    (fleet.apply_policy(STATEFUL_SET, "m1, m2", DIVIDED, overwrite)).await;
    member.wait_for_deletion("v1/pods/db-1").await;
    assert_stays(&fleet, 1).await;
    member.wait_for_value(DB, WHEN_SCALED, "Delete").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_detaches_a_claim_that_a_custom_resource_owns_through_another_object() {
    const WIDGET: &str = "$NS.test/v1/widgets/w";
    const CLAIM: &str = "v1/persistentvolumeclaims/disk";
    let mut fleet = Fleet::start(2).await;
    fleet.install_widgets().await;
    let widget = "{apiVersion: $NS.test/v1, kind: Widget, metadata: {name: w}}";
    fleet.hub.apply(widget).await;
    fleet.apply_policy("$NS.test/v1/Widget", "m1", "", "").await;
    let member = &fleet.m[0];
    let metadata = async |name: &str, owner: &str| {
        let owner = member.wait_for_object(owner).await;
        let (version, kind, of) = (&owner["apiVersion"], &owner["kind"], &owner["metadata"]);
        format!(
            "metadata: {{name: {name}, ownerReferences: [{{apiVersion: {version}, kind: {kind}, name: {}, uid: {}}}]}}",
            of["name"], of["uid"]
        )
    };
    let child = metadata("child", WIDGET).await;
    (member.apply(&format!("{{apiVersion: v1, kind: ConfigMap, {child}}}"))).await;
    let disk = metadata("disk", "v1/configmaps/child").await;
    let spec = "spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}";
    (member.apply(&format!(
        "{{apiVersion: v1, kind: PersistentVolumeClaim, {disk}, {spec}}}"
    )))
    .await;

    fleet
        .apply_policy("$NS.test/v1/Widget", "m2", "", FAILOVER)
        .await;
    member.wait_for_deletion(WIDGET).await;
    (member.wait_for_value(CLAIM, "/metadata/ownerReferences", Value::Null)).await;
    (fleet.hub.wait_for_event("Widget", "ClaimsDetached", "disk")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn adopting_a_managed_stateful_set_with_a_smaller_share_keeps_its_claims() {
    let fleet = with_volumes().await;
    let member = &fleet.m[0];
    member.run("create namespace $NS").await;
    member.apply(&stateful_set("10m")).await;
    member.wait_for_value(DB, "/status/readyReplicas", 2).await;
    (member.run("label statefulset db karmada.io/managed=true")).await;

    fleet.hub.apply(&stateful_set("10m")).await;
    (fleet.apply_policy(STATEFUL_SET, "m1, m2", DIVIDED, "")).await;
    member.wait_for_deletion("v1/pods/db-1").await;
    assert_stays(&fleet, 1).await;
    member.wait_for_value(DB, WHEN_SCALED, "Delete").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_keeps_the_claims_although_the_member_has_set_the_policy() {
    let fleet = with_volumes().await;
    let (hub, member) = (&fleet.hub, &fleet.m[0]);
    (hub.apply(&stateful_set("10m").replace(", whenScaled: Delete", ""))).await;
    fleet.apply_policy(STATEFUL_SET, "m1", DIVIDED, "").await;
    hub.wait_for_value(DB, "/status/readyReplicas", 2).await;
    let policy = json!({"persistentVolumeClaimRetentionPolicy": {"whenScaled": "Delete"}});
    member.patch(DB, json!({"spec": policy})).await;

    (fleet.apply_policy(STATEFUL_SET, "m1, m2", DIVIDED, FAILOVER)).await;
    member.wait_for_deletion("v1/pods/db-1").await;
    assert_stays(&fleet, 1).await;
    member.wait_for_value(DB, WHEN_SCALED, "Delete").await;

    hub.run("scale statefulset db --replicas=0").await;
    member.wait_for_deletion(&claim(0)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn claims_are_retained_while_a_moved_pod_waits_for_a_missing_one() {
    let fleet = start().await;
    let (hub, member) = (&fleet.hub, &fleet.m[0]);
    let quota = "v1/resourcequotas/full";
    member.run("create quota full --hard=pods=1").await;
    member.wait_for_value(quota, "/status/used/pods", "2").await;
    member.run("delete pod db-0").await;
    member.wait_for_value(DB, "/status/replicas", 1).await;

    (fleet.apply_policy(STATEFUL_SET, "m1, m2", DIVIDED, FAILOVER)).await;
    let works = "/work.karmada.io/v1alpha1/namespaces/karmada-es-m1/works";
    member.wait_for_value(DB, "/spec/replicas", 1).await;
    (hub.wait_for_text(works, r#""whenScaled":"Delete""#)).await;
    member.assert_stays(DB, WHEN_SCALED, "Retain").await;

    member.run("delete quota full").await;
    member.run("annotate statefulset db retry=now").await;
    member.wait_for_deletion("v1/pods/db-1").await;
    member.wait_for_value(DB, WHEN_SCALED, "Delete").await;
    assert_stays(&fleet, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_detaches_a_namespace_with_claims_from_its_custom_resource() {
    const WIDGET: &str = "/$NS.test/v1/widgets/w";
    const NAMESPACE: &str = "/v1/namespaces/$NS";
    let mut fleet = Fleet::start(2).await;
    (fleet.install_crd(&widget_crd("").replace("Namespaced", "Cluster"))).await;
    let (hub, member) = (&fleet.hub, &fleet.m[0]);
    let place_in = async |cluster| {
        let kind = "$NS.test/v1/Widget";
        (hub.apply(&policy(
            "ClusterPropagationPolicy",
            "p",
            kind,
            cluster,
            "",
            "failover: {cluster: {purgeMode: Directly}}",
        )))
        .await
    };
    (hub.apply("{apiVersion: $NS.test/v1, kind: Widget, metadata: {name: w}}")).await;
    place_in("m1").await;
    let widget = member.wait_for_object(WIDGET).await;
    member.run("create namespace $NS").await;
    let owner = json!({"apiVersion": widget["apiVersion"], "kind": "Widget", "name": "w", "uid": widget["metadata"]["uid"]});
    (member.patch(NAMESPACE, json!({"metadata": {"ownerReferences": [owner]}}))).await;
    member.apply("{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: disk}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}").await;

    member.wait_for_object("v1/serviceaccounts/default").await;
    member.run("run notebook --image=app").await;

    place_in("m2").await;
    let state = "/work.karmada.io/v1alpha2/clusterresourcebindings/w-widget";
    hub.wait_for_text(state, "Stop its pod").await;
    assert_eq!(fleet.m[1].get(WIDGET).await, Value::Null);
    member.run("delete pod notebook").await;
    member.wait_for_deletion(WIDGET).await;
    (member.assert_stays(NAMESPACE, "/metadata/ownerReferences", Value::Null)).await;
    assert_eq!(member.field(NAMESPACE, "/status/phase").await, "Active");
    (hub.wait_for_event("Widget", "ClaimsDetached", "of namespaces/")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stateful_set_does_not_shrink_while_a_webhook_insists_on_deleting_its_claims() {
    let fleet = start().await;
    let insist = |_| async {
        let patch = json!([{"op": "add", "path": WHEN_SCALED, "value": "Delete"}]);
        json!({"allowed": true, "patchType": "JSONPatch", "patch": STANDARD.encode(patch.to_string())})
    };
    fleet.install_webhook(insist).await;
    (fleet.apply_policy(STATEFUL_SET, "m1, m2", DIVIDED, FAILOVER)).await;
    (fleet
        .hub
        .wait_for_text(&binding("db-statefulset"), "whenScaled at Delete"))
    .await;
    assert_stays(&fleet, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shrink_that_the_control_plane_does_not_know_of_keeps_the_claims() {
    let mut fleet = with_volumes().await;
    let member = &fleet.m[0];
    (fleet
        .hub
        .apply(&stateful_set("10m").replace("replicas: 2", "replicas: 1")))
    .await;
    fleet.apply_policy(STATEFUL_SET, "m1", "", "").await;
    member.wait_for_value(DB, "/status/readyReplicas", 1).await;
    // The member has more replicas than the Work, as after a restore of the control plane.
    fleet.agents[0].kill();
    (member
        .run(r#"patch statefulset db --field-manager=evenkeel-agent -p {"spec":{"replicas":2}}"#))
    .await;
    member.wait_for_value(DB, "/status/readyReplicas", 2).await;
    fleet.agents[0].restart();
    fleet.m[0].wait_for_deletion("v1/pods/db-1").await;
    assert_stays(&fleet, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scale_down_deletes_claims_in_a_cluster_that_waits_for_its_stage() {
    let fleet = with_volumes().await;
    let hub = &fleet.hub;
    hub.apply(&strategy("", "requireApproval: true", "")).await;
    hub.apply(&stateful_set("10m")).await;
    (fleet.apply_policy(STATEFUL_SET, "m1", "", "rolloutStrategyName: staged")).await;
    hub.wait_for_value(DB, "/status/readyReplicas", 2).await;
    hub.apply(&stateful_set("20m")).await;
    (hub.wait_for_text(&binding("db-statefulset"), "Waiting for the approval")).await;
    hub.run("scale statefulset db --replicas=1").await;
    fleet.m[0].wait_for_deletion(&claim(1)).await;
}
