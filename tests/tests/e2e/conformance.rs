//! Replays scenarios that were recorded from kube-apiserver. The status code, the reason, the field paths and the stored result
//! must be equal. Of a message, only the phrases count that real clients match on.
//!
//! `tests/conformance/passing.txt` names the scenarios of `data/api-vectors` that pass, and none may leave that list.
//! `docs/reference/compatibility.md` says how the others differ. All scenarios of `data/api-recorded` pass,
//! apart from the steps in `tests/conformance/superseded.txt`.

use std::{path::Path, process::Stdio, time::Duration};

use evenkeel_tests::harness::{ControlPlane, Timings};
use serde_json::json;

/// Some scenarios wait for watches to end.
const DEADLINE: Duration = Duration::from_mins(4);

#[tokio::test(flavor = "multi_thread")]
async fn scenarios_match_kube_apiserver() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR"));
    let listed = std::fs::read_to_string(folder.join("conformance/passing.txt")).unwrap();
    let ids = listed.lines().flat_map(|id| ["--id", id]);
    let passed = replay(&ids.collect::<Vec<_>>()).await;
    assert_eq!(passed, listed.lines().count());
}

#[tokio::test(flavor = "multi_thread")]
async fn every_kind_and_error_matches_kube_apiserver() {
    replay_all("scenarios.jsonl.gz").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn variants_of_the_scenarios_match_kube_apiserver() {
    replay_all("neighbours.jsonl.gz").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn random_requests_match_kube_apiserver() {
    replay_all("random.jsonl.gz").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn several_writers_of_one_object_match_kube_apiserver() {
    replay_all("writers.jsonl.gz").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn validation_of_common_kinds_matches_kube_apiserver() {
    replay_all("refusals.jsonl.gz").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn status_fields_that_the_server_sets_are_not_owned_by_the_writer() {
    const VOLUMES: &str = "/api/v1/persistentvolumes";
    const LONG_AGO: &str = "2020-01-01T00:00:00Z";
    let control_plane = ControlPlane::start().await;
    let mut admin = control_plane.admin_endpoint().connect().await.unwrap();
    let spec = json!({"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/v"}});
    let volume = json!({"metadata": {"name": "v"}, "spec": spec});
    admin.post(VOLUMES, &volume).await.unwrap();
    for (manager, status) in [
        ("dater", json!({"lastPhaseTransitionTime": LONG_AGO})),
        ("binder", json!({"phase": "Available"})),
    ] {
        let path = format!("{VOLUMES}/v/status?fieldManager={manager}");
        let response = admin.patch(&path, &json!({"status": status})).await;
        assert_eq!(response.unwrap().code, 200);
    }
    let volume = control_plane.object(&format!("{VOLUMES}/v")).await.unwrap();
    assert_ne!(volume["status"]["lastPhaseTransitionTime"], LONG_AGO);
    let entries = volume["metadata"]["managedFields"].as_array().unwrap();
    let binder = entries.iter().find(|entry| entry["manager"] == "binder");
    let owned = json!({"f:status": {"f:phase": {}}});
    assert_eq!(binder.unwrap()["fieldsV1"], owned);
}

/// Replays a file of `data/api-recorded`.
async fn replay_all(name: &str) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("data/api-recorded");
    let passed = replay(&[folder.join(name).to_str().unwrap()]).await;
    assert!(passed > 100, "{passed}");
}

/// Replays scenarios against a control plane of their own, and returns their number. All must pass.
async fn replay(arguments: &[&str]) -> usize {
    evenkeel_tests::harness::programs::require("python3");
    let folder = Path::new(env!("CARGO_MANIFEST_DIR"));
    let control_plane = ControlPlane::start_with(Timings::DEFAULT, &[]).await;
    // The scenarios' policies name these clusters, and would get a warning without them.
    let mut connection = control_plane.admin_endpoint().connect().await.unwrap();
    for name in ["m1", "c"] {
        let cluster = json!({"apiVersion": "cluster.karmada.io/v1alpha1", "kind": "Cluster",
            "metadata": {"name": name}, "spec": {"syncMode": "Pull"}});
        let created = connection
            .post("/apis/cluster.karmada.io/v1alpha1/clusters", &cluster)
            .await;
        assert_eq!(created.unwrap().code, 201);
    }
    let admin = control_plane.admin();
    let file = |name: &str, text: &str| control_plane.folder.write(name, text);
    let superseded = std::fs::read_to_string(folder.join("conformance/superseded.txt")).unwrap();
    let superseded = superseded
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'));
    let mut replay = tokio::process::Command::new("python3");
    replay
        .arg(folder.join("data/api-vectors/replay.py"))
        .arg("--server")
        .arg(format!("https://{}", control_plane.address))
        .arg("--cacert")
        .arg(file("ca.crt", &control_plane.ca_pem()))
        .arg("--cert")
        .arg(file("admin.crt", &admin.certificate))
        .arg("--key")
        .arg(file("admin.key", &admin.key))
        .arg("--loose")
        .args(superseded.flat_map(|step| ["--superseded", step]))
        .args(arguments)
        .stdin(Stdio::null())
        .kill_on_drop(true);
    let output = tokio::time::timeout(DEADLINE, replay.output()).await;
    let output = output
        .expect("the replay ends in time")
        .expect("python3 runs");
    let printed = String::from_utf8_lossy(&output.stdout);
    let last = printed.lines().last().unwrap_or_default();
    let passed = last.strip_suffix(" passed, 0 failed");
    let failed = || format!("{printed}{}", String::from_utf8_lossy(&output.stderr));
    let passed = passed.unwrap_or_else(|| panic!("{}", failed()));
    passed.parse().expect("a number")
}
