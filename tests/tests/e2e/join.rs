//! Cluster registration with a bootstrap token.

use std::{fs, path::Path, time::Duration};

use evenkeel_tests::harness::{
    Agent, ControlPlane, Folder, Target, Timings, eventually, throughout,
};
use http::Method;

use crate::e2e::JOINS;

const CLUSTER: &str = "/apis/cluster.karmada.io/v1alpha1/clusters/alpha";

#[tokio::test(flavor = "multi_thread")]
async fn a_member_joins_by_token_and_reports() {
    let control_plane = ControlPlane::start().await;
    let member = Target::start("alpha").await;
    let agent = Agent::join(&control_plane, &member);
    let reason = control_plane
        .wait_for_ready_status("alpha", "True", JOINS)
        .await;
    assert_eq!(reason, "ClusterReady");
    agent.wait_for_readyz(200, JOINS).await;

    let cluster = control_plane.wait_for_full_status("alpha", JOINS).await;
    assert_eq!(cluster["spec"]["syncMode"], "Pull");
    let enabled = cluster["status"]["apiEnablements"]
        .as_array()
        .into_iter()
        .flatten();
    let apps = enabled
        .filter(|group| group["groupVersion"] == "apps/v1")
        .flat_map(|group| group["resources"].as_array().into_iter().flatten());
    assert!(
        apps.map(|resource| &resource["kind"])
            .any(|kind| kind == "Deployment"),
        "{cluster}"
    );
    assert!(
        cluster["status"]["nodeSummary"]["totalNum"]
            .as_i64()
            .is_some_and(|nodes| nodes >= 1),
        "{cluster}"
    );

    let namespace = control_plane
        .object("/api/v1/namespaces/karmada-es-alpha")
        .await
        .unwrap();
    assert_eq!(namespace["status"]["phase"], "Active");
    let lease = control_plane
        .object("/apis/coordination.k8s.io/v1/namespaces/karmada-cluster/leases/alpha")
        .await
        .unwrap();
    assert_eq!(lease["spec"]["holderIdentity"], "alpha");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_agent_is_the_same_cluster_with_the_same_certificate() {
    let control_plane = ControlPlane::start().await;
    let member = Target::start("alpha").await;
    let mut agent = Agent::join(&control_plane, &member);
    let requests = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
    let path = "/apis/cluster.karmada.io/v1alpha1/clusters/alpha";
    let before = control_plane.wait_for_full_status("alpha", JOINS).await;
    let signed = control_plane.object(requests).await.unwrap()["items"]
        .as_array()
        .map(Vec::len);

    agent.kill();
    agent.restart();
    agent.wait_for_readyz(200, JOINS).await;
    throughout(
        "the cluster stays Ready",
        control_plane.timings.monitor_grace * 2,
        async || match control_plane.readiness("alpha").await? {
            (status, _) if status == "True" => Ok(()),
            other => Err(format!("{other:?}")),
        },
    )
    .await;
    let after = control_plane.object(path).await.unwrap();
    assert_eq!(after["metadata"]["uid"], before["metadata"]["uid"]);
    assert_eq!(
        after["metadata"]["generation"],
        before["metadata"]["generation"]
    );
    assert_eq!(
        control_plane.object(requests).await.unwrap()["items"]
            .as_array()
            .map(Vec::len),
        signed
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_ca_pin_is_rejected_and_logged() {
    let control_plane = ControlPlane::start().await;
    let member = Target::start("alpha").await;
    let mut flags = control_plane.join_flags("alpha");
    let pin = flags
        .iter()
        .position(|flag| flag.starts_with("sha256:"))
        .expect("a pin in the join flags");
    flags[pin] = format!("sha256:{}", "0".repeat(64));
    let mut agent = Agent::start("alpha", &flags, &member.kubeconfig, &control_plane, &[]);
    eventually(
        "the agent logs the pin mismatch",
        Duration::from_secs(20),
        async || {
            let log = agent.process().log();
            if log.contains("pin") {
                Ok(())
            } else {
                Err(log)
            }
        },
    )
    .await;
    assert!(
        control_plane
            .object("/apis/cluster.karmada.io/v1alpha1/clusters/alpha")
            .await
            .is_err()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_for_one_cluster_cannot_register_another() {
    let control_plane = ControlPlane::start().await;
    let member = Target::start("beta").await;
    let mut flags = control_plane.join_flags("alpha");
    let name = flags
        .iter()
        .position(|flag| flag == "alpha" || flag.ends_with("=alpha"))
        .expect("a name in the join flags");
    flags[name] = flags[name].replace("alpha", "beta");
    let mut agent = Agent::start("beta", &flags, &member.kubeconfig, &control_plane, &[]);
    eventually(
        "the agent logs the denial",
        Duration::from_secs(20),
        async || {
            let log = agent.process().log();
            let denied = ["forbidden", "Forbidden", "denied", "refused"]
                .iter()
                .any(|word| log.contains(word));
            if denied { Ok(()) } else { Err(log) }
        },
    )
    .await;
    assert!(
        control_plane
            .object("/apis/cluster.karmada.io/v1alpha1/clusters/beta")
            .await
            .is_err()
    );
}

/// Deletes the Cluster `alpha` and waits until it is removed, as `kubectl delete` does.
async fn delete_cluster(control_plane: &ControlPlane) {
    let admin = control_plane.admin_endpoint();
    let deleted = admin.once(Method::DELETE, CLUSTER, None).await.unwrap();
    assert!(deleted.code.is_success(), "{}", deleted.text());
    eventually(
        "the Cluster is deleted",
        JOINS,
        async || match control_plane.object(CLUSTER).await {
            Ok(_) => Err("it still exists"),
            Err(_) => Ok(()),
        },
    )
    .await;
}

/// Writes a new token to `file`, and returns the flags that join `alpha` with `--token-file`.
fn join_flags_by_file(control_plane: &ControlPlane, file: &Path) -> Vec<String> {
    let mut flags = control_plane.join_flags("alpha");
    let token = flags
        .iter()
        .position(|flag| flag == "--token")
        .expect("a token in the join flags");
    fs::write(file, &flags[token + 1]).unwrap();
    flags[token] = "--token-file".into();
    flags[token + 1] = file.display().to_string();
    flags
}

/// A restarted agent must not recreate its deleted Cluster with its old certificate, which would give it workloads and Secrets
/// again.
#[tokio::test(flavor = "multi_thread")]
async fn a_removed_cluster_rejoins_only_with_a_new_token() {
    let mut control_plane = ControlPlane::start().await;
    let member = Target::start("alpha").await;
    let mut agent = Agent::join(&control_plane, &member);
    control_plane
        .wait_for_ready_status("alpha", "True", JOINS)
        .await;
    let before = agent.identity();
    delete_cluster(&control_plane).await;

    // The old certificate and token stay invalid across restarts of both programs.
    control_plane.restart().await;
    agent.restart();
    let process = agent.process();
    eventually("the agent exits", JOINS, async || {
        process.exit_status().ok_or("it is still running")
    })
    .await;
    let log = agent.process().log();
    assert!(log.contains("was removed from the fleet"), "{log}");
    assert!(control_plane.object(CLUSTER).await.is_err());

    // The old certificate is still on disk.
    agent.restart_with_token(&control_plane);
    control_plane
        .wait_for_ready_status("alpha", "True", JOINS)
        .await;
    let now = agent.identity();
    for (identity, code) in [(&before, 403), (&now, 200)] {
        let endpoint = control_plane.endpoint(Some(identity), &["http/1.1"]);
        let response = endpoint.once(Method::GET, CLUSTER, None).await.unwrap();
        assert_eq!(response.code, code, "{}", response.text());
    }
}

/// An agent whose Cluster is deleted must rejoin without a restart once its token file has a new token.
#[tokio::test(flavor = "multi_thread")]
async fn a_running_agent_rejoins_with_a_new_token_in_its_file() {
    let control_plane = ControlPlane::start().await;
    let member = Target::start("alpha").await;
    let folder = Folder::new();
    let file = folder.path().join("token");
    let flags = join_flags_by_file(&control_plane, &file);
    let mut agent = Agent::start("alpha", &flags, &member.kubeconfig, &control_plane, &[]);
    control_plane
        .wait_for_ready_status("alpha", "True", JOINS)
        .await;
    let expected = format!("put a new token into {}", file.display());
    // The agent keeps waiting for a token after a restart.
    for restarts in [false, true] {
        if restarts {
            agent.restart();
        } else {
            delete_cluster(&control_plane).await;
        }
        eventually("the agent asks for a token", JOINS, async || {
            match agent.health("/readyz?verbose").await? {
                (503, body) if body.contains(&expected) => Ok(()),
                (code, body) => Err(format!("{code}: {body}")),
            }
        })
        .await;
    }
    throughout(
        "the agent does not rejoin",
        Duration::from_secs(3),
        async || match control_plane.object(CLUSTER).await {
            Ok(_) => Err("the Cluster exists"),
            Err(_) => Ok(()),
        },
    )
    .await;

    let process = agent.process().pid();
    join_flags_by_file(&control_plane, &file);
    control_plane
        .wait_for_ready_status("alpha", "True", JOINS)
        .await;
    agent.wait_for_readyz(200, JOINS).await;
    assert_eq!(agent.process().pid(), process);
    assert!(agent.process().exit_status().is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_follows_the_grace_period_of_the_control_plane() {
    let mut control_plane = ControlPlane::start_with(Timings::DEFAULT, &[]).await;
    let member = Target::simulated("alpha", "eu-west-1").await;
    let _agent = Agent::join(&control_plane, &member);
    control_plane
        .wait_for_ready_status("alpha", "True", JOINS)
        .await;

    // The agent's own flags ask for a heartbeat every 10 s.
    control_plane
        .restart_without("--cluster-monitor-grace-period=40s")
        .await;
    control_plane
        .restart_with("--cluster-monitor-grace-period=6s")
        .await;
    let lease = "/apis/coordination.k8s.io/v1/namespaces/karmada-cluster/leases/alpha";
    eventually(
        "the Lease is as short as the grace period",
        JOINS,
        async || {
            let seconds =
                control_plane.object(lease).await?["spec"]["leaseDurationSeconds"].clone();
            if seconds == 6 {
                Ok(())
            } else {
                Err(seconds.to_string())
            }
        },
    )
    .await;
}
