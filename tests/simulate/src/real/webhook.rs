//! A mutating admission webhook for the agent's writes to a real member.

use std::{error::Error, sync::Arc};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::{
    body::{Bytes, Incoming},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::objects::Objects;
use crate::{
    ca::{self, TestCa},
    scratch::free_port,
};

pub const CONFIGURATIONS: &str =
    "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations";

/// Returns the response that sets a field.
pub fn set_field(pointer: &str, value: &Value) -> Value {
    let patch = json!([{"op": "add", "path": pointer, "value": value}]);
    json!({"allowed": true, "patchType": "JSONPatch", "patch": BASE64_STANDARD.encode(patch.to_string())})
}

/// Registers a webhook for the writes that meet a CEL `condition`, and returns the future that serves it. `judge` turns the request
/// of an AdmissionReview into its response, within Kubernetes' default of 10 s.
pub async fn install<J, F>(
    objects: &Objects,
    name: &str,
    condition: &str,
    judge: J,
) -> Result<impl Future<Output = ()> + use<J, F>, Box<dyn Error>>
where
    J: Fn(Value) -> F + Clone + Send + 'static,
    F: Future<Output = Value> + Send + 'static,
{
    let ca = TestCa::new("webhook")?;
    let mut tls = ca::server_config(&ca.server(&[[127, 0, 0, 1].into()])?)?;
    tls.alpn_protocols.clear();
    let (acceptor, listener) = (
        TlsAcceptor::from(Arc::new(tls)),
        TcpListener::bind(("127.0.0.1", free_port())).await?,
    );
    let configuration = json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "MutatingWebhookConfiguration", "metadata": {"name": name},
        "webhooks": [{
            "name": "behaviours.example.com", "admissionReviewVersions": ["v1"], "sideEffects": "None",
            "clientConfig": {"url": format!("https://{}", listener.local_addr()?), "caBundle": BASE64_STANDARD.encode(ca.certificate())},
            "rules": [{"apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*"], "operations": ["CREATE", "UPDATE", "DELETE"]}],
            "matchConditions": [{"name": "agent", "expression": format!("request.userInfo.username.contains('evenkeel') && {condition}")}],
        }],
    });
    objects
        .apply(&format!("{CONFIGURATIONS}/{name}"), &configuration)
        .await?;
    Ok(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (acceptor, judge) = (acceptor.clone(), judge.clone());
            tokio::spawn(async move {
                if let Ok(stream) = acceptor.accept(stream).await {
                    let service = service_fn(move |request| review(request, judge.clone()));
                    drop(
                        http1::Builder::new()
                            .serve_connection(TokioIo::new(stream), service)
                            .await,
                    );
                }
            });
        }
    })
}

async fn review<F: Future<Output = Value>>(
    request: Request<Incoming>,
    judge: impl FnOnce(Value) -> F,
) -> Result<Response<Full<Bytes>>, Box<dyn Error + Send + Sync>> {
    let review: Value = serde_json::from_slice(&request.into_body().collect().await?.to_bytes())?;
    let request = &review["request"];
    let mut response = judge(request.clone()).await;
    response["uid"] = request["uid"].clone();
    let review = json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response});
    Ok(Response::builder()
        .header("content-type", "application/json")
        .body(Full::from(review.to_string()))?)
}
