//! The audit log of a running control plane, and checks that Secret data never leaks.

use std::{fs, time::Duration};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use evenkeel_tests::harness::{ControlPlane, Timings, eventually};
use http::{Method, StatusCode};
use serde_json::{Value, json};

use crate::e2e::ARRIVES;

const SECRETS: &str = "/api/v1/namespaces/default/secrets";
/// A marker value that must appear nowhere but in the Secret.
const MARKER: &str = "m4rk3d-s3cr3t";

/// Returns valid and invalid requests for a Secret: method, path, content type, body, and whether the request succeeds.
fn secret_requests() -> Vec<(Method, String, &'static str, String, bool)> {
    let encoded = BASE64_STANDARD.encode(MARKER);
    let one = format!("{SECRETS}/s");
    let json = "application/json";
    let body = |data: Value| {
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s"}, "type": "Opaque", "data": data}).to_string()
    };
    let good = body(json!({"k": encoded}));
    vec![
        (Method::POST, SECRETS.into(), json, good.clone(), true),
        (Method::POST, SECRETS.into(), json, good.clone(), false),
        (
            Method::POST,
            SECRETS.into(),
            json,
            body(json!({"k": MARKER})),
            false,
        ),
        (
            Method::POST,
            SECRETS.into(),
            json,
            body(json!({"k": [MARKER]})),
            false,
        ),
        (
            Method::POST,
            SECRETS.into(),
            json,
            body(json!(MARKER)),
            false,
        ),
        (
            Method::POST,
            SECRETS.into(),
            json,
            good.replace('}', ""),
            false,
        ),
        (
            Method::PUT,
            one.clone(),
            json,
            good.replace("Opaque", "other"),
            false,
        ),
        (Method::PUT, one.clone(), json, good.clone(), true),
        (
            Method::PATCH,
            one.clone(),
            "application/merge-patch+json",
            format!(r#"{{"stringData":{{"j":"{MARKER}"}}}}"#),
            true,
        ),
        (
            Method::PATCH,
            one.clone(),
            "application/merge-patch+json",
            format!(r#"{{"data":{{"j":"{MARKER}"}}}}"#),
            false,
        ),
        (
            Method::PATCH,
            one.clone(),
            "application/strategic-merge-patch+json",
            format!(r#"{{"data":{{"j":["{MARKER}"]}}}}"#),
            false,
        ),
        (
            Method::PATCH,
            one.clone(),
            "application/json-patch+json",
            format!(r#"[{{"op":"test","path":"/data/k","value":"{MARKER}"}}]"#),
            false,
        ),
        (
            Method::PATCH,
            format!("{one}?fieldManager=m"),
            "application/apply-patch+yaml",
            format!(
                "apiVersion: v1\nkind: Secret\ndata: {{k: {}}}\n",
                BASE64_STANDARD.encode(format!("{MARKER}!"))
            ),
            false,
        ),
        (
            Method::PATCH,
            format!("{one}?fieldManager=m"),
            "application/apply-patch+yaml",
            format!("apiVersion: v1\nkind: Secret\ndata: [{MARKER}]\n"),
            false,
        ),
        (Method::GET, one.clone(), json, String::new(), true),
        (Method::GET, SECRETS.into(), json, String::new(), true),
        (Method::DELETE, one, json, String::new(), true),
    ]
}

fn contains_secret(text: &str) -> bool {
    text.contains(MARKER) || text.contains(&BASE64_STANDARD.encode(MARKER))
}

#[tokio::test]
async fn secret_data_never_appears_in_errors_events_metrics_or_logs() {
    let flags = [
        "--audit-log=-",
        "--audit-level=RequestResponse",
        "--log-level=trace",
    ];
    let mut control_plane = ControlPlane::start_with(Timings::SHORT, &flags).await;
    let mut admin = control_plane
        .admin_endpoint()
        .connect()
        .await
        .expect("a connection");
    for (method, path, type_, body, succeeds) in secret_requests() {
        let label = format!("{method} {path} {body}");
        let response = admin
            .send(method, &path, type_, body.into())
            .await
            .unwrap_or_else(|error| panic!("{label}: {error}"));
        assert_eq!(
            response.code.is_success(),
            succeeds,
            "{label}: {}",
            response.text()
        );
        if !response.code.is_success() {
            assert!(
                !contains_secret(&response.text()),
                "{label}: {}",
                response.text()
            );
        }
    }
    for path in [
        "/metrics",
        "/api/v1/events",
        "/apis/events.k8s.io/v1/events",
    ] {
        let response = admin.get(path).await.expect("a response");
        assert_eq!(response.code, StatusCode::OK);
        assert!(
            !contains_secret(&response.text()),
            "{path}: {}",
            response.text()
        );
    }
    // The audit events go to the process's log, so this check covers both.
    control_plane.process().terminate(ARRIVES).await;
    let log = control_plane.process().log();
    assert!(
        log.contains("\"stage\":\"ResponseComplete\""),
        "no audit lines"
    );
    assert!(!contains_secret(&log), "a secret is in the log");
}

#[tokio::test]
async fn the_file_has_a_line_for_each_request_and_is_rotated() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("audit.log");
    let log = format!("--audit-log={}", path.display());
    let flags = [&log, "--audit-max-size=64Ki", "--audit-max-backups=2"];
    let mut control_plane = ControlPlane::start_with(Timings::SHORT, &flags).await;
    let mut admin = control_plane
        .admin_endpoint()
        .connect()
        .await
        .expect("a connection");
    for number in 0..300 {
        let response = admin
            .get(&format!("{SECRETS}/n{number}"))
            .await
            .expect("a response");
        assert_eq!(response.code, StatusCode::NOT_FOUND);
    }
    let backup = folder.path().join("audit.log.1");
    eventually("the file is rotated", ARRIVES, async || {
        backup
            .is_file()
            .then_some(())
            .ok_or_else(|| "not yet".to_owned())
    })
    .await;
    control_plane
        .process()
        .terminate(Duration::from_secs(20))
        .await;
    // The remaining files hold the most recent requests, without a gap.
    let mut logged_names = Vec::new();
    for name in ["audit.log.2", "audit.log.1", "audit.log"] {
        let text = fs::read_to_string(folder.path().join(name)).expect("an audit log file");
        assert!(text.len() <= 64 << 10, "{name} has {} bytes", text.len());
        for line in text.lines() {
            let event: Value = serde_json::from_str(line).expect("JSON");
            assert!(!line.contains("/readyz"), "{line}");
            if event["objectRef"]["resource"] == "secrets" {
                logged_names.push(
                    event["objectRef"]["name"]
                        .as_str()
                        .unwrap_or_default()
                        .to_owned(),
                );
            }
        }
    }
    let expected = (300 - logged_names.len()..300).map(|number| format!("n{number}"));
    assert_eq!(logged_names, expected.collect::<Vec<_>>());
    assert!(logged_names.len() > 100, "{} lines", logged_names.len());
    assert_eq!(fs::read_dir(folder.path()).expect("the folder").count(), 3);
}
