//! Credentials for the API server of an AKS cluster.

use base64::{Engine, prelude::BASE64_STANDARD};
use evenkeel_hosted::provider::{Access, Class, CloudError};
use http::Method;
use serde::Deserialize;

use super::{Aks, request::VERSION};
use crate::{azure::Condition, transport::Call, unreadable};

/// The id of the Microsoft Entra application that AKS API servers accept tokens for. It is the same in every Azure cloud.
const SERVER: &str = "6dae42f8-4368-4678-94ff-3960e28e3630";

/// The fields of a kubeconfig that this client uses.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Kubeconfig {
    clusters: Vec<Named>,
    #[serde(default)]
    users: Vec<User>,
}

#[derive(Deserialize)]
struct Named {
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
    user: Login,
}

#[derive(Deserialize)]
struct Login {
    #[serde(default)]
    token: String,
}

impl Aks {
    /// Returns the API server's address, its CA and a token. The token is the cluster admin's if local accounts are enabled,
    /// and otherwise a Microsoft Entra token for this client's own identity.
    pub(super) async fn way_in(&self) -> Result<Access, CloudError> {
        let not_yet = |what: &str| CloudError {
            class: Class::NotFound,
            code: "NoEndpoint".into(),
            message: format!("the cluster has no {what} yet"),
            retry_after: None,
        };
        let cluster = self.raw().await?.ok_or_else(|| not_yet("cloud resource"))?;
        let is_remote = cluster["properties"]["disableLocalAccounts"] == true;
        let (action, list) = if is_remote {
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
        let call = Call {
            action,
            method: Method::POST,
            path: format!("{}/{list}?{VERSION}", self.cluster),
            body: None,
        };
        let answer = self.azure.send(&call, &Condition::None).await?.document;
        let text = answer.pointer("/kubeconfigs/0/value");
        let text = text
            .and_then(|value| value.as_str())
            .ok_or_else(|| not_yet("kubeconfig"))?;
        let text = BASE64_STANDARD.decode(text).ok();
        let text = text.and_then(|text| String::from_utf8(text).ok());
        // Discard the parser's error, because it may quote a token.
        let kubeconfig = text.and_then(|text| serde_saphyr::from_str::<Kubeconfig>(&text).ok());
        let kubeconfig = kubeconfig
            .ok_or_else(|| unreadable("the kubeconfig is not valid base64-encoded YAML"))?;
        let place = kubeconfig.clusters.into_iter().next();
        let place = place.ok_or_else(|| not_yet("API server endpoint"))?.cluster;
        let ca = BASE64_STANDARD
            .decode(&place.certificate_authority_data)
            .ok();
        let token = if is_remote {
            self.azure.token(SERVER).await?
        } else {
            let user = kubeconfig.users.into_iter().next();
            let token = user.map(|user| user.user.token).unwrap_or_default();
            if token.is_empty() {
                return Err(unreadable("the admin kubeconfig has no token"));
            }
            self.azure.learn(&token);
            token
        };
        Ok(Access {
            server: place.server,
            ca: ca.ok_or_else(|| not_yet("CA certificate"))?,
            token,
        })
    }
}
