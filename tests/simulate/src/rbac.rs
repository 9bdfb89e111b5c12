//! Gives a test agent exactly the RBAC permissions of the shipped manifest.

use std::{path::Path, time::Duration};

use serde_json::{Value, json};

use crate::{
    kubeconfig::client_of, pod::ServiceAccount, real::objects::Objects, scratch::Folder,
    wait::eventually,
};

const MANIFEST: &str = include_str!("../../../deploy/agent.yaml");
const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";

/// The agent's service account in a member.
pub struct AgentAccount {
    /// A kubeconfig of the service account.
    pub kubeconfig: String,
    /// The paths of the objects that were created for it.
    pub created: Vec<String>,
}

/// Creates the service account, roles and bindings of `deploy/agent.yaml` in the cluster of an administrator's kubeconfig.
/// The objects get unique names, so that tests can share a cluster, even with an installed agent.
pub async fn install(admin: &Path) -> AgentAccount {
    let objects = Objects(client_of(admin).await);
    let account = format!("evenkeel-test-agent-{:08x}", rand::random::<u32>());
    let manifest = MANIFEST
        .replace("evenkeel-agent", &account)
        .replace("evenkeel-system", &account);
    let collections = [
        ("Namespace", "/api/v1/namespaces".to_owned()),
        (
            "ServiceAccount",
            format!("/api/v1/namespaces/{account}/serviceaccounts"),
        ),
        ("ClusterRole", format!("{RBAC}/clusterroles")),
        ("ClusterRoleBinding", format!("{RBAC}/clusterrolebindings")),
        ("Role", format!("{RBAC}/namespaces/{account}/roles")),
        (
            "RoleBinding",
            format!("{RBAC}/namespaces/{account}/rolebindings"),
        ),
    ];
    let mut created = Vec::new();
    for (kind, collection) in &collections {
        let documents = manifest.split("\n---\n");
        for document in documents.filter(|text| text.contains(&format!("\nkind: {kind}\n"))) {
            let object: Value = serde_saphyr::from_str(document).expect("the manifest is YAML");
            objects
                .create(collection, &object)
                .await
                .unwrap_or_else(|error| panic!("{error}"));
            created.push(format!(
                "{collection}/{}",
                object["metadata"]["name"].as_str().unwrap_or_default()
            ));
        }
    }
    let kubeconfig = ServiceAccount::in_cluster(admin, &account, &account)
        .await
        .kubeconfig;
    let folder = Folder::new();
    let agent = Objects(client_of(&folder.write("kubeconfig", &kubeconfig)).await);
    // Authorizers learn of the bindings from watches, so wait until the bindings take effect.
    let attributes = [
        json!({"resourceAttributes": {"verb": "create", "resource": "configmaps"}}),
        json!({"nonResourceAttributes": {"verb": "get", "path": "/readyz"}}),
    ];
    for spec in attributes {
        let review = json!({"apiVersion": "authorization.k8s.io/v1", "kind": "SelfSubjectAccessReview", "spec": spec});
        eventually(
            "the agent's permissions take effect",
            Duration::from_secs(30),
            async || {
                let path = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
                let response = agent
                    .create(path, &review)
                    .await
                    .map_err(|error| error.to_string())?;
                (response["status"]["allowed"] == true)
                    .then_some(())
                    .ok_or_else(|| response.to_string())
            },
        )
        .await;
    }
    AgentAccount {
        kubeconfig,
        created,
    }
}
