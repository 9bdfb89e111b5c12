//! Serves `/version` of a simulated member from its switches, so that it can be upgraded.

use std::sync::Arc;

use bytes::Bytes;
use evenkeel_api::{VersionInfo, auth::UserInfo, server::NonResourceHandler};
use futures::future::BoxFuture;
use http::{HeaderValue, Response, header::CONTENT_TYPE, request::Parts};
use serde_json::json;

use super::{KUBERNETES_VERSION, switches::Switches};

pub struct Version(pub Switches);

impl NonResourceHandler for Version {
    fn answer(&self, _: Arc<UserInfo>, _: Parts, _: Bytes) -> BoxFuture<'_, Response<Bytes>> {
        let git_version = (self.0.state().version).unwrap_or_else(|| KUBERNETES_VERSION.to_owned());
        let minor = git_version.split('.').nth(1).unwrap_or_default().to_owned();
        let info = VersionInfo {
            major: "1".into(),
            minor,
            git_version,
            ..VersionInfo::default()
        };
        let mut response = Response::new(Bytes::from(json!(info).to_string()));
        (response.headers_mut()).insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        Box::pin(std::future::ready(response))
    }
}
