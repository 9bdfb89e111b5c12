//! What kubectl can and cannot do to a cloud's cluster, and what becomes of the workloads in it.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use evenkeel_tests::{
    cloud::{Cloud, Edit, Settings, variables},
    harness::{ControlPlane, Target, Timings},
};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::{
    delivery::fixture::{APP, ApiServer, Fleet, binding, workload},
    trust::assert_contains,
};

const HOSTED: &str = "/hosted.evenkeel.io/v1alpha1/hostedclusters/m1";
const CLUSTER: &str = "/cluster.karmada.io/v1alpha1/clusters/m1";
const REFRESH: &str = "--hosted-refresh-interval=1s";
const MAIN: &str = "{name: main, initialNodeCount: 1}";
const BOTH: &str = "{name: main, initialNodeCount: 1}, {name: extra, initialNodeCount: 1, config: {machineType: e2-small}}";

async fn cloud() -> (Cloud, Vec<(String, String)>) {
    let cloud = Cloud::new(Settings {
        cluster: Duration::ZERO,
        group: Duration::ZERO,
        page: 100,
        keys: BTreeMap::new(),
        applications: BTreeMap::new(),
        clock: Arc::new(evenkeel_tests::clock::now),
    });
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let variables = variables(listener.local_addr().unwrap());
    tokio::spawn(cloud.clone().serve(listener, CancellationToken::new()));
    (cloud, variables)
}

fn file(pools: &str, networks: &str) -> String {
    format!(
        "---\n{{apiVersion: hosted.evenkeel.io/v1alpha1, kind: HostedCluster, metadata: {{name: m1}}, spec: {{gkeConfig: {{
          clusterName: c, projectID: demo, zone: europe-west1-b, imported: false, nodePools: [{pools}],
          masterAuthorizedNetworks: {{enabled: true, cidrBlocks: [{{cidrBlock: 203.0.113.0/24}}, {networks}]}}}}}}}}"
    )
}

/// Starts an operation of the cloud's own, which lasts until it is finished.
fn keep_busy(cloud: &Cloud) {
    let edit = Edit {
        set: [("/description".to_owned(), json!("busy"))].into(),
        seconds: 3600,
        ..Edit::default()
    };
    cloud.edit("c", &edit).unwrap();
}

fn has(cloud: &Cloud, text: &str) -> bool {
    cloud
        .state("c")
        .is_some_and(|state| state.to_string().contains(text))
}

impl ApiServer {
    async fn wait_for_sync(&self, reason: &str) -> Value {
        let is_it = |object: &Value| {
            object["status"]["observedGeneration"] == object["metadata"]["generation"]
                && super::delivery::fixture::condition(object, "Synced")["reason"] == reason
        };
        self.wait_until(HOSTED, reason, is_it).await
    }

