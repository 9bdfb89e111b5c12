//! This build opens stores that a release wrote while it waited: for a check, a `dependsOn`, a TTL, the end of an emergency stop and a
//! confirmation after a restore. [`record`] brings that state about.

mod record;

use evenkeel_tests::harness::{eventually, free_port};
use serde_json::json;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpListener,
};

use super::{
    fixture::{Fixture, Stored, finishes},
    scenario::{
        NAMESPACE, STRATEGY, TIMINGS, assert_nothing_was_created_again, assert_waits, have,
        start_agents, start_members,
    },
};
use crate::e2e::{
    delivery::fixture::{ApiServer, SETTLE_TIMEOUT, binding},
    rollouts::strategy,
};

const ARCHIVE: &str = "waits.tar.gz";
const CLUSTERS: [&str; 4] = ["source", "target", "other", "paused"];
const ROLLOUT: &str = "rollout.evenkeel.io/v1alpha1/stagedrollouts/checked-deployment";
/// What the binding of each of these Deployments says.
const WAITS: [(&str, &str); 4] = [
    ("dependent", "database"),
    ("web", "waits for cached answers"),
    ("stopped", "paused"),
    ("restored", "restored store"),
];

/// The Deployments of each of [`CLUSTERS`] when all has ended.
const OUTCOME: [&str; 4] = [
    "checked=1×next restored=1×app",
    "database=1×app dependent=1×app",
    "checked=1×next web=1×app",
    "stopped=1×next",
];

finishes! {
    from_a_plain_directory_of_0_4: V0_4, PLAIN, Directory;
}

/// These run with `--full`.
mod other_stores {
    use super::*;

    finishes! {
        from_a_plain_backup_of_0_4: V0_4, PLAIN, Backup;
        from_a_plain_etcd_of_0_4: V0_4, PLAIN, Etcd;
        from_an_encrypted_directory_of_0_4: V0_4, ENCRYPTED, Directory;
        from_an_encrypted_backup_of_0_4: V0_4, ENCRYPTED, Backup;
        from_an_encrypted_etcd_of_0_4: V0_4, ENCRYPTED, Etcd;
    }
}

async fn finish(fixture: &Fixture, stored: Stored) {
    let (targets, members) = start_members(fixture, &CLUSTERS).await;
    let (control_plane, _etcd) = fixture.open(stored, TIMINGS, &[]).await;
    let hub = ApiServer::for_control_plane(&control_plane, NAMESPACE).await;
    let recorded = hub.field(ROLLOUT, "/status").await;
    assert_eq!(recorded["checks"][0]["measurements"][0]["value"], "0");
    serve_metrics(&hub).await;
    let _agents = start_agents(fixture, &control_plane, &targets).await;
    assert_waits(fixture, &CLUSTERS, &members).await;
    for (name, text) in WAITS {
        hub.wait_for_text(&binding(&format!("{name}-deployment")), text)
            .await;
    }
    // Another digest of the same content would have started a revision.
    assert_eq!(
        hub.field(ROLLOUT, "/status/revisions").await,
        recorded["revisions"]
    );

    targets[1]
        .switches()
        .change(|state| state.frozen = false)
        .unwrap();
    hub.put(STRATEGY, &checked("1s")).await;
    control_plane.command(&["resume"]);
    control_plane.command(&["confirm", "--all"]);
    eventually("all has ended", 3 * SETTLE_TIMEOUT, async || {
        have(&CLUSTERS, &members, &OUTCOME).await
    })
    .await;
    hub.wait_for_value(ROLLOUT, "/status/phase", "Succeeded")
        .await;
    assert_eq!(
        members[2]
            .field("apps/v1/deployments/checked", "/metadata/labels/region")
            .await,
        "us-east-1"
    );
    assert_nothing_was_created_again(fixture, &CLUSTERS, &members).await;
}

/// Returns a strategy whose canary stage has a check.
fn checked(soak: &str) -> String {
    let check = "{name: errors, provider: central, query: errors, max: 0.1, interval: 1s}";
    strategy(&format!("soak: {soak}, checks: [{check}]"), "", "")
}

/// Points the MetricProvider at a server that answers every query with 0.
async fn serve_metrics(hub: &ApiServer) {
    let port = free_port();
    let listener = TcpListener::bind(("127.0.0.1", port)).await.unwrap();
    let answer = json!({"status": "success", "data": {"resultType": "vector", "result": [{"metric": {}, "value": [0, "0"]}]}});
    let response = format!("HTTP/1.0 200 OK\r\nContent-Type: application/json\r\n\r\n{answer}");
    tokio::spawn(async move {
        while let Ok((mut query, _)) = listener.accept().await {
            drop(query.read(&mut [0; 4096]).await);
            drop(query.write_all(response.as_bytes()).await);
            drop(query.shutdown().await);
            drop(query.read_to_end(&mut Vec::new()).await);
        }
    });
    let provider = format!(
        "{{apiVersion: rollout.evenkeel.io/v1alpha1, kind: MetricProvider, metadata: {{name: central}}, spec: {{url: 'http://127.0.0.1:{port}'}}}}"
    );
    hub.put(
        "/rollout.evenkeel.io/v1alpha1/metricproviders/central",
        &provider,
    )
    .await;
}
