//! The list-and-watch loop, like client-go's reflector, for both the control plane and the member.
//!
//! Lists are paginated and decoded item by item, and watches line by line, so at most one object is held at a time. A watch that
//! ends resumes from its last resourceVersion. After a 410 Gone the loop lists again, as it does after any interrupted watch of
//! a member: see [`Sink::RELISTS_AFTER_INTERRUPTION`].

mod items;
mod lines;
#[cfg(test)]
mod tests;

use std::{future::Future, time::Duration};

use futures::StreamExt;
use http::{Request, header};
use items::ListSplitter;
use kube::client::Body;
use lines::LineSplitter;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::value::RawValue;
use tokio::time::Instant;

use crate::{
    backoff::Backoff,
    client::RequestError,
    json::{decode, rename_reserved_keys},
    metrics::Metrics,
    response::{MAX_RESPONSE_BYTES, read_body, status_error},
};

const PAGE_SIZE: usize = 500;
/// The limit that stops an endless list. It allows two million objects, while the largest clusters have 150,000 pods.
const MAX_PAGES: usize = 4000;
/// The timeout for reading the body of one page.
const PAGE_TIMEOUT: Duration = Duration::from_mins(1);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
/// The range from which each watch's `timeoutSeconds` is drawn.
const WATCH_SECONDS: std::ops::Range<u64> = 300..600;
const INITIAL_BACKOFF: Duration = Duration::from_millis(500);
const MAX_BACKOFF: Duration = Duration::from_secs(30);

/// The collection to list and watch.
#[derive(Clone, Debug)]
pub struct WatchTarget {
    /// The collection's API path, such as `/api/v1/pods`.
    pub path: String,
    /// An escaped query parameter such as `labelSelector=…`, or the empty string for all objects.
    pub selector: String,
}

/// A watcher event. A list emits `Restart`, then `Listed` for each object, then `Synced`.
#[derive(Debug)]
pub enum Event<T> {
    Restart,
    Listed(T),
    Synced,
    Changed(T),
    Deleted(T),
}

/// A handler that receives events in order. A slow handler applies backpressure to the stream.
pub trait Sink<T>: Send {
    /// Whether a watch resumes where the last one ended. If not, every watch starts with a list.
    const RESUMES: bool = true;
    /// Whether a watch that failed, or ended before its timeout, is followed by a list. The server's etcd may have been
    /// restored meanwhile, and kube-apiserver accepts a watch from a revision in the future and then stays silent.
    const RELISTS_AFTER_INTERRUPTION: bool = false;

    fn take(&mut self, event: Event<T>) -> impl Future<Output = ()> + Send;
    /// Handles a failed list or watch. It is called once per attempt.
    fn trouble(&mut self, failure: &RequestError);
    /// Takes the resourceVersion from which a watch could not resume. A list follows.
    fn expired(&mut self, _version: &str) {}
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ListMeta {
    #[serde(default)]
    resource_version: String,
    #[serde(default, rename = "continue")]
    more: Option<String>,
}

#[derive(Deserialize)]
struct Envelope {
    metadata: ListMeta,
}

#[derive(Deserialize)]
struct WatchEventLine<'a> {
    r#type: &'a str,
    #[serde(borrow)]
    object: &'a RawValue,
}

/// Lists and watches, with retries, until the task is aborted.
pub async fn list_and_watch<T: DeserializeOwned + Send>(
    client: kube::Client,
    target: WatchTarget,
    metrics: Metrics,
    mut sink: impl Sink<T>,
) {
    let mut reflector = Reflector {
        client,
        target,
        version: None,
    };
    let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF);
    loop {
        let (started, resumes) = (Instant::now(), reflector.version.is_some());
        match reflector.run(&mut sink).await {
            // A watch that ended normally is restarted at once, unless it ended immediately.
            Ok(()) if started.elapsed() > INITIAL_BACKOFF => backoff.reset(),
            Ok(()) => tokio::time::sleep(backoff.wait()).await,
            Err(failure) => {
                let has_expired = failure.code() == Some(410);
                if has_expired && let Some(version) = reflector.version.take() {
                    sink.expired(&version);
                }
                sink.trouble(&failure);
                // A watch that lasted longer than the maximum backoff counts as a success. A server that says that the last version
                // has expired is back, and the failures of its outage must not delay the list.
                if started.elapsed() > MAX_BACKOFF || (has_expired && resumes) {
                    backoff.reset();
                }
                let wait = backoff.wait();
                tracing::debug!(path = reflector.target.path, error = %failure, retry_in = ?wait, "failed to list or watch, retrying");
                tokio::time::sleep(wait).await;
            }
        }
        metrics.watches_reopened.inc();
    }
}

struct Reflector {
    client: kube::Client,
    target: WatchTarget,
    /// The resourceVersion to resume from, or `None` if a list is needed.
    version: Option<String>,
}

impl Reflector {
    /// Lists if necessary, then watches until the watch ends.
    async fn run<T: DeserializeOwned + Send, S: Sink<T>>(
        &mut self,
        sink: &mut S,
    ) -> Result<(), RequestError> {
        let version = if S::RESUMES
            && let Some(version) = &self.version
        {
            version.clone()
        } else {
            let version = self.list(sink).await?;
            self.version = Some(version.clone());
            version
        };
        let seconds = rand::random_range(WATCH_SECONDS);
        let started = Instant::now();
        let watched = self.watch(&version, seconds, sink).await;
        let timed_out = watched.is_ok() && started.elapsed().as_secs().abs_diff(seconds) <= 5;
        if S::RELISTS_AFTER_INTERRUPTION && !timed_out {
            self.version = None;
        }
        watched
    }

