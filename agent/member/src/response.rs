//! Reads a response body with a size limit, which kube's client lacks, and unpacks it. In all other respects it behaves like kube's client.

use std::time::Duration;

use bytes::{Buf as _, Bytes};
use flate2::{Decompress, FlushDecompress};
use futures::StreamExt as _;
use http::{Response, StatusCode, header};
use http_body_util::BodyDataStream;
use kube::{client::Body, core::Status};
use serde::de::DeserializeOwned;

use crate::{client::RequestError, json::decode};

/// The maximum response size in bytes. It is well above the size of any object, or of the discovery of ten thousand kinds.
pub(crate) const MAX_RESPONSE_BYTES: usize = 16 * 1024 * 1024;
/// The most that is unpacked at once. A small piece of gzip can stand for megabytes.
const UNPACKED_PIECE_BYTES: usize = 32 << 10;
const GZIP_WINDOW_BITS: u8 = 15;

/// Reads a body piece by piece.
pub(crate) struct BodyReader {
    body: BodyDataStream<Body>,
    gzip: Option<Decompress>,
    /// What has arrived, and is not unpacked yet.
    packed: Bytes,
    /// Whether the last piece filled its buffer, so that more may follow without further input.
    has_more_output: bool,
}

impl BodyReader {
    pub(crate) fn new(response: Response<Body>) -> Self {
        let encoding = response.headers().get(header::CONTENT_ENCODING);
        let is_packed = encoding.is_some_and(|encoding| encoding == "gzip");
        Self {
            body: BodyDataStream::new(response.into_body()),
            gzip: is_packed.then(|| Decompress::new_gzip(GZIP_WINDOW_BITS)),
            packed: Bytes::new(),
            has_more_output: false,
        }
    }

    /// Returns the next piece, which may be empty, or `None` at the end. Fails if no byte arrives for the time `patience`.
    pub(crate) async fn next(&mut self, patience: Duration) -> Result<Option<Bytes>, RequestError> {
        if self.packed.is_empty() && !self.has_more_output {
            let arrived = tokio::time::timeout(patience, self.body.next()).await;
            let Some(bytes) = arrived.map_err(|_| RequestError::Late(patience))? else {
                return Ok(None);
            };
            self.packed = bytes?;
        }
        let Some(gzip) = &mut self.gzip else {
            return Ok(Some(std::mem::take(&mut self.packed)));
        };
        let mut piece = Vec::with_capacity(UNPACKED_PIECE_BYTES);
        let read_before = gzip.total_in();
        let status = gzip
            .decompress_vec(&self.packed, &mut piece, FlushDecompress::None)
            .map_err(|error| RequestError::Garbled(error.to_string()))?;
        if status == flate2::Status::StreamEnd {
            self.packed.clear();
        } else {
            let read = usize::try_from(gzip.total_in() - read_before).unwrap_or_default();
            self.packed.advance(read);
        }
        self.has_more_output = piece.len() == piece.capacity();
        Ok(Some(piece.into()))
    }
}

/// Reads and decodes a response. Fails if no byte arrives for the time `patience`.
pub(crate) async fn read_json<T: DeserializeOwned>(
    response: Response<Body>,
    patience: Duration,
) -> Result<T, RequestError> {
    let code = response.status();
    let bytes = read_body(response, patience).await?;
    let text = String::from_utf8(bytes).map_err(kube::Error::FromUtf8)?;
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
pub(crate) async fn read_body(
    response: Response<Body>,
    patience: Duration,
) -> Result<Vec<u8>, RequestError> {
    let code = response.status();
    let mut body = BodyReader::new(response);
    let mut text = Vec::new();
    while let Some(bytes) = body.next(patience).await? {
        if text.len() + bytes.len() > MAX_RESPONSE_BYTES {
            return Err(too_large(code));
        }
        text.extend_from_slice(&bytes);
    }
    Ok(text)
}

pub(crate) fn too_large(code: StatusCode) -> RequestError {
    let why = format!("the response has more than {MAX_RESPONSE_BYTES} bytes");
    if is_error_status(code) {
        return status_error(code, why.as_bytes(), "Unknown");
    }
    RequestError::Garbled(why)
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
    use std::convert::Infallible;

    use http::Request;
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