    async fn confirm_when(&self, reason: &str) {
        let id = self.wait_for_sync(reason).await["status"]["heldOperations"][0]["id"].take();
        let annotations = json!({"hosted.evenkeel.io/confirm": id});
        self.patch(HOSTED, json!({"metadata": {"annotations": annotations}}))
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_side_file_removes_what_leaves_it_and_may_be_out_of_date() {
    let (cloud, variables) = cloud().await;
    let control_plane = ControlPlane::start_with_env(variables, Timings::SHORT, &[REFRESH]).await;
    let hub = ApiServer::for_control_plane(&control_plane, "default").await;
    let apply = "apply --server-side --force-conflicts -f -";
    hub.run_with(apply, &file(BOTH, "{cidrBlock: 0.0.0.0/0}"))
        .await;
    hub.wait_for_sync("InStep").await;

    let edit = Edit {
        pool: Some("extra".into()),
        set: [("/config/machineType".to_owned(), json!("e2-large"))].into(),
        seconds: 0,
    };
    cloud.edit("c", &edit).unwrap();
    let machine = "/spec/gkeConfig/nodePools/1/config/machineType";
    hub.wait_for_value(HOSTED, machine, "e2-large").await;
    let edited = hub
        .try_with(apply, &file(&BOTH.replace("small", "micro"), ""))
        .await;
    assert_contains(&format!("{edited:?}"), "field is immutable");
    hub.run_with(apply, &file(BOTH, "")).await;
    hub.wait_for_sync("Conflict").await;
    assert!(!has(&cloud, "0.0.0.0/0"));

    hub.run_with(apply, &file(&BOTH.replace("small", "large"), ""))
        .await;
    hub.wait_for_sync("InStep").await;
    hub.run_with(apply, &file(MAIN, "")).await;
    hub.wait_for_sync("InStep").await;
    assert!(has(&cloud, "main") && !has(&cloud, "extra"));
    hub.run_with(
        apply,
        &file(MAIN, "").replace("{cidrBlock: 203.0.113.0/24}, ", ""),
    )
    .await;
    hub.wait_for_sync("InStep").await;
    assert!(!has(&cloud, "203.0.113.0/24"));
    // The pool's fields have no owner any more.
    hub.run_with("apply --server-side -f -", &file(BOTH, ""))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_is_deleted_only_on_purpose_and_can_be_taken_back() {
    let (cloud, variables) = cloud().await;
    let flags = [REFRESH];
    let control_plane = ControlPlane::start_with_env(variables, Timings::SHORT, &flags).await;
    let (hub, file) = (
        ApiServer::for_control_plane(&control_plane, "default").await,
        file(MAIN, ""),
    );
    let open = self::file(MAIN, "{cidrBlock: 0.0.0.0/0}");
    hub.run_with("create -f -", &open).await;
    hub.wait_for_sync("InStep").await;
    hub.run_with("replace -f -", &open).await;
    let finalizers = hub.field(HOSTED, "/metadata/finalizers").await;
    assert_eq!(finalizers, json!(["hosted.evenkeel.io/upstream"]));

    for flag in ["--dry-run=server", "--wait=false"] {
        let printed = hub.run_with(&format!("delete hc m1 {flag}"), "").await;
        assert_contains(
            &printed,
            "Warning: deleting this HostedCluster deletes the GKE cluster c",
        );
    }
    hub.wait_for_sync("Held").await;
    let table = control_plane.kubectl().ok(&["get", "hc"]).await;
    assert!(
        table.contains("Deleting") && table.contains("Held"),
        "{table}"
    );
    let printed = hub.run_with("delete hc m1 --cascade=orphan", "").await;
    assert!(
        !printed.contains("deletes the GKE") && has(&cloud, "RUNNING"),
        "{printed}"
    );

    hub.run_with("create -f -", &file).await;
    hub.confirm_when("Exists").await;
    hub.wait_for_sync("InStep").await;
    assert!(!has(&cloud, "0.0.0.0/0"));
    hub.run("delete hc m1 --wait=false").await;
    hub.confirm_when("Held").await;
    hub.wait_for_deletion(HOSTED).await;
    assert_eq!(cloud.state("c"), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_lists_and_holds_a_pending_deletion() {
    let (cloud, variables) = cloud().await;
    let mut control_plane =
        ControlPlane::start_with_env(variables, Timings::SHORT, &[REFRESH]).await;
    let hub = ApiServer::for_control_plane(&control_plane, "default").await;
    hub.run_with("apply -f -", &file(BOTH, "")).await;
    hub.wait_for_sync("InStep").await;
    keep_busy(&cloud);
    hub.run_with("apply -f -", &file(MAIN, "")).await;
    hub.wait_for_sync("CloudBusy").await;
    let (data, backup) = (
        control_plane.data_dir(),
        control_plane.folder.path().join("backup"),
    );
    let backup = backup.to_str().unwrap();
    control_plane.command(&["backup", "--to", backup]);

    control_plane.kill();
    cloud.finish("c").unwrap();
    let old = data.with_file_name("old");
    std::fs::rename(&data, &old).unwrap();
    let key = format!("--encryption-key-file={}/pki/encryption.key", old.display());
    let printed = control_plane.command(&["restore", "--from", backup, &key]);
    assert_contains(&printed, "HostedCluster m1 would delete pool extra");
    for kept in ["pki", "admin.kubeconfig"] {
        std::fs::rename(old.join(kept), data.join(kept)).unwrap();
    }
    control_plane.restart().await;
    let hub = ApiServer::for_control_plane(&control_plane, "default").await;
    assert_contains(
        &hub.wait_for_sync("Held").await.to_string(),
        "restored backup",
    );
    assert!(has(&cloud, "extra"));
    hub.confirm_when("Held").await;
    hub.wait_for_sync("InStep").await;
    assert!(!has(&cloud, "extra"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sync_names_displaced_workloads_and_drains_a_cluster_before_deleting_it() {
    const POOL: &str = "cloud.google.com/gke-nodepool";
    let ((cloud, variables), m1, m2) =
        tokio::join!(cloud(), Target::dedicated("m1"), Target::real("m2", 1));
    let fleet = Fleet::with_env(vec![m1, m2], variables, &[REFRESH]).await;
    let (hub, [m1, m2]) = (&fleet.hub, &fleet.m[..]) else {
        unreachable!()
    };
    let node = m1.field("/v1/nodes", "/items/0/metadata/name").await;
    m1.run(&format!("label nodes --all {POOL}=main")).await;
    m1.run(&format!(
        "label node {} --overwrite {POOL}=extra",
        node.as_str().unwrap()
    ))
    .await;
    hub.wait_for_text(
        "/topology.evenkeel.io/v1alpha1/clustertopologies/m1",
        "extra",
    )
    .await;
    let terms = "placement: {clusterAffinities: [{affinityName: a, clusterNames: [m1]}, {affinityName: b, clusterNames: [m2]}],
        replicaScheduling: {replicaSchedulingType: Divided, replicaDivisionPreference: Aggregated}}";
    let bound = |name| {
        workload(
            "Deployment",
            name,
            "replicas: 2",
            &format!("nodeSelector: {{{POOL}: extra}}, {APP}"),
        )
    };
    let policy = format!(
        "{{apiVersion: policy.karmada.io/v1alpha1, kind: PropagationPolicy, metadata: {{name: all}},
          spec: {{resourceSelectors: [{{apiVersion: apps/v1, kind: Deployment}}], {terms}}}}}"
    );
    hub.apply(
        &[
            policy,
            bound("bound"),
            workload("Deployment", "web", "replicas: 2", APP),
        ]
        .join("\n---\n"),
    )
    .await;
    hub.apply(&file(BOTH, "")).await;
    for name in ["bound", "web"] {
        m1.wait_for_value(
            &format!("apps/v1/deployments/{name}"),
            "/status/availableReplicas",
            2,
        )
        .await;
    }
    hub.wait_for_sync("InStep").await;

    let displaced = format!(
        "Deployment {}/bound (2 of 2 replicas)",
        fleet.members[0].namespace
    );
    let preview = hub
        .run_with("apply --dry-run=server -f -", &file(MAIN, ""))
        .await;
    assert!(
        preview.contains(&displaced) && !preview.contains("/web"),
        "{preview}"
    );
    keep_busy(&cloud);
    hub.apply(&file(MAIN, "")).await;
    hub.wait_for_sync("CloudBusy").await;
    hub.apply(&bound("late")).await;
    hub.wait_for_condition(&binding("late-deployment"), "Scheduled", "False")
        .await;
    cloud.finish("c").unwrap();
    hub.wait_for_event("HostedCluster", "WorkloadsDisplaced", &displaced)
        .await;
    hub.run("delete deployment late").await;
    hub.wait_for_sync("InStep").await;

    // The bound workload has nowhere to go, so the drain lasts until it is deleted.
    assert_contains(
        &hub.run_with("delete hc m1 --wait=false", "").await,
        "the Cluster m1 is drained first",
    );
    hub.wait_for_text(HOSTED, "/bound").await;
    hub.confirm_when("Held").await;
    m2.wait_for_value("apps/v1/deployments/web", "/status/availableReplicas", 2)
        .await;
    hub.wait_for_sync("Draining").await;
    hub.patch(HOSTED, json!({"spec": {"deletionPolicy": "Retain"}}))
        .await;
    hub.wait_for_deletion(HOSTED).await;
    let is_untainted = |cluster: &Value| cluster["spec"]["taints"][0].is_null();
    hub.wait_until(CLUSTER, "the drain is taken back", is_untainted)
        .await;

    hub.apply(&file(MAIN, "")).await;
    hub.confirm_when("Exists").await;
    hub.wait_for_sync("InStep").await;
    hub.run("delete hc m1 --wait=false").await;
    hub.confirm_when("Held").await;
    hub.wait_for_sync("Draining").await;
    hub.wait_for_text(CLUSTER, "NoExecute").await;
    let uncordon = r#"patch cluster m1 --type=merge -p {"spec":{"taints":null}}"#;
    hub.assert_rejects(
        uncordon,
        "the deletion of its HostedCluster keeps cluster/m1 drained",
    )
    .await;
    let generation = hub.field(CLUSTER, "/metadata/generation").await;
    hub.apply("{apiVersion: policy.karmada.io/v1alpha1, kind: ClusterTaintPolicy, metadata: {name: uncordon}, spec: {
        removeOnConditions: [{conditionType: Ready, operator: In, statusValues: ['True']}],
        taints: [{key: cluster.evenkeel.io/drain, effect: NoExecute}]}}").await;
    // A policy acts on a condition that it has seen for five seconds.
    tokio::time::sleep(std::time::Duration::from_secs(6)).await;
    (hub.assert_stays(CLUSTER, "/metadata/generation", generation)).await;
    assert!(has(&cloud, "RUNNING"));
    hub.run("delete deployment bound").await;
    hub.wait_for_deletion(HOSTED).await;
    hub.wait_for_deletion(CLUSTER).await;
    assert_eq!(cloud.state("c"), None);
}
