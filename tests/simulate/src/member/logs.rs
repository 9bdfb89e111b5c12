//! The logs of a simulated member's pods. No container runs, so a log is one line that names its pod and cluster.

use std::sync::Arc;

use bytes::Bytes;
use evenkeel_api::{
    Server,
    auth::Attributes,
    server::relay::{Relay, RelayBody, RelayRequest},
    status::StatusError,
};
use evenkeel_store::{Key, Resource};
use futures::future::BoxFuture;
use http::{HeaderMap, Response};
use http_body_util::{BodyExt as _, Full};

pub(super) struct Logs {
    pub cluster: String,
}

impl Relay for Logs {
    /// A member has no alias, and no request has this path.
    fn alias(&self) -> &'static str {
        "#"
    }

    fn claims(&self, attributes: &Attributes, _: bool, _: &HeaderMap) -> bool {
        attributes.verb == "get" && attributes.resource == "pods" && attributes.subresource == "log"
    }

    fn relay(
        self: Arc<Self>,
        server: Arc<Server>,
        request: RelayRequest,
    ) -> BoxFuture<'static, Result<Response<RelayBody>, StatusError>> {
        Box::pin(async move {
            let Attributes {
                namespace, name, ..
            } = &request.attributes;
            let key = Key::new(Resource::new("", "pods"), Some(namespace), name);
            server
                .store()
                .get(&key)
                .ok_or_else(|| StatusError::not_found("", "pods", name))?;
            let line = format!(
                "The pod {namespace}/{name} is simulated in the cluster {}.\n",
                self.cluster
            );
            let body = Full::new(Bytes::from(line)).map_err(|never| match never {});
            Ok(Response::new(body.boxed_unsync()))
        })
    }
}
