//! Login with an OpenID Connect provider that others wrote, oidc-provider-mock.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use evenkeel_tests::{
    ca::TestCa,
    harness::{
        Folder, eventually, free_port,
        process::{Process, program},
        programs,
    },
};
use serde_json::json;

use crate::e2e::{ARRIVES, delivery::fixture::Fleet};

/// An issuer on loopback, for the client `fleet`.
pub struct Provider {
    pub folder: Folder,
    pub issuer: String,
    port: u16,
    ca: TestCa,
}

fn script(name: &str) -> Command {
    let python = program("evenkeel-agent").with_file_name("../clients/oidc/bin/python");
    programs::require(python.to_str().unwrap());
    let mut command = Command::new(python);
    command.arg("-B").arg(
        Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("clients/oidc")
            .join(name),
    );
    command
}

impl Provider {
    pub fn new() -> Self {
        let port = free_port();
        Self {
            folder: Folder::new(),
            issuer: format!("https://127.0.0.1:{port}"),
            port,
            ca: TestCa::new("issuer").unwrap(),
        }
    }

    /// Writes the AuthenticationConfiguration, with a prefix for user names, and returns its path.
    pub fn configure(&self, prefix: &str) -> PathBuf {
        let jwt = json!({"issuer": {"url": self.issuer, "certificateAuthority": self.ca.certificate(), "audiences": ["fleet"]},
            "claimMappings": {"username": {"claim": "email", "prefix": prefix}, "groups": {"claim": "groups", "prefix": ""}}});
        self.folder.write("authentication.yaml", &json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthenticationConfiguration", "jwt": [jwt]}).to_string())
    }

    pub fn start(&self) -> Process {
        let (identity, mut command) = (
            self.ca.server(&[[127, 0, 0, 1].into()]).unwrap(),
            script("provider.py"),
        );
        command.arg(self.port.to_string()).args([
            self.folder.write("tls.crt", &identity.certificate),
            self.folder.write("tls.key", &identity.key),
        ]);
        Process::start(
            "provider",
            &mut command,
            &self.folder.path().join("provider.log"),
        )
        .unwrap()
    }

    /// Puts the user `ann` into a group, and returns her ID token.
    pub async fn login(&self, client: &str, group: &str) -> String {
        let claims = json!({"email": "ann@example.com", "groups": [group]}).to_string();
        eventually("the provider issues a token", ARRIVES, async || {
            let mut command = tokio::process::Command::from(script("login.py"));
            let printed = command
                .arg(&self.issuer)
                .arg(self.folder.write("ca.crt", self.ca.certificate()))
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
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn people_log_in_with_id_tokens_and_agents_do_not_need_the_issuer() {
    let provider = Provider::new();
    let fleet = Fleet::with_flags(
        1,
        &[&format!(
            "--authentication-config={}",
            provider.configure("").display()
        )],
    )
    .await;
    fleet.run_web("m1").await;
    fleet
        .hub
        .run("create rolebinding shop --clusterrole=view --group=shop")
        .await;
    let (running, issuer) = (provider.start(), &provider.issuer);
    let ann = fleet.person(&format!("--oidc-issuer={issuer} --oidc-client-id=fleet"));
    let with = |token: &str, command: &str| format!("--context=fleet --token={token} {command}");
    let token = provider.login("fleet", "shop").await;
    ann.sees(&with(&token, "logs deploy/web"), "/web-").await;
    let other = provider.login("other", "shop").await;
    let forged = format!(
        "{}.{}",
        token.rsplit_once('.').unwrap().0,
        other.rsplit_once('.').unwrap().1
    );
    for rejected in [
        other,
        forged,
        provider.login("fleet", "system:masters").await,
    ] {
        ann.sees(&with(&rejected, "get deployments"), "must be logged in")
            .await;
    }

    // The stream of a login ends when the file gives its token another user, and when that user is revoked.
    let watch = async |token: &str| {
        let mut watch = ann.start(&with(token, "get pods --watch"));
        watch.line_with(&["web-"]).await;
        watch
    };
    let open = watch(&token).await;
    drop(running);
    provider.configure("oidc:");
    open.ends().await;
    ann.sees(&with(&token, "auth whoami"), "oidc:ann@example.com")
        .await;
    // The provider has a new key after a restart.
    let _running = provider.start();
    let token = provider.login("fleet", "shop").await;
    ann.sees(&with(&token, "get deployments"), "web ").await;

    let open = watch(&token).await;
    let said = fleet
        .control_plane
        .command(&["revoke", "--user=oidc:ann@example.com"]);
    assert!(said.contains("0 role binding(s) name the user"), "{said}");
    open.ends().await;
    ann.sees(&with(&token, "get deployments"), "must be logged in")
        .await;
    let token = provider.login("fleet", "shop").await;
    ann.sees(&with(&token, "get deployments"), "web ").await;
}
