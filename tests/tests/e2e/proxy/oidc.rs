//! Login with an OpenID Connect provider that others wrote, oidc-provider-mock.

use std::{path::Path, process::Command};

use evenkeel_tests::{
    ca::TestCa,
    harness::{
        Folder, eventually, free_port,
        process::{Process, program},
        skip,
    },
};
use serde_json::json;

use crate::e2e::{ARRIVES, delivery::fixture::Fleet};

#[tokio::test(flavor = "multi_thread")]
async fn people_log_in_with_id_tokens_and_agents_do_not_need_the_issuer() {
    let python = program("evenkeel-agent").with_file_name("../clients/oidc/bin/python");
    skip::require_program(python.to_str().unwrap());
    let (folder, port, ca) = (
        Folder::new(),
        free_port().to_string(),
        TestCa::new("issuer").unwrap(),
    );
    let (issuer, identity) = (
        format!("https://127.0.0.1:{port}"),
        ca.server(&[[127, 0, 0, 1].into()]).unwrap(),
    );
    let script = |name: &str| {
        let mut command = Command::new(&python);
        command.arg("-B").arg(
            Path::new(env!("CARGO_MANIFEST_DIR"))
                .join("clients/oidc")
                .join(name),
        );
        command
    };
    let configure = |prefix: &str| {
        let jwt = json!({"issuer": {"url": issuer, "certificateAuthority": ca.certificate(), "audiences": ["fleet"]},
            "claimMappings": {"username": {"claim": "email", "prefix": prefix}, "groups": {"claim": "groups", "prefix": ""}}});
        folder.write("authentication.yaml", &json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthenticationConfiguration", "jwt": [jwt]}).to_string())
    };
    let fleet = Fleet::with_flags(
        1,
        &[&format!(
            "--authentication-config={}",
            configure("").display()
        )],
    )
    .await;
    fleet.run_web("m1").await;
    fleet
        .hub
        .run("create rolebinding shop --clusterrole=view --group=shop")
        .await;

    let start = || {
        let mut command = script("provider.py");
        command.arg(&port).args([
            folder.write("tls.crt", &identity.certificate),
            folder.write("tls.key", &identity.key),
        ]);
        Process::start(
            "provider",
            &mut command,
            &folder.path().join("provider.log"),
        )
        .unwrap()
    };
    let login = async |client: &str, group: &str| {
        let claims = json!({"email": "ann@example.com", "groups": [group]}).to_string();
        eventually("the provider issues a token", ARRIVES, async || {
            let mut command = tokio::process::Command::from(script("login.py"));
            let printed = command
                .arg(&issuer)
                .arg(folder.write("ca.crt", ca.certificate()))
                .args([client, "ann", &claims])
                .output()
                .await
                .unwrap();
            let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
            if printed.status.success() {
                Ok(text(&printed.stdout))
            } else {
                Err(text(&printed.stderr))
            }
        })
        .await
    };
    let provider = start();
    let ann = fleet.person(&format!("--oidc-issuer={issuer} --oidc-client-id=fleet"));
    let with = |token: &str, command: &str| format!("--context=fleet --token={token} {command}");
    let token = login("fleet", "shop").await;
    ann.sees(&with(&token, "logs deploy/web"), "/web-").await;
    let other = login("other", "shop").await;
    let forged = format!(
        "{}.{}",
        token.rsplit_once('.').unwrap().0,
        other.rsplit_once('.').unwrap().1
    );
    for rejected in [other, forged, login("fleet", "system:masters").await] {
        ann.sees(&with(&rejected, "get deployments"), "must be logged in")
            .await;
    }

    drop(provider);
    configure("oidc:");
    ann.sees(&with(&token, "auth whoami"), "oidc:ann@example.com")
        .await;
    // The provider has a new key after a restart.
    let _provider = start();
    ann.sees(
        &with(&login("fleet", "shop").await, "get deployments"),
        "web ",
    )
    .await;
}
