//! Sign-in links, sessions and the flags of the UI.

use std::{path::Path, time::Duration};

use evenkeel_tests::harness::{ControlPlane, Folder, Timings, eventually};
use http::{Method, StatusCode};
use serde_json::{Value, json};

use crate::e2e::ARRIVES;

fn link(control_plane: &ControlPlane, flags: &[&str]) -> String {
    let link = control_plane.command(&[&["ui"], flags].concat());
    link.trim().split_once("/ui/#code=").unwrap().1.to_owned()
}

async fn redeem(control_plane: &ControlPlane, code: &str) -> Result<String, StatusCode> {
    let mut connection = control_plane.anonymous().connect().await.unwrap();
    let response = connection
        .post("/ui/api/session", &json!({"code": code}))
        .await
        .unwrap();
    let answer: Value = serde_json::from_str(&response.text()).unwrap();
    answer["token"]
        .as_str()
        .map(str::to_owned)
        .ok_or(response.code)
}

/// Returns a kubeconfig that has only this token.
fn with_token(control_plane: &ControlPlane, token: &str) -> std::path::PathBuf {
    let text = std::fs::read_to_string(control_plane.admin_kubeconfig()).unwrap();
    let mut config: Value = serde_saphyr::from_str(&text).unwrap();
    config["users"][0]["user"] = json!({"token": token});
    control_plane
        .folder
        .write("token.kubeconfig", &config.to_string())
}

async fn user_of(control_plane: &ControlPlane, token: &str) -> String {
    let kubectl = control_plane.kubectl_with(&with_token(control_plane, token));
    kubectl
        .run_with(
            &["auth", "whoami", "-o=jsonpath={.status.userInfo.username}"],
            "",
        )
        .await
        .stdout
}

