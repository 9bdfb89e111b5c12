//! What outlives a Work, and what a workload waits for, with real members.

use std::time::Duration;

use evenkeel_tests::harness::{Target, throughout};
use serde_json::Value;

use super::{
    accidents::wait_for_output,
    fixture::{APP, Fleet, ONE_CLUSTER, WEB, binding, using, workload},
};

const STATEFUL_SET: &str = "apps/v1/StatefulSet";
const DIRECTLY: &str = "failover: {cluster: {purgeMode: Directly}}";

#[tokio::test(flavor = "multi_thread")]
async fn orphans_are_listed_and_their_next_templates_return_to_them() {
    let fleet = Fleet::start(2).await;
    let hub = &fleet.hub;
    // A new placement hits the old cluster of one by chance.
    let names = ["a", "b", "c", "d", "e", "f"];
    let all = names
        .map(|name| workload("StatefulSet", name, "replicas: 1", APP))
        .join("\n---\n");
    let wait_for_all = async || {
        for name in names {
            hub.wait_for_condition(&binding(&format!("{name}-statefulset")), "Ready", "True")
                .await;
        }
    };
    fleet
        .apply_policy(STATEFUL_SET, "m2", ONE_CLUSTER, DIRECTLY)
        .await;
    hub.apply(&all).await;
    wait_for_all().await;
    hub.run("delete statefulsets --all --cascade=orphan").await;
    fleet
        .apply_policy(STATEFUL_SET, "m1, m2", ONE_CLUSTER, DIRECTLY)
        .await;
    wait_for_output(&fleet.control_plane, &["status", "-A"], "/f in m2").await;

    hub.apply(&all).await;
    wait_for_all().await;
    for name in names {
        assert_eq!(
            fleet.m[0]
                .get(&format!("apps/v1/statefulsets/{name}"))
                .await,
            Value::Null
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_comes_back_with_a_deleted_single_writer_loses_it_again() {
    const DB: &str = "apps/v1/statefulsets/db";
    let mut fleet = Fleet::with_members(vec![Target::dedicated("m1").await], &[]).await;
    fleet.apply_policy(STATEFUL_SET, "m1", "", DIRECTLY).await;
    fleet
        .hub
        .apply(&workload("StatefulSet", "db", "replicas: 1", APP))
        .await;
    fleet
        .hub
        .wait_for_condition(&binding("db-statefulset"), "FullyApplied", "True")
        .await;
    fleet.members[0].kubernetes().back_up();
    fleet.hub.run("delete statefulset db").await;
    fleet
        .hub
        .wait_for_deletion(&binding("db-statefulset"))
        .await;

    fleet.agents[0].kill();
    fleet.members[0].kubernetes().restore().await;
    fleet.m[0].wait_for_object(DB).await;
    fleet.agents[0].restart();
    fleet.m[0].wait_for_deletion(DB).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_restore_of_a_member_brings_back_is_listed_by_an_agent_that_kept_running() {
    let mut fleet = Fleet::with_members(vec![Target::dedicated("m1").await], &[]).await;
    fleet
        .apply_policy("v1/Secret v1/ConfigMap", "m1", "", "")
        .await;
    fleet.hub.run("create secret generic deleted").await;
    fleet.m[0].wait_for_object("v1/secrets/deleted").await;
    fleet.members[0].kubernetes().back_up();
    fleet.hub.run("delete secret deleted").await;
    fleet
        .hub
        .wait_for_deletion(&binding("deleted-secret"))
        .await;
    // The next process does not know of the deletion, and its first scan finds nothing.
    fleet.agents[0].kill();
    fleet.agents[0].restart();
    fleet.hub.run("create configmap later").await;
    fleet.m[0].wait_for_object("v1/configmaps/later").await;
    fleet.m[0]
        .assert_stays("v1/secrets/deleted", "/metadata", Value::Null)
        .await;

    fleet.members[0].kubernetes().restore().await;
    wait_for_output(
        &fleet.control_plane,
        &["status", "-A"],
        "m1 has this delivered object",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_emergency_stop_ends_the_attempts_to_delete_a_restored_object() {
    const SECRET: &str = "v1/secrets/deleted";
    const KEEP_SECRETS: &str = "
        {apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicy, metadata: {name: keep}, spec: {
          matchConstraints: {resourceRules: [{apiGroups: [''], apiVersions: [v1], operations: [DELETE], resources: [secrets]}]},
          validations: [{expression: 'false'}]}}";
    const ENFORCED: &str = "
        {apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicyBinding, metadata: {name: keep},
         spec: {policyName: keep, validationActions: [Deny]}}";
    const ALLOW: &str = "delete validatingadmissionpolicybinding keep";
    let mut fleet = Fleet::with_members(vec![Target::dedicated("m1").await], &[]).await;
    fleet.apply_policy("v1/Secret", "m1", "", "").await;
    fleet.hub.run("create secret generic deleted").await;
    fleet.m[0].wait_for_object(SECRET).await;
    fleet.m[0].apply(KEEP_SECRETS).await;
    fleet.m[0].apply(ENFORCED).await;
    fleet.members[0].kubernetes().back_up();
    fleet.m[0].run(ALLOW).await;
    fleet.hub.run("delete secret deleted").await;
    fleet.m[0].wait_for_deletion(SECRET).await;

    fleet.members[0].kubernetes().restore().await;
    let agent = fleet.agents[0].process();
    agent
        .wait_for_log("failed to delete a restored object")
        .await;
    fleet
        .control_plane
        .command(&["pause", "--reason", "a test"]);
    fleet.m[0]
        .assert_stays(SECRET, "/metadata/name", "deleted")
        .await;
    fleet.m[0].run(ALLOW).await;
    throughout("the Secret stays", Duration::from_secs(12), async || {
        let secret = fleet.m[0].get(SECRET).await;
        if secret.is_null() {
            Err(secret)
        } else {
            Ok(())
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edit_of_a_dependency_that_the_member_refuses_blocks_no_start() {
    let fleet = Fleet::start(1).await;
    let hub = &fleet.hub;
    fleet
        .apply_policy("apps/v1/Deployment v1/ConfigMap", "m1", "", "")
        .await;
    hub.run("create configmap settings --from-literal=v=1")
        .await;
    fleet.m[0].wait_for_object("v1/configmaps/settings").await;
    fleet.m[0]
        .patch(
            "v1/configmaps/settings",
            serde_json::json!({"immutable": true}),
        )
        .await;
    hub.patch(
        "v1/configmaps/settings",
        serde_json::json!({"data": {"v": "2"}}),
    )
    .await;
    hub.wait_for_text(&binding("settings-configmap"), "ApplyFailed")
        .await;
    hub.apply(&using("settings")).await;
    hub.wait_for_available("web", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replacement_does_not_start_on_a_foreign_config_map() {
    let fleet = Fleet::start(2).await;
    let hub = &fleet.hub;
    hub.run("create configmap settings --from-literal=v=ours")
        .await;
    hub.apply(&using("settings")).await;
    fleet
        .apply_policy("apps/v1/Deployment", "m1", "", "propagateDeps: true")
        .await;
    hub.wait_for_available("web", 1).await;
    fleet.m[1].run("create namespace $NS").await;
    fleet.m[1]
        .run("create configmap settings --from-literal=v=foreign")
        .await;

    fleet
        .apply_policy("apps/v1/Deployment", "m2", "", "propagateDeps: true")
        .await;
    hub.wait_for_text(
        &binding("web-deployment"),
        "waits for ConfigMap settings, which could not be applied",
    )
    .await;
    assert_eq!(fleet.m[1].get(WEB).await, Value::Null);
    assert_eq!(fleet.m[0].field(WEB, "/status/availableReplicas").await, 1);

    fleet.m[1].run("delete configmap settings").await;
    fleet.m[0].wait_for_deletion(WEB).await;
    assert_eq!(
        fleet.m[1].field("v1/configmaps/settings", "/data/v").await,
        "ours"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_workload_does_not_wait_for_a_config_map_that_is_no_longer_to_be_delivered() {
    let fleet = Fleet::start(2).await;
    let hub = &fleet.hub;
    let place_settings_in = async |cluster: &str| {
        hub.apply(&format!(
            "{{apiVersion: policy.karmada.io/v1alpha1, kind: PropagationPolicy, metadata: {{name: settings}}, spec: {{
                resourceSelectors: [{{apiVersion: v1, kind: ConfigMap, name: settings}}],
                placement: {{clusterAffinity: {{clusterNames: [{cluster}]}}}}}}}}"
        ))
        .await;
    };
    fleet.m[0].run("create namespace $NS").await;
    fleet.m[0]
        .run("create configmap settings --from-literal=v=own")
        .await;
    hub.run("create configmap settings --from-literal=v=ours")
        .await;
    place_settings_in("m1").await;
    hub.apply(&using("settings")).await;
    fleet.apply_policy("apps/v1/Deployment", "m1", "", "").await;
    hub.wait_for_text(&binding("web-deployment"), "which could not be applied")
        .await;

    place_settings_in("m2").await;
    hub.wait_for_available("web", 1).await;
    assert_eq!(
        fleet.m[0].field("v1/configmaps/settings", "/data/v").await,
        "own"
    );
}
