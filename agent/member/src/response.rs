//! Reads a response body with a size limit, which kube's client lacks. In all other respects it behaves like kube's client.

use futures::StreamExt;
use http::{Request, Response, StatusCode};
use kube::{client::Body, core::Status};
use serde::de::DeserializeOwned;

use crate::{client::RequestError, json::decode};

/// The maximum response size in bytes. It is well above the size of any object, or of the discovery of ten thousand kinds.
pub(crate) const MAX_RESPONSE_BYTES: usize = 16 * 1024 * 1024;

/// Sends a request and decodes the response. The caller applies the timeout.
pub(crate) async fn send_request<T: DeserializeOwned>(
    client: &kube::Client,
    request: Request<Vec<u8>>,
) -> Result<T, RequestError> {
    let response = client.send(request.map(Body::from)).await?;
    let code = response.status();
    let text = String::from_utf8(read_body(response).await?).map_err(kube::Error::FromUtf8)?;
    if is_error_status(code) {
        return Err(status_error(
            code,
            text.as_bytes(),
            "Failed to parse error data",
        ));
    }
    decode(text.as_bytes())
}

/// Reads the whole body. An oversized error response is still reported with its status code.
pub(crate) async fn read_body(response: Response<Body>) -> Result<Vec<u8>, RequestError> {
    let code = response.status();
    let mut body = http_body_util::BodyDataStream::new(response.into_body());
    let mut text = Vec::new();
    while let Some(bytes) = body.next().await {
        let bytes = bytes?;
        if text.len() + bytes.len() > MAX_RESPONSE_BYTES {
            let why = format!("the response has more than {MAX_RESPONSE_BYTES} bytes");
            return Err(if is_error_status(code) {
                status_error(code, why.as_bytes(), "Unknown")
            } else {
                RequestError::Garbled(why)
            });
        }
        text.extend_from_slice(&bytes);
    }
    Ok(text)
}

/// Decodes the Status in an error body. Other text, such as a proxy's, becomes the message of a Status with this code and reason.
pub(crate) fn status_error(code: StatusCode, text: &[u8], reason: &str) -> RequestError {
    let status = decode(text).unwrap_or_else(|_| {
        Status::failure(String::from_utf8_lossy(text).trim(), reason).with_code(code.as_u16())
    });
    RequestError::Refused(Box::new(status))
}

fn is_error_status(code: StatusCode) -> bool {
    code.is_client_error() || code.is_server_error()
}

#[cfg(test)]
mod tests {
    use std::{convert::Infallible, time::Duration};

    use serde_json::Value;

    use super::*;
    use crate::{client::ApiClient, status::apis::discover};

    fn responding_with(code: u16, text: Vec<u8>) -> ApiClient {
        let service = tower::service_fn(move |_: Request<Body>| {
            let mut response = Response::new(Body::from(text.clone()));
            *response.status_mut() = StatusCode::from_u16(code).unwrap();
            std::future::ready(Ok::<_, Infallible>(response))
        });
        ApiClient::new(
            kube::Client::new(service, "default"),
            Duration::from_secs(5),
        )
    }

    #[tokio::test(start_paused = true)]
    async fn an_oversized_response_is_rejected() {
        for (code, expected_code) in [(200, None), (503, Some(503))] {
            let caller = responding_with(code, vec![b' '; MAX_RESPONSE_BYTES + 1]);
            for failure in [
                caller.get::<Value>("/x").await.unwrap_err(),
                discover(caller.client()).await.unwrap_err(),
            ] {
                assert_eq!(failure.code(), expected_code);
                assert!(failure.to_string().contains("more than"), "{failure}");
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn responses_are_interpreted_as_by_kube() {
        let texts: [&[u8]; 5] = [br#"{"code":409}"#, b"{}", b" busy\n", b"", b"\xff"];
        for code in [200, 302, 404, 503] {
            for text in texts {
                let caller = responding_with(code, text.to_vec());
                let ours = caller.get::<Value>("/x").await;
                let theirs = caller.client().request::<Value>(Request::new(Vec::new()));
                let theirs = theirs.await.map_err(RequestError::from);
                assert_eq!(format!("{ours:?}"), format!("{theirs:?}"));
            }
        }
    }
}
