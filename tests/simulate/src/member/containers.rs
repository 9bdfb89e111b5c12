//! What a simulated member answers for its containers, of which none runs: a pod's log, and the queries of its Prometheus.

use std::sync::Arc;

use bytes::Bytes;
use evenkeel_api::{
    Server,
    auth::Attributes,
    server::relay::{Relay, RelayBody, RelayRequest},
    status::StatusError,
};
use evenkeel_store::{Key, ListQuery, Resource, Scope};
use futures::future::BoxFuture;
use http::{HeaderMap, Response};
use http_body_util::{BodyExt as _, Full};
use serde_json::{Value, json};

pub(super) struct Containers {
    pub cluster: String,
}

impl Containers {
    fn log(
        &self,
        server: &Server,
        Attributes {
            namespace, name, ..
        }: &Attributes,
    ) -> Result<String, StatusError> {
        let key = Key::new(Resource::new("", "pods"), Some(namespace), name);
        (server.store().get(&key)).ok_or_else(|| StatusError::not_found("", "pods", name))?;
        Ok(format!(
            "The pod {namespace}/{name} is simulated in the cluster {}.\n",
            self.cluster
        ))
    }
}

/// Answers any query with an error rate, which is high while a pod of the member has an image with the tag `erring`.
fn error_rate(server: &Server) -> String {
    let pods = server.store().list(
        &Scope::all(Resource::new("", "pods")),
        &ListQuery::default(),
        &|_| true,
    );
    let errs = pods.iter().flat_map(|list| &list.objects).any(|pod| {
        let pod: Value = serde_json::from_slice(&pod.json).unwrap_or_default();
        pod["spec"]["containers"][0]["image"]
            .as_str()
            .is_some_and(|image| image.ends_with(":erring"))
    });
    let sample = json!({"metric": {}, "value": [0, if errs { "0.4" } else { "0.001" }]});
    json!({"status": "success", "data": {"resultType": "vector", "result": [sample]}}).to_string()
}

impl Relay for Containers {
    /// A member has no alias, and no request has this path.
    fn alias(&self) -> &'static str {
        "#"
    }

    fn claims(&self, attributes: &Attributes, _: bool, _: &HeaderMap) -> bool {
        attributes.verb == "get"
            && match (&*attributes.resource, &*attributes.subresource) {
                ("pods", "log") => true,
                ("services", "proxy") => {
                    attributes.namespace == "monitoring"
                        && attributes.name == "http:prometheus:9090"
                }
                _ => false,
            }
    }

    fn relay(
        self: Arc<Self>,
        server: Arc<Server>,
        request: RelayRequest,
    ) -> BoxFuture<'static, Result<Response<RelayBody>, StatusError>> {
        Box::pin(async move {
            let text = if request.attributes.resource == "pods" {
                self.log(&server, &request.attributes)?
            } else {
                error_rate(&server)
            };
            let body = Full::new(Bytes::from(text)).map_err(|never| match never {});
            Ok(Response::new(body.boxed_unsync()))
        })
    }
}
