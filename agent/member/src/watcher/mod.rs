//! The list-and-watch loop, like client-go's reflector, for both the control plane and the member.
//!
//! Lists are paginated and decoded item by item, and watches line by line, so at most one object is held at a time. A watch that
//! ends resumes from its last resourceVersion. After a 410 Gone the loop lists again, as it does after any interrupted watch of
//! a member: see [`Sink::RELISTS_AFTER_INTERRUPTION`]. Any other list that breaks off goes on with the page that it was in.

mod items;
mod lines;
#[cfg(test)]
mod tests;

use std::{future::Future, time::Duration};

use http::{Request, header};
use items::ListSplitter;
use lines::LineSplitter;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::value::RawValue;
use tokio::time::Instant;

use crate::{
    backoff::Backoff,
    client::{ApiClient, DEFAULT_TIMEOUT, RequestError},
    json::{decode, rename_reserved_keys},
    metrics::Metrics,
    response::{BodyReader, MAX_RESPONSE_BYTES, read_body, status_error},
};

const PAGE_SIZE: usize = 500;
/// The limit that stops an endless list. It allows two million objects, while the largest clusters have 150,000 pods.
const MAX_PAGES: usize = 4000;
/// How long a page may be silent.
const PAGE_TIMEOUT: Duration = Duration::from_mins(1);
/// How long a watch may be silent once its server should have ended it.
const OVERTIME: Duration = Duration::from_secs(30);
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
    /// The Accept header of lists.
    const LIST_FORMAT: &'static str = "application/json";
    /// The Accept header of watches.
    const WATCH_FORMAT: &'static str = "application/json";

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
    client: impl Into<ApiClient>,
    target: WatchTarget,
    metrics: Metrics,
    mut sink: impl Sink<T>,
) {
    let mut reflector = Reflector {
        client: client.into(),
        target,
        version: None,
        next_page: None,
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
    client: ApiClient,
    target: WatchTarget,
    /// The continue token of a list that has not ended.
    next_page: Option<String>,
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
            let listed = self.list(sink).await;
            // Only silence leaves a continue token good. A server that answers may have lost the snapshot that it names.
            let is_silent = matches!(listed, Err(RequestError::Silent(_) | RequestError::Late(_)));
            if !is_silent || S::RELISTS_AFTER_INTERRUPTION {
                self.next_page = None;
            }
            let version = listed?;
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

    async fn open(&self, query: &str, format: &str) -> Result<BodyReader, RequestError> {
        let request = Request::get(self.uri(query))
            .header(header::ACCEPT, format)
            .body(Vec::new())
            .map_err(|error| RequestError::Garbled(error.to_string()))?;
        let response = self.client.open(request).await?;
        let code = response.status();
        if code.is_success() {
            return Ok(BodyReader::new(response));
        }
        let text = read_body(response, DEFAULT_TIMEOUT).await?;
        Err(status_error(code, &text, "Unknown"))
    }

    /// Lists the pages that are left, and returns the list's resourceVersion.
    async fn list<T: DeserializeOwned + Send, S: Sink<T>>(
        &mut self,
        sink: &mut S,
    ) -> Result<String, RequestError> {
        if self.next_page.is_none() {
            sink.take(Event::Restart).await;
        }
        for _ in 0..MAX_PAGES {
            let query = match &self.next_page {
                Some(token) => format!("limit={PAGE_SIZE}&continue={}", escape(token)),
                None => format!("limit={PAGE_SIZE}"),
            };
            let body = self.open(&query, S::LIST_FORMAT).await?;
            let meta = Self::read_page(body, sink).await?;
            self.next_page = meta.more.filter(|more| !more.is_empty());
            if self.next_page.is_none() {
                sink.take(Event::Synced).await;
                return Ok(meta.resource_version);
            }
        }
        Err(RequestError::Garbled(format!(
            "the list has more than {MAX_PAGES} pages"
        )))
    }

    async fn read_page<T: DeserializeOwned + Send>(
        mut body: BodyReader,
        sink: &mut impl Sink<T>,
    ) -> Result<ListMeta, RequestError> {
        let mut items = ListSplitter::new(MAX_RESPONSE_BYTES);
        while let Some(bytes) = body.next(PAGE_TIMEOUT).await? {
            items.push(&bytes).map_err(RequestError::Garbled)?;
            while let Some(item) = items.next() {
                sink.take(Event::Listed(decode(item)?)).await;
            }
        }
        let envelope: Envelope = decode(items.envelope())?;
        Ok(envelope.metadata)
    }

    async fn watch<T: DeserializeOwned + Send, S: Sink<T>>(
        &mut self,
        version: &str,
        seconds: u64,
        sink: &mut S,
    ) -> Result<(), RequestError> {
        // A bookmark only serves the next watch.
        let query = format!(
            "watch=true&allowWatchBookmarks={}&resourceVersion={version}&timeoutSeconds={seconds}",
            S::RESUMES
        );
        let mut body = self.open(&query, S::WATCH_FORMAT).await?;
        let mut lines = LineSplitter::new(MAX_RESPONSE_BYTES);
        let end = Instant::now() + Duration::from_secs(seconds);
        loop {
            let patience = end.saturating_duration_since(Instant::now()) + OVERTIME;
            let bytes = match body.next(patience).await {
                Ok(Some(bytes)) => bytes,
                Ok(None) | Err(RequestError::Late(_)) => return Ok(()),
                Err(failure) => return Err(failure),
            };
            lines.push(&bytes).map_err(RequestError::Garbled)?;
            while let Some(line) = lines.next() {
                self.handle_line(line, sink).await?;
            }
        }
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
