//! Push mode: clusters without an agent, which the control plane connects to directly.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use evenkeel_tests::{
    fleet::objects::CLUSTERS,
    harness::{ControlPlane, InvariantChecker, Limits, Target, Timings, eventually},
    member::front::Network,
};
use http::{Method, StatusCode};
use k8s_openapi::api::apps::v1::Deployment;
use kube::api::{Api, DeleteParams};
use serde_json::{Value, json};

use super::cluster_health::wait_for_taints;
use crate::e2e::{
    ARRIVES, JOINS,
    placement::{policies_path, policy},
    propagation::{deployment, deployments_path, wait_for_deployment},
};

const NAME: &str = "pushed";
const SECRETS: &str = "/api/v1/namespaces/karmada-cluster/secrets";

fn secret(target: &Target) -> Value {
    let access = target.access();
    json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": NAME, "namespace": "karmada-cluster"},
        "data": {"token": STANDARD.encode(access.token), "caBundle": STANDARD.encode(access.ca_pem)},
    })
}

fn cluster(target: &Target) -> Value {
    json!({
        "apiVersion": "cluster.karmada.io/v1alpha1", "kind": "Cluster", "metadata": {"name": NAME},
        "spec": {
            "id": "0b8f6f0e-5d1c-4e43-9d2a-4a5f0a1c7e11", "syncMode": "Push",
            "apiEndpoint": format!("https://{}", target.access().address),
            "secretRef": {"namespace": "karmada-cluster", "name": NAME},
        },
    })
}

async fn create(control_plane: &ControlPlane, path: &str, object: &Value) {
    let response = control_plane
        .admin_endpoint()
        .once(Method::POST, path, Some(object))
        .await
        .unwrap();
    assert_eq!(response.code, StatusCode::CREATED, "{}", response.text());
}

