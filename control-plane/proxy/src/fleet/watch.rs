//! Merges the watches of the clusters that hold a workload. A cluster joins when it gets one, and is retried while it is away.

use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, atomic::AtomicUsize},
    time::Duration,
};

use bytes::Bytes;
use evenkeel_api::{request::query::Query, status::StatusError};
use evenkeel_member::proxy::stream::{self, ProxyBody};
use futures::StreamExt as _;
use http::StatusCode;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use serde_json::{Value, json};
use tokio::{
    sync::{Mutex, mpsc},
    task::JoinSet,
    time::Instant,
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    CONCURRENCY, FleetPods, MAX_RESPONSE_BYTES, Outcome, escaped,
    format::{Versions, decode_versions, digest, encode_versions},
    list,
    placed::Placements,
    respond,
    selection::Selection,
    unavailable,
};

/// How often the bindings are read for new clusters, and a cluster that is away is tried again.
const PERIOD: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_secs(3);
const DEFAULT_TIMEOUT: Duration = Duration::from_mins(30);

/// What the watches of all clusters share.
struct Merged {
    pods: FleetPods,
    selection: Selection,
    /// The versions that the client has seen. The lock also keeps the events in their order.
    versions: Mutex<Versions>,
    lines: mpsc::Sender<Bytes>,
    size: AtomicUsize,
}

impl Merged {
    fn placements(&self) -> Arc<Placements> {
        self.selection
            .placements(&self.pods.index, &self.selection.namespace)
    }
}

/// The watch of one cluster.
struct Source {
    merged: Arc<Merged>,
    cluster: String,
    /// The version to resume from, or `None` if the client has none of the cluster's pods.
    version: Option<String>,
    /// The names of the pods that the client knows, by UID. Their owners may be gone when they are deleted.
    shown: HashMap<String, String>,
    /// The digest of `shown`, or `None` if the client may know further pods, whose workload went away before it resumed.
    digest: Option<u64>,
    /// The existing pods that the client has not been sent, in JSON. It is `None` until the cluster has been listed.
    unsent: Option<Vec<String>>,
    columns: Value,
}

fn expired() -> StatusError {
    StatusError::new(
        StatusCode::GONE,
        "Expired",
        "the resourceVersion is too old, or is not from the fleet context; list the pods again",
    )
}

impl Source {
    fn new(merged: &Arc<Merged>, cluster: String, resumed: Option<(String, Option<u64>)>) -> Self {
        let (version, digest) = resumed.unzip();
        Self {
            merged: Arc::clone(merged),
            cluster,
            version,
            shown: HashMap::new(),
            digest: digest.flatten(),
            unsent: None,
            columns: Value::Null,
        }
    }

    async fn connect(&mut self, placements: &Placements) -> Result<ProxyBody, StatusError> {
        let Merged {
            pods,
            selection,
            size,
            ..
        } = &*self.merged;
        if self.unsent.is_none() {
            let listing = pods
                .list_in(&self.cluster, selection, placements, size)
                .await?;
            self.shown = listing.names;
            self.unsent = Some(if self.version.is_none() {
                listing.items
            } else {
                Vec::new()
            });
            self.digest = Some(digest(self.shown.keys()))
                .filter(|fresh| self.version.is_none() || self.digest == Some(*fresh));
            self.version.get_or_insert(listing.version);
            self.columns = listing.columns;
        }
        let path = format!(
            "{}&watch=true&resourceVersion={}",
            selection.path,
            escaped(self.version.as_deref().unwrap_or_default())
        );
        pods.open(&self.cluster, &path, selection.format.accept(false))
            .await
    }

    async fn send(&self, type_: &str, mut item: Value, is_caught_up: bool) {
        let (format, mut versions) = (
            self.merged.selection.format,
            self.merged.versions.lock().await,
        );
        if let Some(version) = self.version.clone().filter(|_| is_caught_up) {
            versions.insert(self.cluster.clone(), (version, self.digest));
        }
        format.set(&mut item, "resourceVersion", &encode_versions(&versions));
        let event = json!({"type": type_, "object": format.wrap(item, &self.columns)});
        let _ = self.merged.lines.send(format!("{event}\n").into()).await;
    }

    async fn follow(&mut self, mut events: ProxyBody) -> Result<(), StatusError> {
        let mut unsent = self
            .unsent
            .replace(Vec::new())
            .unwrap_or_default()
            .into_iter();
        while let Some(text) = unsent.next() {
            self.send(
                "ADDED",
                serde_json::from_str(&text).unwrap_or_default(),
                unsent.len() == 0,
            )
            .await;
        }
        let mut line = Vec::new();
        while let Some(Ok(frame)) = events.frame().await {
            for piece in frame
                .into_data()
                .unwrap_or_default()
                .split_inclusive(|byte| *byte == b'\n')
            {
                line.extend_from_slice(piece);
                if line.len() > MAX_RESPONSE_BYTES {
                    return Err(expired());
                }
                if line.ends_with(b"\n") {
                    let event = serde_json::from_slice(&std::mem::take(&mut line))
                        .map_err(|error| unavailable(error.to_string()))?;
                    self.take(Value::Object(event)).await?;
                }
            }
        }
        Ok(())
    }

