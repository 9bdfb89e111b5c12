//! Upgrades a running fleet on real members from the programs in `EVENKEEL_PREVIOUS_BIN_DIR`, control plane first.

use std::{path::Path, process::Command, time::Duration};

use evenkeel_tests::harness::{Agent, ControlPlane, Target, Timings};
use serde_json::{Value, json};

use super::assert_has;
use crate::e2e::{
    JOINS,
    delivery::fixture::{APP, ApiServer, DIVIDED, WEB, deployment, policy},
};

const CLUSTERS: &str = "/cluster.karmada.io/v1alpha1/clusters";

/// Returns what changes if a workload is touched or a cluster leaves Ready.
async fn fingerprint(hub: &ApiServer, members: &[ApiServer]) -> Value {
    let each = |list: Value, part: fn(&Value) -> Value| {
        list["items"]
            .as_array()
            .unwrap()
            .iter()
            .map(part)
            .collect::<Value>()
    };
    let mut parts = vec![each(hub.get(CLUSTERS).await, |cluster| {
        json!([
            crate::e2e::delivery::fixture::condition(cluster, "Ready"),
            cluster["spec"]
        ])
    })];
    for member in members {
        parts.push(each(member.get("v1/pods").await, |pod| {
            pod["metadata"]["uid"].clone()
        }));
        for kind in ["apps/v1/deployments", "v1/services"] {
            parts.push(each(member.get(kind).await, |object| {
                json!([object["metadata"]["uid"], object["spec"]])
            }));
        }
    }
    parts.into()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the programs of an earlier release: ./tests/run.sh upgrade"]
async fn a_running_fleet_is_upgraded_without_a_trace() {
    let previous = std::env::var_os("EVENKEEL_PREVIOUS_BIN_DIR").expect("the last release");
    let grace = Duration::from_secs(8);
    let timings = Timings {
        monitor_grace: grace,
        threshold: Duration::from_secs(5),
        ..Timings::SHORT
    };
    let (mut control_plane, m1, m2) = tokio::join!(
        ControlPlane::start_previous(timings, &["--failover", "--failover-toleration=1s"]),
        Target::real("m1", 0),
        Target::real("m2", 1)
    );
    let (targets, namespace) = ([&m1, &m2], &m1.namespace);
    let mut agents = targets.map(|target| Agent::join_previous(&control_plane, target));
    let (hub, members) = (
        ApiServer::for_control_plane(&control_plane, namespace).await,
        targets.map(|target| ApiServer::for_member(target, namespace)),
    );
    for target in targets {
        target.delete_namespace_on_drop(namespace);
        control_plane
            .wait_for_full_status(&target.name, JOINS)
            .await;
    }
    hub.run("create namespace $NS").await;
    hub.run("create service clusterip web --tcp=80").await;
    hub.apply(&deployment("replicas: 4,", APP)).await;
    hub.apply(&policy(
        "PropagationPolicy",
        "p",
        "apps/v1/Deployment v1/Service",
        "m1, m2",
        DIVIDED,
        "",
    ))
    .await;
    hub.wait_for_value(WEB, "/status/readyReplicas", 4).await;
    for member in &members {
        member.wait_for_object("v1/services/web").await;
    }
    let backup = control_plane.folder.path().join("backup");
    let refused = control_plane.try_command(&["backup", "--to", &backup.to_string_lossy()]);
    assert_has(&refused.unwrap_err(), &["the program of that release"]);
    let taken = Command::new(Path::new(&previous).join("evenkeel-control-plane"))
        .args(["backup", "--to"])
        .arg(&backup)
        .arg("--kubeconfig")
        .arg(control_plane.admin_kubeconfig())
        .output()
        .unwrap();
    assert!(taken.status.success(), "{taken:?}");

    let before = fingerprint(&hub, &members).await;
    control_plane.process().terminate(JOINS).await;
    control_plane.restart().await;
    tokio::time::sleep(grace * 2).await;
    assert_eq!(
        fingerprint(&hub, &members).await,
        before,
        "the new control plane"
    );
    assert_has(&control_plane.command(&["doctor"]), &["upgrade it to"]);
    hub.run("scale deployment web --replicas=6").await;
    hub.wait_for_value(WEB, "/status/readyReplicas", 6).await;

    let before = fingerprint(&hub, &members).await;
    for agent in &mut agents {
        agent.process().terminate(JOINS).await;
        agent.restart();
        hub.wait_for_value(
            &format!("{CLUSTERS}/{}", agent.cluster),
            "/metadata/annotations/agent.evenkeel.io~1version",
            env!("CARGO_PKG_VERSION"),
        )
        .await;
    }
    tokio::time::sleep(grace * 2).await;
    assert_eq!(fingerprint(&hub, &members).await, before, "the new agents");
    // A replacement of the template takes its defaults out of the apply.
    hub.run_with("replace -f -", &deployment("replicas: 6,", APP))
        .await;
    for member in &members {
        member
            .wait_until(WEB, "the agent owns no default", |web| {
                !web["metadata"]["managedFields"]
                    .to_string()
                    .contains("f:dnsPolicy")
            })
            .await;
    }
    assert_eq!(fingerprint(&hub, &members).await, before, "the defaults");
    hub.run("scale deployment web --replicas=2").await;
    hub.wait_for_value(WEB, "/status/readyReplicas", 2).await;
}