async fn wait_for_ready_message(control_plane: &ControlPlane, text: &str) {
    eventually(
        &format!("the Ready message contains {text:?}"),
        ARRIVES,
        async || {
            let object = control_plane.object(&format!("{CLUSTERS}/{NAME}")).await?;
            let conditions = object["status"]["conditions"].as_array();
            let ready = conditions
                .into_iter()
                .flatten()
                .find(|condition| condition["type"] == "Ready");
            match ready.and_then(|ready| ready["message"].as_str()) {
                Some(message) if message.contains(text) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        },
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_control_plane_probes_the_health_of_a_push_mode_cluster() {
    let mut control_plane = ControlPlane::start().await;
    let target = Target::real(NAME, 0).await.with_proxy().await;
    let switches = target.switches();
    let served = target.client.apiserver_version().await.unwrap();

    // The cluster cannot be probed without its Secret, and the condition names the missing Secret.
    create(&control_plane, CLUSTERS, &cluster(&target)).await;
    let reason = control_plane
        .wait_for_ready_status(NAME, "False", JOINS)
        .await;
    assert_eq!(reason, "CredentialsInvalid");
    wait_for_ready_message(&control_plane, "Secret karmada-cluster/pushed not found").await;
    wait_for_taints(
        &control_plane,
        NAME,
        &["cluster.karmada.io/not-ready:NoSchedule"],
    )
    .await;

    create(&control_plane, SECRETS, &secret(&target)).await;
    let reason = control_plane
        .wait_for_ready_status(NAME, "True", JOINS)
        .await;
    assert_eq!(reason, "ClusterReady");
    wait_for_taints(&control_plane, NAME, &[]).await;
    eventually("its version is reported", ARRIVES, async || {
        let object = control_plane.object(&format!("{CLUSTERS}/{NAME}")).await?;
        match object["status"]["kubernetesVersion"].as_str() {
            Some(version) if version == served.git_version => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;

    switches.fail(&["etcd"]).unwrap();
    let reason = control_plane
        .wait_for_ready_status(NAME, "False", JOINS)
        .await;
    assert_eq!(reason, "ClusterNotReady");
    wait_for_ready_message(&control_plane, "failing checks: etcd").await;
    switches.fail(&[]).unwrap();
    control_plane
        .wait_for_ready_status(NAME, "True", JOINS)
        .await;

    switches
        .change(|state| state.network = Network::Hang)
        .unwrap();
    let reason = control_plane
        .wait_for_ready_status(NAME, "False", JOINS)
        .await;
    assert_eq!(reason, "ClusterNotReachable");
    switches
        .change(|state| state.network = Network::Open)
        .unwrap();
    control_plane
        .wait_for_ready_status(NAME, "True", JOINS)
        .await;

    let log = control_plane.process().log();
    assert!(!log.contains(target.access().token), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_has_recovered_during_an_outage_of_the_control_plane_is_ready_at_once() {
    let timings = Timings {
        threshold: std::time::Duration::from_hours(1),
        ..Timings::SHORT
    };
    let mut control_plane = ControlPlane::start_with(timings, &[]).await;
    let target = Target::real(NAME, 0).await.with_proxy().await;
    target.switches().fail(&["etcd"]).unwrap();
    create(&control_plane, SECRETS, &secret(&target)).await;
    create(&control_plane, CLUSTERS, &cluster(&target)).await;
    (control_plane.wait_for_ready_status(NAME, "False", JOINS)).await;
    control_plane.kill();
    target.switches().fail(&[]).unwrap();
    control_plane.restart().await;
    (control_plane.wait_for_ready_status(NAME, "True", JOINS)).await;
}

/// The control plane does the agent's job for a push-mode cluster: it reports the topology, applies Works, corrects drift and
/// collects status. When the Cluster is deleted, its workloads are deleted first.
#[tokio::test(flavor = "multi_thread")]
async fn workloads_are_propagated_to_a_push_mode_cluster() {
    let control_plane = ControlPlane::start().await;
    let target = Target::real(NAME, 0).await.with_proxy().await;
    create(&control_plane, SECRETS, &secret(&target)).await;
    create(&control_plane, CLUSTERS, &cluster(&target)).await;
    control_plane.wait_for_full_status(NAME, JOINS).await;
    let topology = format!("/apis/topology.evenkeel.io/v1alpha1/clustertopologies/{NAME}");
    eventually("its topology is reported", ARRIVES, async || {
        let topology = control_plane.object(&topology).await?;
        match topology["spec"]["cells"].as_array() {
            Some(cells) if !cells.is_empty() => Ok(()),
            _ => Err(topology.to_string()),
        }
    })
    .await;

    let namespace = &target.namespace;
    let body = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}});
    create(&control_plane, "/api/v1/namespaces", &body).await;
    // The test deletes the Deployment in the member, and later deletes the Cluster.
    let limits = Limits::at_most(2).allow_deletion();
    let invariants = InvariantChecker::for_namespace(&control_plane, [&target], namespace, limits);
    let deployments = deployments_path(namespace);
    let workload = deployment(namespace, "web", 2);
    create(&control_plane, &deployments, &workload).await;
    let everywhere = policy("web", &json!({}));
    create(&control_plane, &policies_path(namespace), &everywhere).await;
    wait_for_deployment(&target, "web", 2).await;
    let path = format!("{deployments}/web");
    eventually("the status is aggregated", ARRIVES, async || {
        let object = control_plane.object(&path).await?;
        match object["status"]["readyReplicas"].as_i64() {
            Some(2) => Ok(()),
            _ => Err(object["status"].to_string()),
        }
    })
    .await;
    let api = Api::<Deployment>::namespaced(target.client.clone(), namespace);
    let before = api.get("web").await.unwrap().metadata.uid;
    api.delete("web", &DeleteParams::default()).await.unwrap();
    eventually("it is recreated", ARRIVES, async || {
        let found = api.get("web").await.map_err(|error| error.to_string())?;
        if found.metadata.uid == before {
            Err("the UID is unchanged".to_owned())
        } else {
            Ok(())
        }
    })
    .await;

    let path = format!("{CLUSTERS}/{NAME}");
    let endpoint = control_plane.admin_endpoint();
    control_plane.command(&["unjoin", NAME, "--purge"]);
    let found = endpoint.once(Method::GET, &path, None).await.unwrap();
    assert_eq!(found.code, StatusCode::NOT_FOUND);
    assert!(api.get_opt("web").await.unwrap().is_none());
    invariants.assert_holds().await;
}
