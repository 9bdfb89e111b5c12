//! Credentials for the API server of an AKS cluster.

use base64::{Engine, prelude::BASE64_STANDARD};
use evenkeel_hosted::provider::{Class, CloudError, ClusterAccess};
use http::Method;
use serde::Deserialize;

use super::{API_VERSION, Aks};
use crate::{azure::Precondition, invalid_response, transport::ApiCall};

/// The id of the Microsoft Entra application that AKS API servers accept tokens for. It is the same in every Azure cloud.
const AKS_SERVER_APP_ID: &str = "6dae42f8-4368-4678-94ff-3960e28e3630";

/// The fields of a kubeconfig that this client uses.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Kubeconfig {
    clusters: Vec<NamedCluster>,
    #[serde(default)]
    users: Vec<User>,
}

#[derive(Deserialize)]
struct NamedCluster {
    cluster: Cluster,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Cluster {
    server: String,
    certificate_authority_data: String,
}

#[derive(Deserialize)]
struct User {
    user: AuthInfo,
}

#[derive(Deserialize)]
struct AuthInfo {
    #[serde(default)]
    token: String,
}

impl Aks {
    /// Returns the API server's address, its CA and a token. The token is the cluster admin's if local accounts are enabled,
    /// and otherwise a Microsoft Entra token for this client's own identity.
    pub(super) async fn cluster_credentials(&self) -> Result<ClusterAccess, CloudError> {
        let not_yet = |what: &str| CloudError {
            class: Class::NotFound,
            code: "NoEndpoint".into(),
            message: format!("the cluster has no {what} yet"),
            retry_after: None,
        };
        let cluster = self
            .get_cluster()
            .await?
            .ok_or_else(|| not_yet("cloud resource"))?;
        let uses_entra = cluster["properties"]["disableLocalAccounts"] == true;
        let (action, list) = if uses_entra {
            (
                "Microsoft.ContainerService/managedClusters/listClusterUserCredential/action",
                "listClusterUserCredential",
            )
        } else {
            (
                "Microsoft.ContainerService/managedClusters/listClusterAdminCredential/action",
                "listClusterAdminCredential",
            )
        };
        let call = ApiCall {
            action,
            method: Method::POST,
            path: format!("{}/{list}?{API_VERSION}", self.cluster),
            body: None,
        };
        let response = self.azure.send(&call, &Precondition::None).await?.document;
        let text = response.pointer("/kubeconfigs/0/value");
        let text = text
            .and_then(|value| value.as_str())
            .ok_or_else(|| not_yet("kubeconfig"))?;
        let text = BASE64_STANDARD.decode(text).ok();
        let text = text.and_then(|text| String::from_utf8(text).ok());
        // Discard the parser's error, because it may quote a token.
        let kubeconfig = text.and_then(|text| serde_saphyr::from_str::<Kubeconfig>(&text).ok());
        let kubeconfig = kubeconfig
            .ok_or_else(|| invalid_response("the kubeconfig is not valid base64-encoded YAML"))?;
        let entry = kubeconfig.clusters.into_iter().next();
        let entry = entry.ok_or_else(|| not_yet("API server endpoint"))?.cluster;
        let ca = BASE64_STANDARD
            .decode(&entry.certificate_authority_data)
            .ok();
        let token = if uses_entra {
            self.azure.token(AKS_SERVER_APP_ID).await?
        } else {
            let user = kubeconfig.users.into_iter().next();
            let token = user.map_or_default(|user| user.user.token);
            if token.is_empty() {
                return Err(invalid_response("the admin kubeconfig has no token"));
            }
            self.azure.learn(&token);
            token
        };
        Ok(ClusterAccess {
            server: entry.server,
            ca: ca.ok_or_else(|| not_yet("CA certificate"))?,
            token,
        })
    }
}
