//! Probes the health endpoint of the member's API server.

use std::time::Duration;

use evenkeel_shared::health::probe::{
    HEALTHZ_PATH, MAX_BODY_BYTES, Observation, ProbeResponse, READYZ_PATH, classify_response,
    needs_fallback,
};
use http::{Request, Response};
use kube::client::Body;
use tokio::time::Instant;

use crate::client::RequestError;

/// Probes `/readyz`, or `/healthz` if that returns 404. Those are open to all, so it also checks that the credentials have rights.
/// All requests share the timeout.
pub async fn probe(client: &kube::Client, timeout: Duration) -> Observation {
    let end = Instant::now() + timeout;
    let mut response = request_health(client, READYZ_PATH, end, timeout).await;
    if needs_fallback(&response) {
        response = request_health(client, HEALTHZ_PATH, end, timeout).await;
    }
    let observation = classify_response(&response);
    if !observation.is_healthy() {
        return observation;
    }
    for path in ["/api/v1/namespaces/kube-system", "/api/v1/nodes?limit=1"] {
        let response = request_health(client, path, end, timeout).await;
        if !matches!(
            response,
            ProbeResponse::Status {
                code: 401 | 403,
                ..
            }
        ) {
            return observation;
        }
    }
    Observation::CredentialsInvalid("the credentials may read neither the namespace kube-system nor the nodes; restore their roles in the member".to_owned())
}

async fn request_health(
    client: &kube::Client,
    path: &str,
    end: Instant,
    timeout: Duration,
) -> ProbeResponse {
    let request = match Request::get(path).body(Body::empty()) {
        Ok(request) => request,
        Err(error) => return ProbeResponse::Nothing(error.to_string()),
    };
    let exchange = async {
        let response = client.send(request).await?;
        let code = response.status().as_u16();
        let body = if code == 200 {
            // An HTTP/1 connection is used again only if the body is read.
            read_body_prefix(response).await.ok();
            String::new()
        } else {
            read_body_prefix(response).await?
        };
        Ok::<_, kube::Error>(ProbeResponse::Status { code, body })
    };
    match tokio::time::timeout_at(end, exchange).await {
        Ok(Ok(response)) => response,
        Ok(Err(error)) => match RequestError::from(error) {
            RequestError::Silent(why) => ProbeResponse::Nothing(why),
            failure => ProbeResponse::Nothing(failure.to_string()),
        },
        Err(_) => ProbeResponse::Nothing(format!(
            "no response within {}",
            humantime::format_duration(timeout)
        )),
    }
}

async fn read_body_prefix(response: Response<Body>) -> Result<String, kube::Error> {
    use futures::StreamExt;
    let mut body = http_body_util::BodyDataStream::new(response.into_body());
    let mut text = Vec::new();
    while let Some(bytes) = body.next().await {
        text.extend_from_slice(&bytes?);
        if text.len() >= MAX_BODY_BYTES {
            text.truncate(MAX_BODY_BYTES);
            break;
        }
    }
    Ok(String::from_utf8_lossy(&text).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::FakeApiServer;

    #[tokio::test(start_paused = true)]
    async fn a_member_without_readyz_is_probed_at_healthz() {
        let member = FakeApiServer::default();
        let is_healthy = async || {
            let caller = member.client();
            probe(caller.client(), Duration::from_secs(5))
                .await
                .is_healthy()
        };
        assert!(!is_healthy().await);
        member.put(HEALTHZ_PATH, serde_json::json!({}));
        assert!(is_healthy().await);
    }
}
