//! Fetches one large object over a link that may break before it has arrived.

use evenkeel_shared::outline::Detail;
use futures::StreamExt as _;
use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body_util::BodyDataStream;
use kube::client::Body;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use super::{ApiClient, RequestError};
use crate::response::{MAX_RESPONSE_BYTES, read_json, too_large};

/// What has arrived of an object, still compressed.
#[derive(Default)]
pub(crate) struct Download {
    etag: Option<HeaderValue>,
    bytes: Vec<u8>,
}

impl Download {
    fn request(&self, path: &str) -> Result<Request<Vec<u8>>, http::Error> {
        let mut request = Request::get(path).header(header::ACCEPT, Detail::Complete.accept());
        if let Some(etag) = &self.etag {
            request = request
                .header(header::IF_RANGE, etag)
                .header(header::RANGE, format!("bytes={}-", self.bytes.len()));
        }
        request.body(Vec::new())
    }

    /// Fetches the rest of the object, or all of it if it has changed. After a failure, the next call goes on from there.
    pub(crate) async fn resume<T: DeserializeOwned>(
        &mut self,
        client: &ApiClient,
        path: &str,
    ) -> Result<T, RequestError> {
        let request = self
            .request(path)
            .map_err(|error| RequestError::Garbled(error.to_string()))?;
        let response = client.open(request).await?;
        if !response.status().is_success() {
            return read_json(response, client.timeout).await;
        }
        let (head, body) = response.into_parts();
        if head.status != StatusCode::PARTIAL_CONTENT {
            self.bytes.clear();
        }
        self.etag = head.headers.get(header::ETAG).cloned();
        let mut body = BodyDataStream::new(body);
        loop {
            let arrived = tokio::time::timeout(client.timeout, body.next()).await;
            let Some(bytes) = arrived.map_err(|_| RequestError::Late(client.timeout))? else {
                break;
            };
            self.bytes.extend_from_slice(&bytes?);
            if self.bytes.len() > MAX_RESPONSE_BYTES {
                *self = Self::default();
                return Err(too_large(head.status));
            }
            *client.last_download.lock() = Some(Instant::now());
        }
        let whole = Body::from(std::mem::take(self).bytes);
        read_json(Response::from_parts(head, whole), client.timeout).await
    }
}
