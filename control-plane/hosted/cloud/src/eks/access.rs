//! Credentials for the API server of an EKS cluster.

use std::time::Duration;

use base64::{
    Engine,
    prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD},
};
use evenkeel_hosted::provider::{Class, CloudError, ClusterAccess};

use super::Eks;

/// The expiry of the presigned URL in a token. The cluster nevertheless accepts the token for about 15 minutes.
const PRESIGNED_URL_TTL: Duration = Duration::from_mins(1);
/// The prefix of an EKS bearer token.
const TOKEN_PREFIX: &str = "k8s-aws-v1.";

impl Eks {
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
        let server = cluster["endpoint"].as_str().unwrap_or_default();
        if server.is_empty() {
            return Err(not_yet("API server endpoint"));
        }
        let ca = cluster["certificateAuthority"]["data"].as_str();
        let ca = ca.and_then(|data| BASE64_STANDARD.decode(data).ok());
        let ca = ca.ok_or_else(|| not_yet("CA certificate"))?;
        let url = self
            .aws
            .identity_url(("x-k8s-aws-id", &self.name), PRESIGNED_URL_TTL)
            .await?;
        Ok(ClusterAccess {
            server: server.to_owned(),
            ca,
            token: format!("{TOKEN_PREFIX}{}", BASE64_URL_SAFE_NO_PAD.encode(url)),
        })
    }
}
