//! Serves the rules of [`crate::admission`] as a mutating admission webhook of a real member.

use std::{error::Error, sync::Arc};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use evenkeel_simulate::{
    ca::{self, TestCa},
    real::objects::Objects,
    scratch::free_port,
};
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use tower::BoxError;

use crate::{
    admission::{self, Verdict},
    fleet::Behaviours,
    history::manifests,
};

/// Registers the webhook for the agent's writes, and returns the future that serves it.
pub async fn install(
    objects: &Objects,
    behaviours: Behaviours,
) -> Result<impl Future<Output = ()> + use<>, Box<dyn Error>> {
    let ca = TestCa::new("webhook")?;
    let mut tls = ca::server_config(&ca.server(&[[127, 0, 0, 1].into()])?)?;
    tls.alpn_protocols.clear();
    let (acceptor, listener) = (
        TlsAcceptor::from(Arc::new(tls)),
        TcpListener::bind(("127.0.0.1", free_port())).await?,
    );
    let configuration = json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "MutatingWebhookConfiguration", "metadata": {"name": "behaviours"},
        "webhooks": [{
            "name": "behaviours.example.com", "admissionReviewVersions": ["v1"], "sideEffects": "None",
            "timeoutSeconds": admission::TIMEOUT.as_secs(),
            "clientConfig": {"url": format!("https://{}", listener.local_addr()?), "caBundle": BASE64_STANDARD.encode(ca.certificate())},
            "rules": [{"apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*"], "operations": ["CREATE", "UPDATE", "DELETE"]}],
            "matchConditions": [{"name": "agent", "expression": "request.userInfo.username.contains('evenkeel')"}],
        }],
    });
    objects
        .apply(&manifests::path(&configuration), &configuration)
        .await?;
    Ok(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (acceptor, behaviours) = (acceptor.clone(), behaviours.clone());
            tokio::spawn(async move {
                if let Ok(stream) = acceptor.accept(stream).await {
                    let service = service_fn(|request| review(request, behaviours.clone()));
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

async fn review(
    request: Request<Incoming>,
    behaviours: Behaviours,
) -> Result<Response<Full<Bytes>>, BoxError> {
    let review: Value = serde_json::from_slice(&request.into_body().collect().await?.to_bytes())?;
    let request = &review["request"];
    let resource = request["resource"]["resource"].as_str().unwrap_or_default();
    let namespace = request["namespace"]
        .as_str()
        .filter(|_| resource != "namespaces");
    if namespace.is_some_and(|namespace| admission::hangs(&behaviours.borrow(), namespace)) {
        tokio::time::sleep(admission::TIMEOUT * 2).await;
    }
    let [old, new] = ["oldObject", "object"]
        .map(|field| Some(&request[field]).filter(|object| !object.is_null()));
    let mut response = match admission::admit(&behaviours.borrow(), resource, old, new) {
        Verdict::Allow => json!({"allowed": true}),
        Verdict::Reject(why) => json!({"allowed": false, "status": {"message": why}}),
        Verdict::Rewrite(image) => {
            let patch = json!([{"op": "replace", "path": admission::IMAGE, "value": image}]);
            json!({"allowed": true, "patchType": "JSONPatch", "patch": BASE64_STANDARD.encode(patch.to_string())})
        }
    };
    response["uid"] = request["uid"].clone();
    let review = json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response});
    Ok(Response::builder()
        .header("content-type", "application/json")
        .body(Full::from(review.to_string()))?)
}
