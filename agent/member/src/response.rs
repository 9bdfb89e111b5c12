//! Reads a response body with a size limit, which kube's client lacks. In all other respects it behaves like kube's client.

use futures::StreamExt;
use http::{Request, Response, StatusCode};
use kube::{client::Body, core::Status};
use serde::de::DeserializeOwned;

use crate::{client::Failure, json::decode};

/// The maximum response size in bytes. It is well above the size of any object, or of the discovery of ten thousand kinds.
pub const LARGEST: usize = 16 * 1024 * 1024;

/// Sends a request and decodes the response. The caller applies the timeout.
pub async fn ask<T: DeserializeOwned>(
    client: &kube::Client,
    request: Request<Vec<u8>>,
) -> Result<T, Failure> {
    let answer = client.send(request.map(Body::from)).await?;
    let code = answer.status();
    let text = String::from_utf8(read(answer).await?).map_err(kube::Error::FromUtf8)?;
    if is_refusal(code) {
        return Err(refusal(code, text.as_bytes(), "Failed to parse error data"));
    }
    decode(text.as_bytes())
}

/// Reads the whole body. An oversized error response is still reported with its status code.
pub async fn read(answer: Response<Body>) -> Result<Vec<u8>, Failure> {
    let code = answer.status();
    let mut body = http_body_util::BodyDataStream::new(answer.into_body());
    let mut text = Vec::new();
    while let Some(bytes) = body.next().await {
        let bytes = bytes?;
        if text.len() + bytes.len() > LARGEST {
            let why = format!("the response has more than {LARGEST} bytes");
            return Err(if is_refusal(code) {
                refusal(code, why.as_bytes(), "Unknown")
            } else {
                Failure::Garbled(why)
            });
        }
        text.extend_from_slice(&bytes);
    }
    Ok(text)
}

/// Decodes the Status in an error body. Other text, such as a proxy's, becomes the message of a Status with this code and reason.
pub fn refusal(code: StatusCode, text: &[u8], reason: &str) -> Failure {
    let status = decode(text).unwrap_or_else(|_| {
        Status::failure(String::from_utf8_lossy(text).trim(), reason).with_code(code.as_u16())
    });
    Failure::Refused(Box::new(status))
}

fn is_refusal(code: StatusCode) -> bool {
    code.is_client_error() || code.is_server_error()
}

#[cfg(test)]
mod tests {
    use std::{convert::Infallible, time::Duration};

    use serde_json::Value;

    use super::*;
    use crate::{client::Caller, status::apis::discover};

    fn answering(code: u16, text: Vec<u8>) -> Caller {
        let service = tower::service_fn(move |_: Request<Body>| {
            let mut answer = Response::new(Body::from(text.clone()));
            *answer.status_mut() = StatusCode::from_u16(code).unwrap();
            std::future::ready(Ok::<_, Infallible>(answer))
        });
        Caller::new(
            kube::Client::new(service, "default"),
            Duration::from_secs(5),
        )
    }

    #[tokio::test(start_paused = true)]
    async fn an_answer_is_not_buffered_without_limit() {
        for (code, refused) in [(200, None), (503, Some(503))] {
            let caller = answering(code, vec![b' '; LARGEST + 1]);
            for failure in [
                caller.get::<Value>("/x").await.unwrap_err(),
                discover(caller.client()).await.unwrap_err(),
            ] {
                assert_eq!(failure.code(), refused);
                assert!(failure.to_string().contains("more than"), "{failure}");
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn answers_mean_what_they_mean_to_kube() {
        let texts: [&[u8]; 5] = [br#"{"code":409}"#, b"{}", b" busy\n", b"", b"\xff"];
        for code in [200, 302, 404, 503] {
            for text in texts {
                let caller = answering(code, text.to_vec());
                let ours = caller.get::<Value>("/x").await;
                let theirs = caller.client().request::<Value>(Request::new(Vec::new()));
                let theirs = theirs.await.map_err(Failure::from);
                assert_eq!(format!("{ours:?}"), format!("{theirs:?}"));
            }
        }
    }
}