    fn uri(&self, query: &str) -> String {
        let WatchTarget { path, selector } = &self.target;
        if selector.is_empty() {
            format!("{path}?{query}")
        } else {
            format!("{path}?{selector}&{query}")
        }
    }

    async fn open(&self, uri: String) -> Result<http::Response<Body>, RequestError> {
        let request = Request::get(uri)
            .header(header::ACCEPT, "application/json")
            .body(Body::empty())
            .map_err(|error| RequestError::Garbled(error.to_string()))?;
        let response = tokio::time::timeout(RESPONSE_TIMEOUT, self.client.send(request))
            .await
            .map_err(|_| RequestError::Late(RESPONSE_TIMEOUT))??;
        if response.status().is_success() {
            return Ok(response);
        }
        let code = response.status();
        let text = tokio::time::timeout(RESPONSE_TIMEOUT, read_body(response))
            .await
            .map_err(|_| RequestError::Late(RESPONSE_TIMEOUT))??;
        Err(status_error(code, &text, "Unknown"))
    }

    /// Lists all pages, and returns the list's resourceVersion.
    async fn list<T: DeserializeOwned + Send>(
        &self,
        sink: &mut impl Sink<T>,
    ) -> Result<String, RequestError> {
        sink.take(Event::Restart).await;
        let mut more = None::<String>;
        for _ in 0..MAX_PAGES {
            let query = match &more {
                Some(more) => format!("limit={PAGE_SIZE}&continue={}", escape(more)),
                None => format!("limit={PAGE_SIZE}"),
            };
            let response = self.open(self.uri(&query)).await?;
            let page = self.read_page(response.into_body(), sink);
            let meta = tokio::time::timeout(PAGE_TIMEOUT, page)
                .await
                .map_err(|_| RequestError::Late(PAGE_TIMEOUT))??;
            more = meta.more.filter(|more| !more.is_empty());
            if more.is_none() {
                sink.take(Event::Synced).await;
                return Ok(meta.resource_version);
            }
        }
        Err(RequestError::Garbled(format!(
            "the list has more than {MAX_PAGES} pages"
        )))
    }

    async fn read_page<T: DeserializeOwned + Send>(
        &self,
        body: Body,
        sink: &mut impl Sink<T>,
    ) -> Result<ListMeta, RequestError> {
        let mut items = ListSplitter::new(MAX_RESPONSE_BYTES);
        let mut body = http_body_util::BodyDataStream::new(body);
        while let Some(bytes) = body.next().await {
            items.push(&bytes?).map_err(RequestError::Garbled)?;
            while let Some(item) = items.next() {
                sink.take(Event::Listed(decode(item)?)).await;
            }
        }
        let envelope: Envelope = decode(items.envelope())?;
        Ok(envelope.metadata)
    }

    async fn watch<T: DeserializeOwned + Send>(
        &mut self,
        version: &str,
        seconds: u64,
        sink: &mut impl Sink<T>,
    ) -> Result<(), RequestError> {
        let response = self
            .open(self.uri(&format!(
                "watch=true&allowWatchBookmarks=true&resourceVersion={version}&timeoutSeconds={seconds}"
            )))
            .await?;
        let mut lines = LineSplitter::new(MAX_RESPONSE_BYTES);
        let mut body = http_body_util::BodyDataStream::new(response.into_body());
        // The server should end the watch. This deadline covers a server that does not.
        let end = Instant::now() + Duration::from_secs(seconds + 30);
        while let Some(bytes) = match tokio::time::timeout_at(end, body.next()).await {
            Ok(bytes) => bytes,
            Err(_) => return Ok(()),
        } {
            lines.push(&bytes?).map_err(RequestError::Garbled)?;
            while let Some(line) = lines.next() {
                self.handle_line(line, sink).await?;
            }
        }
        Ok(())
    }

    async fn handle_line<T: DeserializeOwned + Send>(
        &mut self,
        line: &[u8],
        sink: &mut impl Sink<T>,
    ) -> Result<(), RequestError> {
        let line = rename_reserved_keys(line);
        // This only finds the object, which stays text until it is decoded.
        let WatchEventLine { r#type, object } = serde_json::from_slice(&line)
            .map_err(|error| RequestError::Garbled(error.to_string()))?;
        let event = match r#type {
            "ADDED" | "MODIFIED" => Event::Changed(decode(object.get().as_bytes())?),
            "DELETED" => Event::Deleted(decode(object.get().as_bytes())?),
            "ERROR" => {
                let status: kube::core::Status = decode(object.get().as_bytes())?;
                return Err(RequestError::Refused(Box::new(status)));
            }
            // A bookmark only advances the resourceVersion.
            _ => {
                self.record_version(object)?;
                return Ok(());
            }
        };
        sink.take(event).await;
        self.record_version(object)
    }

    /// Records the object's resourceVersion as the point from which the next watch resumes.
    fn record_version(&mut self, object: &RawValue) -> Result<(), RequestError> {
        let envelope: Envelope = decode(object.get().as_bytes())?;
        if !envelope.metadata.resource_version.is_empty() {
            self.version = Some(envelope.metadata.resource_version);
        }
        Ok(())
    }
}

/// Percent-encodes a query value or a path segment.
pub fn escape(text: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
        .remove(b'-')
        .remove(b'.')
        .remove(b'_')
        .remove(b'~');
    utf8_percent_encode(text, RESERVED).collect()
}