    async fn take(&mut self, mut event: Value) -> Result<(), StatusError> {
        let (
            Merged {
                pods, selection, ..
            },
            object,
        ) = (&*self.merged, event["object"].take());
        let type_ = event["type"].as_str().unwrap_or_default();
        if type_ == "ERROR" {
            return Err(if object["code"] == 410 {
                expired()
            } else {
                unavailable(object["message"].to_string())
            });
        }
        let mut item = selection.format.unwrap(object);
        let metadata = selection.format.metadata(&item);
        let uid = metadata["uid"].to_string();
        let mut name = self.shown.get(&uid).cloned();
        let was_shown = name.is_some();
        if let Some(namespace) = metadata["namespace"].as_str().filter(|_| !was_shown) {
            let placements = &*selection.placements(&pods.index, namespace);
            let is_placed = pods.is_placed(placements, &self.cluster, metadata).await?;
            name = is_placed.then(|| selection.name_of(placements, &self.cluster, metadata));
        }
        if let Some(version) = metadata["resourceVersion"].as_str() {
            self.version = Some(version.to_owned());
        }
        let is_deleted = type_ == "DELETED";
        let Some(name) = name else {
            return if is_deleted && self.digest.is_none() {
                Err(expired())
            } else {
                Ok(())
            };
        };
        selection.format.mark(&mut item, &self.cluster, &name);
        if was_shown == is_deleted {
            self.digest = self.digest.map(|all| all ^ digest([&uid]));
        }
        if is_deleted {
            self.shown.remove(&uid)
        } else {
            self.shown.insert(uid, name)
        };
        self.send(
            if type_ == "MODIFIED" && !was_shown {
                "ADDED"
            } else {
                type_
            },
            item,
            true,
        )
        .await;
        Ok(())
    }

    /// Follows the cluster until its version has expired, and returns that error.
    async fn run(mut self, mut opened: Option<ProxyBody>) -> StatusError {
        loop {
            let merged = Arc::clone(&self.merged);
            let events = match opened.take() {
                Some(events) => Ok(events),
                None => self.connect(&merged.placements()).await,
            };
            let ended = match events {
                Ok(events) => self.follow(events).await,
                Err(error) => Err(error),
            };
            if ended.is_err_and(|error| error.code == StatusCode::GONE) {
                return expired();
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

/// Runs the sources, and adds one for each new cluster, until a version has expired.
async fn supervise(
    merged: Arc<Merged>,
    mut clusters: HashSet<String>,
    mut sources: JoinSet<StatusError>,
) {
    let mut pause = PERIOD;
    loop {
        tokio::select! {
            Some(ended) = sources.join_next() => {
                let event = json!({"type": "ERROR", "object": ended.unwrap_or_else(|_| expired()).body()});
                let _ = merged.lines.send(format!("{event}\n").into()).await;
                return;
            }
            () = tokio::time::sleep(pause) => {}
        }
        let started = Instant::now();
        let placements = merged.placements();
        for cluster in merged.selection.clusters(&placements) {
            if clusters.insert(cluster.clone()) {
                sources.spawn(Source::new(&merged, cluster, None).run(None));
            }
        }
        // With very many bindings, reading them takes at most 2% of a processor.
        pause = PERIOD.max(started.elapsed() * 50);
    }
}

impl FleetPods {
    pub(super) async fn watch(self, selection: Selection, query: &Query) -> Outcome {
        if query.flag("sendInitialEvents") {
            return Err(StatusError::bad_request(
                "sendInitialEvents is not supported for the pods of the fleet context; list them first",
            ));
        }
        let versions = match query.text("resourceVersion") {
            "" | "0" => Versions::new(),
            text => decode_versions(text).ok_or_else(expired)?,
        };
        let seconds = query
            .number("timeoutSeconds")?
            .and_then(|seconds| u32::try_from(seconds).ok())
            .filter(|seconds| *seconds > 0);
        let timeout = seconds.map_or(DEFAULT_TIMEOUT, |seconds| {
            Duration::from_secs(seconds.into())
        });
        let placements = &*selection.placements(&self.index, &selection.namespace);
        let clusters: HashSet<_> = selection.clusters(placements).into_iter().collect();
        // The client would never hear of the deletion of its pods in a cluster that is no longer asked.
        if versions.keys().any(|cluster| !clusters.contains(cluster)) {
            return Err(expired());
        }
        let (lines, mut received) = mpsc::channel(4);
        let merged = Arc::new(Merged {
            pods: self,
            selection,
            versions: Mutex::new(versions.clone()),
            lines,
            size: AtomicUsize::new(0),
        });
        let connections: Vec<_> = merged
            .selection
            .clusters(placements)
            .into_iter()
            .map(|cluster| {
                let version = versions.get(&cluster).cloned();
                let mut source = Source::new(&merged, cluster, version);
                async move { (source.connect(placements).await, source) }
            })
            .collect();
        let (mut sources, mut failures) = (JoinSet::new(), Vec::new());
        for (opened, source) in futures::stream::iter(connections)
            .buffered(CONCURRENCY)
            .collect::<Vec<_>>()
            .await
        {
            let opened = opened
                .map_err(|error| failures.push((source.cluster.clone(), error)))
                .ok();
            sources.spawn(source.run(opened));
        }
        list::check(&failures, clusters.len())?;
        let task = tokio::spawn(tokio::time::timeout(
            timeout,
            supervise(merged, clusters, sources),
        ));
        let frames = futures::stream::poll_fn(move |context| received.poll_recv(context))
            .map(|line| Ok::<_, std::io::Error>(Frame::data(line)));
        Ok(respond(
            stream::holding(
                stream::boxed(StreamBody::new(frames)),
                AbortOnDropHandle::new(task),
            ),
            &failures,
        ))
    }
}
