//! A stand-in for the three metrics APIs, behind the aggregation layer of a real member.

use std::{collections::BTreeMap, convert::Infallible, sync::Arc};

use evenkeel_simulate::ca::{self, TestCa};
use evenkeel_tests::{
    harness::{Target, eventually, free_port},
    real::objects::Objects,
};
use futures::future::BoxFuture;
use http::{Request, Response};
use http_body_util::Full;
use hyper::{
    body::{Bytes, Incoming},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use crate::e2e::delivery::fixture::SETTLE_TIMEOUT;

/// The group, the version and the kind of the lists of each API.
const APIS: [(&str, &str, &str); 3] = [
    ("metrics.k8s.io", "v1beta1", "PodMetricsList"),
    ("custom.metrics.k8s.io", "v1beta2", "MetricValueList"),
    (
        "external.metrics.k8s.io",
        "v1beta1",
        "ExternalMetricValueList",
    ),
];

/// A request for metrics.
pub struct Asked {
    pub group: &'static str,
    pub namespace: String,
    /// The segments of the path after the namespace.
    pub path: Vec<String>,
    /// The labels of `labelSelector`, which has only equalities.
    pub labels: BTreeMap<String, String>,
}

/// Returns the items for a request, or `None` for a metric that does not exist.
pub type Source = Arc<dyn Fn(Asked) -> BoxFuture<'static, Option<Vec<Value>>> + Send + Sync>;

async fn answer(request: Request<Incoming>, source: Source) -> Option<Value> {
    let segments: Vec<_> = request.uri().path().split('/').skip(2).collect();
    let (group, version, kind) = APIS
        .into_iter()
        .find(|api| segments.first() == Some(&api.0))?;
    let api_version = format!("{group}/{version}");
    let [_, _, "namespaces", namespace, path @ ..] = &segments[..] else {
        let pods = json!({"name": "pods", "singularName": "", "namespaced": true, "kind": kind, "verbs": ["get"]});
        return Some(
            json!({"apiVersion": "v1", "kind": "APIResourceList", "groupVersion": api_version, "resources": [pods]}),
        );
    };
    let mut parameters = request.uri().query().unwrap_or_default().split('&');
    let selector = parameters.find_map(|one| one.strip_prefix("labelSelector="));
    let labels = selector
        .unwrap_or_default()
        .split("%2C")
        .filter_map(|one| one.split_once("%3D"));
    let asked = Asked {
        group,
        namespace: (*namespace).to_owned(),
        path: path
            .iter()
            .map(|segment| segment.replace("%2A", "*"))
            .collect(),
        labels: labels
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .collect(),
    };
    let items = source(asked).await?;
    Some(json!({"apiVersion": api_version, "kind": kind, "metadata": {}, "items": items}))
}

/// Serves the APIs for the rest of the test. The member must be the test's own, because an API that is gone keeps namespaces from being
/// deleted.
pub async fn install(member: &Target, source: Source) {
    let identity = TestCa::new("metrics")
        .unwrap()
        .server(&[[127, 0, 0, 1].into()]);
    let mut tls = ca::server_config(&identity.unwrap()).unwrap();
    tls.alpn_protocols.clear();
    let (acceptor, port) = (TlsAcceptor::from(Arc::new(tls)), free_port());
    let listener = TcpListener::bind(("127.0.0.1", port)).await.unwrap();
    let service = service_fn(move |request| {
        let source = Arc::clone(&source);
        async move {
            let missing = json!({"apiVersion": "v1", "kind": "Status", "status": "Failure", "code": 404, "reason": "NotFound", "message": "no such metric"});
            let (code, body) = answer(request, source)
                .await
                .map_or((404, missing), |body| (200, body));
            let response = Response::builder()
                .status(code)
                .header("content-type", "application/json");
            Ok::<_, Infallible>(
                response
                    .body(Full::<Bytes>::from(body.to_string()))
                    .unwrap(),
            )
        }
    });
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (acceptor, service) = (acceptor.clone(), service.clone());
            tokio::spawn(async move {
                if let Ok(stream) = acceptor.accept(stream).await {
                    drop(
                        http1::Builder::new()
                            .serve_connection(TokioIo::new(stream), service)
                            .await,
                    );
                }
            });
        }
    });
    let objects = Objects(member.client.clone());
    let service = json!({"metadata": {"name": "metrics"}, "spec": {"type": "ExternalName", "externalName": "localhost"}});
    objects
        .create("/api/v1/namespaces/default/services", &service)
        .await
        .unwrap();
    for (group, version, _) in APIS {
        let api = json!({"metadata": {"name": format!("{version}.{group}")}, "spec": {
            "group": group, "version": version, "groupPriorityMinimum": 100, "versionPriority": 100, "insecureSkipTLSVerify": true,
            "service": {"namespace": "default", "name": "metrics", "port": port}}});
        objects
            .create("/apis/apiregistration.k8s.io/v1/apiservices", &api)
            .await
            .unwrap();
        eventually(&format!("{group} is served"), SETTLE_TIMEOUT, async || {
            let found = objects.get(&format!("/apis/{group}/{version}")).await;
            found
                .map_err(|error| error.to_string())?
                .ok_or("not found".to_owned())
        })
        .await;
    }
}
