//! The member's end of the cluster proxy: sends a request to its API server with the agent's credentials.
//! [`evenkeel_shared::proxy`] has the protocol.

mod impersonation;
pub mod stream;

use std::{sync::Arc, time::Duration};

use evenkeel_shared::proxy::{MAX_STREAMS, UPGRADE_HEADER};
use http::{HeaderValue, Request, Response, StatusCode, Version, header};
use http_body_util::{BodyExt as _, Limited};
use serde_json::json;
use tokio::sync::Semaphore;

use self::{
    impersonation::Impersonation,
    stream::{BoxError, ProxyBody},
};
use crate::client::{ApiClient, error_chain};

const REVIEW_TIMEOUT: Duration = Duration::from_secs(10);
/// The most that request bodies may take together. Further requests wait.
const MAX_BODY_BYTES: u32 = 8 << 20;

/// Forwards requests to one member.
pub struct MemberProxy {
    cluster: String,
    client: kube::Client,
    impersonation: Impersonation,
    streams: Arc<Semaphore>,
    body_bytes: Semaphore,
}

fn failure(code: StatusCode, reason: &str, message: &str) -> Response<ProxyBody> {
    let status = json!({"apiVersion": "v1", "kind": "Status", "metadata": {}, "status": "Failure", "code": code.as_u16(), "reason": reason, "message": message});
    let mut response = Response::new(stream::whole(status.to_string()));
    *response.status_mut() = code;
    response.headers_mut().insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static("application/json"),
    );
    response
}

impl MemberProxy {
    /// `client` must use HTTP/1.1, which upgrades need, and which gives each stream a connection that stalls alone.
    pub fn new(cluster: &str, client: kube::Client) -> Self {
        Self {
            cluster: cluster.to_owned(),
            impersonation: Impersonation::new(ApiClient::new(client.clone(), REVIEW_TIMEOUT)),
            client,
            streams: Arc::new(Semaphore::new(MAX_STREAMS as usize)),
            body_bytes: Semaphore::new(MAX_BODY_BYTES as usize),
        }
    }

    /// Returns the member's response, or a Status that says why there is none.
    pub async fn forward(&self, request: Request<ProxyBody>) -> Response<ProxyBody> {
        let cluster = &self.cluster;
        let Ok(permit) = Arc::clone(&self.streams).try_acquire_owned() else {
            let message = format!(
                "cluster {cluster} has {MAX_STREAMS} proxied requests open, which is the limit"
            );
            let mut response = failure(StatusCode::TOO_MANY_REQUESTS, "TooManyRequests", &message);
            response
                .headers_mut()
                .insert(header::RETRY_AFTER, HeaderValue::from(1));
            return response;
        };
        match self.send(request).await {
            Ok(response) => response.map(|body| stream::holding(body, permit)),
            Err(error) => {
                let message = format!(
                    "the API server of cluster {cluster} is unreachable: {}",
                    error_chain(error.as_ref())
                );
                failure(
                    StatusCode::SERVICE_UNAVAILABLE,
                    "ServiceUnavailable",
                    &message,
                )
            }
        }
    }

    async fn send(&self, request: Request<ProxyBody>) -> Result<Response<ProxyBody>, BoxError> {
        let (mut parts, body) = request.into_parts();
        if let Some(user) = self.impersonation.narrow(&mut parts.headers).await? {
            let message = format!(
                "the proxy is not allowed to impersonate {user:?} in cluster {}; the ClusterRole evenkeel-agent-proxy of the agent's manifest grants that",
                self.cluster
            );
            return Ok(failure(StatusCode::FORBIDDEN, "Forbidden", &message));
        }
        parts.version = Version::HTTP_11;
        parts.uri = parts
            .uri
            .path_and_query()
            .ok_or("the request has no path")?
            .clone()
            .into();
        let size = if parts.headers.contains_key(UPGRADE_HEADER) {
            Some(0)
        } else {
            hyper::body::Body::size_hint(&body).exact()
        };
        let size = size
            .and_then(|size| u32::try_from(size).ok())
            .unwrap_or(MAX_BODY_BYTES)
            .min(MAX_BODY_BYTES);
        let _memory = self.body_bytes.acquire_many(size).await?;
        let (request, outgoing) = if let Some(protocol) = parts.headers.remove(UPGRADE_HEADER) {
            let mut request = Request::from_parts(parts, kube::client::Body::empty());
            stream::ask_for_upgrade(&mut request, protocol);
            (request, Some(body))
        } else {
            let bytes = Limited::new(body, size as usize)
                .collect()
                .await?
                .to_bytes();
            (Request::from_parts(parts, bytes.into()), None)
        };
        stream::relayed(
            self.client.send(request).await?.map(stream::boxed),
            outgoing,
        )
        .await
    }
}

#[cfg(test)]
mod tests {
    use std::{
        convert::Infallible,
        sync::atomic::{AtomicUsize, Ordering},
    };

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn request_bodies_wait_for_their_share_of_memory() {
        let arrived = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&arrived);
        let member = tower::service_fn(move |_: Request<kube::client::Body>| {
            counted.fetch_add(1, Ordering::Relaxed);
            async {
                tokio::time::sleep(Duration::from_secs(2)).await;
                Ok::<_, Infallible>(Response::new(kube::client::Body::empty()))
            }
        });
        let proxy = MemberProxy::new("m1", kube::Client::new(member, "default"));
        let post = || {
            proxy.forward(
                Request::post("/api/v1/configmaps")
                    .body(stream::whole(vec![0; 3 << 20]))
                    .unwrap(),
            )
        };
        let (responses, at_first) =
            tokio::join!(futures::future::join_all((0..5).map(|_| post())), async {
                tokio::time::sleep(Duration::from_secs(1)).await;
                arrived.load(Ordering::Relaxed)
            });
        assert_eq!(at_first, 2);
        assert!(responses.iter().all(|response| response.status() == 200));
    }
}
