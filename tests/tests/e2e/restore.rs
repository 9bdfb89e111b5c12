//! A control plane that loses some or all of its data: workloads keep running in the members, and are adopted again.

use std::{fs, path::Path, time::Duration};

use evenkeel_tests::harness::{ControlPlane, Timings, etcd::Etcd, eventually, throughout};
use serde_json::{Value, json};

use crate::e2e::{
    ARRIVES, JOINS,
    fleet::Fleet,
    propagation::{create, deployment, deployments_path, wait_for_deployment},
};

fn only_cluster(cluster: &str) -> Value {
    json!({"placement": {"clusterAffinity": {"clusterNames": [cluster]}}})
}

async fn uid(fleet: &Fleet, name: &str) -> Result<Option<String>, String> {
    let workload = fleet.deployments(&fleet.members[0]).get_opt(name).await;
    let workload = workload.map_err(|error| error.to_string())?;
    Ok(workload.and_then(|workload| workload.metadata.uid))
}

/// Creates a second workload, `late`, and its policy.
async fn create_late(fleet: &Fleet) {
    let namespace = &fleet.namespace;
    let control_plane = &fleet.control_plane;
    let body = deployment(namespace, "late", 1);
    create(control_plane, &deployments_path(namespace), &body).await;
    let mut policy = json!({"apiVersion": "policy.karmada.io/v1alpha1", "kind": "PropagationPolicy",
        "metadata": {"name": "late"}, "spec": only_cluster("alpha")});
    policy["spec"]["resourceSelectors"] =
        json!([{"apiVersion": "apps/v1", "kind": "Deployment", "name": "late"}]);
    let policies =
        format!("/apis/policy.karmada.io/v1alpha1/namespaces/{namespace}/propagationpolicies");
    create(control_plane, &policies, &policy).await;
}

/// Waits until the resource template reports all its replicas as ready.
async fn wait_for_status(fleet: &Fleet, name: &str) {
    let path = format!("{}/{name}", deployments_path(&fleet.namespace));
    eventually(&format!("{name} has its status"), ARRIVES, async || {
        let object = fleet.control_plane.object(&path).await?;
        let replicas = &object["spec"]["replicas"];
        if object["status"]["readyReplicas"] == *replicas {
            Ok(())
        } else {
            Err(object["status"].to_string())
        }
    })
    .await;
}

/// Moves the data directory to `old`, and leaves an empty one in its place.
fn clear_data_dir(data: &Path, old: &Path) {
    fs::rename(data, old).unwrap();
    fs::create_dir(data).unwrap();
}

