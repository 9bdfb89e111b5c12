//! A real member goes from Kubernetes 1.33 to the version on `PATH`, which no longer serves an API that it uses.

use evenkeel_simulate::programs;
use evenkeel_tests::{harness::Target, real::Release};
use serde_json::{Value, json};

use super::{DYNAMIC, UPGRADE, block_ids, upgrade};
use crate::e2e::{
    delivery::fixture::{APP, Fleet, WEB, deployment},
    operations::{assert_has, remote},
    traffic::{KINDS, Site},
};

const WORK: &str = "{apiVersion: work.karmada.io/v1alpha1, kind: Work, metadata: {name: policy, namespace: karmada-es-m1},
    spec: {workload: {manifests: [
    {apiVersion: admissionregistration.k8s.io/v1beta1, kind: ValidatingAdmissionPolicy, metadata: {name: old}, spec: {validations: [{expression: 'true'}],
     matchConstraints: {resourceRules: [{apiGroups: [apps], apiVersions: [v1], operations: [CREATE], resources: [deployments]}]}}}]}}}";
/// What the member's owner has made: a node that keeps its version, and two pods that may never be evicted. Kubernetes cannot
/// compute `maxUnavailable` for a Job.
const UNMANAGED: &str = "{apiVersion: v1, kind: List, items: [
    {apiVersion: v1, kind: Node, metadata: {name: left-behind}, spec: {unschedulable: true}, status: {nodeInfo: {kubeletVersion: v1.33.1}}},
    {apiVersion: apps/v1, kind: Deployment, metadata: {name: db}, spec: {selector: {matchLabels: {app: db}},
     template: {metadata: {labels: {app: db}}, spec: {containers: [{name: db, image: db}]}}}},
    {apiVersion: batch/v1, kind: Job, metadata: {name: run}, spec: {template: {metadata: {labels: {app: run}},
     spec: {restartPolicy: Never, containers: [{name: run, image: run}]}}}},
    {apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: run}, spec: {maxUnavailable: 1, selector: {matchLabels: {app: run}}}},
    {apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: db}, spec: {maxUnavailable: 0, selector: {matchLabels: {app: db}}}}]}";
const BETA: &str = "/admissionregistration.k8s.io/v1beta1/validatingadmissionpolicies/old";
const REQUESTED: &str =
    "m1-requested-validatingadmissionpolicies-admissionregistration-k8s-io-v1beta1";

#[tokio::test(flavor = "multi_thread")]
async fn a_member_is_checked_drained_upgraded_by_its_owner_and_gets_its_workload_back() {
    let programs = std::env::var_os("EVENKEEL_OLDER_KUBERNETES")
        .unwrap_or_else(|| programs::missing("Kubernetes 1.33 in EVENKEEL_OLDER_KUBERNETES"));
    let older = Release {
        programs: Some(programs.into()),
        flags: "--runtime-config=admissionregistration.k8s.io/v1beta1=true",
    };
    let members = <[_; 2]>::from(tokio::join!(
        Target::of_release("m1", older),
        Target::real("m2", 0)
    ));
    let mut fleet = Fleet::with_members(members.into(), &[]).await;
    let (hub, mut site) = (&fleet.hub, Site::start(&fleet).await);
    hub.apply(&deployment("replicas: 4", APP)).await;
    fleet.apply_policy(KINDS, "m1, m2", DYNAMIC, "").await;
    hub.run("rollout status deployment/web --timeout=60s").await;
    hub.run_with("-n karmada-es-m1 create -f -", WORK).await;
    fleet.m[0].wait_for_object(BETA).await;

    fleet.m[0].apply(UNMANAGED).await;

    site.wait_for(&fleet, &[0, 1]).await;
    site.start_client(&fleet);
    hub.apply(&upgrade("", "1.34", "evacuate: true")).await;
    hub.approve_upgrade("remaining").await;
    hub.wait_for_upgrade("Blocked").await;
    hub.wait_for_text(UPGRADE, "db allows no eviction").await;
    hub.wait_for_text(UPGRADE, "run allows no eviction").await;
    fleet.m[0].run("delete poddisruptionbudget db run").await;
    hub.wait_until(UPGRADE, "the budget is gone", |one| {
        !one.to_string().contains("no eviction")
    })
    .await;
    let status = remote(&fleet.control_plane, "status").await.unwrap_err();
    assert_has(
        &status,
        &[
            "m1 (v1.33.",
            "m2 (v1.34.",
            "is Unchanged",
            "1.34 removes admissionregistration.k8s.io/v1beta1 ValidatingAdmissionPolicy, which Works use for old",
            REQUESTED,
        ],
    );

    // The gauge stays until the API server restarts, so it takes a confirmation. That does not cover the Work.
    hub.confirm_blocks(&[REQUESTED]).await;
    assert_eq!(block_ids(&hub.wait_for_upgrade("Blocked").await).len(), 2);
    assert!(!hub.is_cluster_drained("m1").await);
    hub.run("-n karmada-es-m1 delete work policy").await;
    hub.wait_for_state("m1", "Draining").await;
    hub.wait_for_upgrade("WaitingForOwner").await;
    assert_eq!(fleet.m[0].get(WEB).await, Value::Null);
    assert_eq!(fleet.m[1].field(WEB, "/status/availableReplicas").await, 4);
    assert!(
        remote(&fleet.control_plane, "uncordon m1")
            .await
            .unwrap_err()
            .contains("spec.evacuate")
    );
    let uncordon = r#"patch cluster m1 --type=merge -p {"spec":{"taints":null}}"#;
    hub.assert_rejects(uncordon, "spec.evacuate").await;

    fleet.control_plane.restart().await;
    fleet.members[0]
        .kubernetes()
        .upgrade(Release::default())
        .await;
    fleet
        .hub
        .wait_for_text(UPGRADE, "nodes such as left-behind run 1.33")
        .await;
    assert!(fleet.hub.is_cluster_drained("m1").await);
    fleet.m[0].run("delete node left-behind").await;
    let ended = fleet.hub.wait_for_upgrade("Succeeded").await;
    assert!(
        ended["status"]["clusters"][0]["version"]
            .as_str()
            .unwrap()
            .starts_with("v1.34."),
        "{ended}"
    );
    assert_eq!(
        fleet.m[0].field(WEB, "/status/availableReplicas").await,
        json!(2)
    );
    fleet.m[1].wait_for_value(WEB, "/spec/replicas", 2).await;
    assert!(!fleet.hub.is_cluster_drained("m1").await);
    site.wait_for(&fleet, &[0, 1]).await;
    site.assert_no_request_is_lost();
}
