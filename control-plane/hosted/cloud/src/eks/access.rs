//! The way into a cluster.

use std::time::Duration;

use base64::{
    Engine,
    prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD},
};
use evenkeel_hosted::provider::{Access, Class, CloudError};

use super::Eks;

/// How long the URL in a token is good; the cluster lets the token stand for about fifteen minutes.
const LASTS: Duration = Duration::from_mins(1);
/// What a token of EKS begins with.
const PREFIX: &str = "k8s-aws-v1.";

impl Eks {
    pub(super) async fn way_in(&self) -> Result<Access, CloudError> {
        let not_yet = |what: &str| CloudError {
            class: Class::NotFound,
            code: "NoEndpoint".into(),
            message: format!("the cluster has no {what} yet"),
            retry_after: None,
        };
        let cluster = self.cluster().await?.ok_or_else(|| not_yet("record"))?;
        let server = cluster["endpoint"].as_str().unwrap_or_default();
        if server.is_empty() {
            return Err(not_yet("end point"));
        }
        let ca = cluster["certificateAuthority"]["data"].as_str();
        let ca = ca.and_then(|data| BASE64_STANDARD.decode(data).ok());
        let ca = ca.ok_or_else(|| not_yet("certificate authority"))?;
        let url = self
            .aws
            .identity_url(("x-k8s-aws-id", &self.name), LASTS)
            .await?;
        Ok(Access {
            server: server.to_owned(),
            ca,
            token: format!("{PREFIX}{}", BASE64_URL_SAFE_NO_PAD.encode(url)),
        })
    }
}