fn restore_credentials(data: &Path, old: &Path) {
    fs::rename(old.join("pki"), data.join("pki")).unwrap();
    fs::copy(old.join("admin.kubeconfig"), data.join("admin.kubeconfig")).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn restoring_an_old_backup_takes_no_workload_back_until_it_is_edited() {
    let mut fleet = Fleet::with_policy(2, &only_cluster("alpha"), 3).await;
    wait_for_deployment(&fleet.members[0], "web", 2).await;
    wait_for_status(&fleet, "web").await;
    let folder = fleet.control_plane.folder.path().to_owned();
    let backup = folder.join("backup");
    let backup = backup.to_str().unwrap();
    fleet.control_plane.command(&["backup", "--to", backup]);
    // The backup lacks the following changes.
    fleet
        .patch_template(&json!({"spec": {"replicas": 3}}))
        .await;
    wait_for_deployment(&fleet.members[0], "web", 3).await;
    create_late(&fleet).await;
    wait_for_deployment(&fleet.members[0], "late", 1).await;
    let (web, late) = (uid(&fleet, "web").await, uid(&fleet, "late").await);

    fleet.control_plane.kill();
    let (data, old) = (fleet.control_plane.data_dir(), folder.join("old"));
    clear_data_dir(&data, &old);
    fleet.control_plane.command(&["restore", "--from", backup]);
    restore_credentials(&data, &old);
    fleet.control_plane.restart().await;
    fleet
        .control_plane
        .wait_for_ready_status("alpha", "True", JOINS)
        .await;
    throughout(
        "nothing is deleted",
        Duration::from_secs(3),
        async || match (uid(&fleet, "web").await, uid(&fleet, "late").await) {
            now if now == (web.clone(), late.clone()) => Ok(()),
            now => Err(format!("{now:?}")),
        },
    )
    .await;

    wait_for_deployment(&fleet.members[0], "web", 3).await;

    // The recreated template adopts its Deployment in the member, and later changes are propagated.
    create_late(&fleet).await;
    wait_for_status(&fleet, "late").await;
    assert_eq!(uid(&fleet, "late").await, late);
    fleet
        .patch_template(&json!({"spec": {"replicas": 1}}))
        .await;
    wait_for_deployment(&fleet.members[0], "web", 1).await;
    wait_for_status(&fleet, "web").await;
    fleet.invariants.assert_holds().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_control_plane_with_an_empty_store_deletes_nothing_in_members() {
    let mut fleet = Fleet::with_policy(2, &only_cluster("alpha"), 2).await;
    wait_for_deployment(&fleet.members[0], "web", 2).await;
    let web = uid(&fleet, "web").await;
    fleet.control_plane.kill();
    let folder = fleet.control_plane.folder.path().to_owned();
    let (data, old) = (fleet.control_plane.data_dir(), folder.join("old"));
    clear_data_dir(&data, &old);
    restore_credentials(&data, &old);
    fleet.control_plane.restart_with("--reinitialize").await;
    throughout(
        "nothing is deleted",
        Duration::from_secs(3),
        async || match uid(&fleet, "web").await {
            now if now == web => Ok(()),
            now => Err(format!("{now:?}")),
        },
    )
    .await;
    // A cluster that the control plane has no record of rejoins automatically.
    fleet
        .control_plane
        .wait_for_ready_status("alpha", "True", JOINS)
        .await;
    fleet.control_plane.command(&["uncordon", "alpha"]);
    let namespace = fleet.namespace.clone();
    let body = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}});
    create(&fleet.control_plane, "/api/v1/namespaces", &body).await;
    create_late(&fleet).await;
    wait_for_deployment(&fleet.members[0], "late", 1).await;
    assert_eq!(uid(&fleet, "web").await, web);
    fleet.invariants.assert_holds().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn namespaces_that_are_lost_from_etcd_are_recreated() {
    let etcd = Etcd::start();
    let control_plane = ControlPlane::start_with(Timings::SHORT, &[&etcd.flag()]).await;
    let cluster = json!({"apiVersion": "cluster.karmada.io/v1alpha1", "kind": "Cluster",
        "metadata": {"name": "alpha"}, "spec": {"syncMode": "Pull"}});
    let clusters = "/apis/cluster.karmada.io/v1alpha1/clusters";
    create(&control_plane, clusters, &cluster).await;
    for name in ["karmada-cluster", "karmada-es-alpha"] {
        let path = format!("/api/v1/namespaces/{name}");
        let uid = async || {
            let namespace = control_plane.object(&path).await?;
            Ok::<_, String>(namespace["metadata"]["uid"].clone())
        };
        let lost = eventually("the namespace exists", ARRIVES, uid).await;
        let keys = etcd.ctl(&["get", "--prefix", "--keys-only", ""]).unwrap();
        let suffix = format!("/namespaces/{name}");
        let key = keys.lines().find(|key| key.ends_with(&suffix)).unwrap();
        etcd.ctl(&["del", key]).unwrap();
        eventually("the namespace is recreated", ARRIVES, async || {
            let is_new = uid().await? != lost;
            is_new
                .then_some(())
                .ok_or("the UID is unchanged".to_owned())
        })
        .await;
    }
}
