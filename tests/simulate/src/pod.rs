//! Runs a program with a pod's in-cluster configuration: the files and environment variables of a service account. The
//! files are in a private mount namespace, which `unshare` must be allowed to create.

use std::{path::Path, process::Command};

use base64::{Engine, prelude::BASE64_STANDARD};
use kube::config::{KubeConfigOptions, Kubeconfig};
use serde_json::json;

use crate::{real::objects::Objects, scratch::Folder};

const MOUNT_PATH: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// A shell script that copies the files of $1 into the folder $2, and then executes the remaining arguments.
const MOUNT_SCRIPT: &str =
    r#"mount -t tmpfs none /var/run && mkdir -p "$2" && cp "$1"/* "$2" && shift 2 && exec "$@""#;

/// The credentials and API server address that a pod receives for its service account.
pub struct ServiceAccount {
    files: Folder,
    /// A kubeconfig with the same token, for testing the account's permissions.
    pub kubeconfig: String,
    host: String,
    port: u16,
}

impl ServiceAccount {
    /// Fails the test unless this machine allows a private mount namespace.
    pub fn require_mount_namespace() {
        let tried = Command::new("unshare")
            .args([
                "--map-root-user",
                "--mount",
                "mount",
                "-t",
                "tmpfs",
                "none",
                "/var/run",
            ])
            .output();
        assert!(
            tried.is_ok_and(|output| output.status.success()),
            "unshare cannot make a mount namespace on this machine"
        );
    }

    /// Requests a new token for a service account in the cluster of the admin kubeconfig at `path`.
    pub async fn in_cluster(path: &Path, namespace: &str, name: &str) -> Self {
        let read = Kubeconfig::read_from(path).unwrap_or_else(|error| panic!("{error}"));
        let config = kube::Config::from_custom_kubeconfig(read, &KubeConfigOptions::default())
            .await
            .unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        let files = Folder::new();
        let ca = match config.root_cert_file {
            Some(path) => std::fs::read_to_string(path).unwrap_or_default(),
            None => config
                .root_cert
                .iter()
                .flatten()
                .map(|der| pem(der))
                .collect(),
        };
        files.write("ca.crt", &ca);
        files.write("namespace", namespace);
        let tokens = format!("/api/v1/namespaces/{namespace}/serviceaccounts/{name}/token");
        let request = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {"expirationSeconds": 86400}});
        let response = Objects(crate::kubeconfig::client_of(path).await)
            .create(&tokens, &request)
            .await
            .unwrap_or_else(|error| panic!("{error}"));
        let token = response["status"]["token"].as_str();
        let token = token.unwrap_or_else(|| panic!("no token in {response}"));
        files.write("token", token);
        let server = config.cluster_url.to_string();
        let kubeconfig = crate::kubeconfig::with_token(name, &server, &ca, token);
        let host = config.cluster_url.host().unwrap_or_default();
        Self {
            files,
            kubeconfig,
            host: host.trim_matches(['[', ']']).to_owned(),
            port: config.cluster_url.port_u16().unwrap_or(443),
        }
    }

    /// Builds a command that runs `program` with this in-cluster configuration.
    pub fn command(&self, program: &Path) -> Command {
        let mut command = Command::new("unshare");
        command
            .args(["--map-root-user", "--mount", "sh", "-c", MOUNT_SCRIPT, "sh"])
            .arg(self.files.path())
            .arg(MOUNT_PATH)
            .arg(program)
            .env("KUBERNETES_SERVICE_HOST", &self.host)
            .env("KUBERNETES_SERVICE_PORT", self.port.to_string());
        command
    }
}

fn pem(der: &[u8]) -> String {
    let text = BASE64_STANDARD.encode(der);
    let lines = text.as_bytes().chunks(64).map(String::from_utf8_lossy);
    let lines = lines.collect::<Vec<_>>().join("\n");
    format!("-----BEGIN CERTIFICATE-----\n{lines}\n-----END CERTIFICATE-----\n")
}