fn link_as(kubeconfig: &Path, flags: &[&str]) -> Result<String, String> {
    let output = std::process::Command::new(evenkeel_tests::harness::process::program(
        "evenkeel-control-plane",
    ))
    .args(["ui", "--kubeconfig"])
    .arg(kubeconfig)
    .args(flags)
    .output()
    .unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    let code = text
        .trim()
        .split_once("#code=")
        .map(|(_, code)| code.to_owned());
    code.ok_or_else(|| String::from_utf8(output.stderr).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_works_once_and_its_session_is_audited_until_a_revocation() {
    let folder = Folder::new();
    let audit_log = folder.path().join("audit.log");
    let mut control_plane = ControlPlane::start_with(
        Timings::DEFAULT,
        &[
            &format!("--audit-log={}", audit_log.display()),
            "--audit-level=RequestResponse",
        ],
    )
    .await;
    let brief = link(&control_plane, &["--ttl=1s"]);
    let code = link(&control_plane, &["--user=ann", "--group=shop"]);
    assert_eq!(
        user_of(&control_plane, &code).await,
        "",
        "a link is no token"
    );
    let token = redeem(&control_plane, &code).await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    for spent in [&code, &brief, &token, ""] {
        assert_eq!(
            redeem(&control_plane, spent).await,
            Err(StatusCode::UNAUTHORIZED)
        );
    }
    assert_eq!(user_of(&control_plane, &token).await, "ann");
    let log = eventually("the request is audited", ARRIVES, async || {
        let log = std::fs::read_to_string(&audit_log).unwrap();
        log.contains(r#""username":"ann""#)
            .then_some(log)
            .ok_or("no event")
    })
    .await;
    assert!(!log.contains(&code) && !log.contains(&token));

    control_plane.restart().await;
    assert_eq!(user_of(&control_plane, &token).await, "ann");
    let unused = link(&control_plane, &["--user=ann"]);
    let admin = redeem(&control_plane, &link(&control_plane, &[]))
        .await
        .unwrap();
    control_plane.command(&["revoke", "--user=ann"]);
    assert_eq!(user_of(&control_plane, &token).await, "");
    assert_eq!(
        redeem(&control_plane, &unused).await,
        Err(StatusCode::UNAUTHORIZED)
    );

    // A session cannot renew itself, and ends with the certificate that asked for it.
    assert_eq!(user_of(&control_plane, &admin).await, "evenkeel-admin");
    assert!(
        link_as(&with_token(&control_plane, &admin), &[])
            .unwrap_err()
            .contains("client certificate")
    );
    let kubectl = control_plane.kubectl_with(&with_token(&control_plane, &admin));
    std::fs::remove_file(control_plane.admin_kubeconfig()).unwrap();
    eventually("the session ends", ARRIVES, async || {
        let printed = kubectl.run_with(&["get", "namespaces"], "").await;
        printed
            .stderr
            .contains("must be logged in")
            .then_some(())
            .ok_or(printed.stderr)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_grants_no_more_than_its_requester_has() {
    let control_plane = ControlPlane::start().await;
    let bob = control_plane.folder.write(
        "bob.kubeconfig",
        &control_plane.command(&["kubeconfig", "--user=bob"]),
    );
    let token = redeem(&control_plane, &link_as(&bob, &[]).unwrap())
        .await
        .unwrap();
    assert_eq!(user_of(&control_plane, &token).await, "bob");
    let admin = control_plane.admin_kubeconfig();
    for (kubeconfig, flags, expected) in [
        (
            &bob,
            &["--user=bob", "--group=system:masters"][..],
            "only system:masters may",
        ),
        (
            &with_token(&control_plane, &token),
            &[],
            "client certificate",
        ),
        (&admin, &["--user=system:node:a"], "--user"),
        (&admin, &["--ttl=2h"], "--ttl"),
    ] {
        let error = link_as(kubeconfig, flags).unwrap_err();
        assert!(error.contains(expected), "{flags:?}: {error}");
    }
    for path in ["/ui/api/links", "/ui/api/join"] {
        let mut connection = control_plane.anonymous().connect().await.unwrap();
        assert_eq!(
            connection.post(path, &json!({})).await.unwrap().code,
            StatusCode::UNAUTHORIZED
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_flag_turns_off_the_pages_and_their_sessions() {
    let mut control_plane = ControlPlane::start().await;
    let token = redeem(&control_plane, &link(&control_plane, &[]))
        .await
        .unwrap();
    control_plane.restart_with("--ui=false").await;
    let page = control_plane
        .admin_endpoint()
        .once(Method::GET, "/ui/", None)
        .await
        .unwrap();
    assert_eq!(page.code, StatusCode::NOT_FOUND);
    assert_eq!(user_of(&control_plane, &token).await, "");
    assert!(
        control_plane
            .try_command(&["ui"])
            .unwrap_err()
            .contains("--ui=false")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_malformed_or_idle_choice_is_reported() {
    let control_plane = ControlPlane::start().await;
    let apply = async |choices: &str| {
        let object = json!({"apiVersion": "hosted.evenkeel.io/v1alpha1", "kind": "HostedCluster",
            "metadata": {"name": "a", "annotations": {"hosted.evenkeel.io/resolve": choices}},
            "spec": {"gkeConfig": {"clusterName": "a", "projectID": "demo", "region": "europe-west1", "imported": true}}});
        control_plane
            .kubectl()
            .run_with(
                &["create", "--dry-run=server", "-f", "-"],
                &object.to_string(),
            )
            .await
    };
    let malformed = apply(r#"[{"path": "labels[a]", "keep": "Mine"}]"#).await;
    assert!(
        malformed.code != Some(0)
            && malformed.stderr.contains("resolve]")
            && malformed.stderr.contains("`Desired`"),
        "{malformed:?}"
    );
    let idle = apply(r#"[{"path": "labels[a]", "keep": "Desired"}]"#).await;
    assert!(
        idle.code == Some(0) && idle.stderr.contains("has no effect"),
        "{idle:?}"
    );
}
