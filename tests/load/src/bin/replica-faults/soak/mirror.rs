//! A reflector: lists and watches one collection into a cache, and fails over when its replica becomes unavailable.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use evenkeel_tests::{
    harness::{ControlPlane, Ensemble, wait::within},
    watch::Watch,
    wire::WireError,
};
use http::StatusCode;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::task::AbortHandle;

use super::client::Client;

/// Timeout for the cache to catch up with the server.
const SYNC_TIMEOUT: Duration = Duration::from_secs(30);

/// Resource versions, by namespace and name.
type Versions = BTreeMap<(String, String), String>;

/// The cached resource versions of one collection, and the task that updates them.
pub struct Mirror {
    path: String,
    versions: Arc<Mutex<Versions>>,
    task: AbortHandle,
}

impl Drop for Mirror {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn version_of(object: &Value) -> ((String, String), String) {
    let text = |field: &str| {
        let field = object["metadata"][field].as_str();
        field.unwrap_or_default().to_owned()
    };
    ((text("namespace"), text("name")), text("resourceVersion"))
}

fn versions_of(list: &Value) -> Versions {
    let items = list["items"].as_array().into_iter().flatten();
    items.map(version_of).collect()
}

impl Mirror {
    /// Starts to list and watch `path` at replica `first`.
    pub fn start(ensemble: &Ensemble, first: usize, path: &str) -> Self {
        let versions = Arc::<Mutex<Versions>>::default();
        let (cached, listed) = (Arc::clone(&versions), path.to_owned());
        let mut client = Client::new(ensemble, first);
        let task = tokio::spawn(async move {
            let mut resume_version = None;
            loop {
                // The reason that a watch ended is irrelevant, because the next one resumes from its last resource version.
                let _ = list_and_watch(&mut client, &listed, &cached, &mut resume_version).await;
                client.fail_over().await;
            }
        });
        Self {
            path: path.to_owned(),
            versions,
            task: task.abort_handle(),
        }
    }

    /// Waits until the cache equals a list from `replica`. The error describes the difference.
    pub async fn wait_until_synced(&self, replica: &ControlPlane) -> Result<(), String> {
        within(SYNC_TIMEOUT, async || {
            let actual = versions_of(&replica.object(&self.path).await?);
            let cached = self.versions.lock().clone();
            if cached == actual {
                return Ok(());
            }
            let differs = |(name, version): &(_, _)| cached.get(*name) != Some(*version);
            let missing = actual.iter().find(differs);
            let (path, cached, actual) = (&self.path, cached.len(), actual.len());
            Err(format!(
                "the watcher of {path} has {cached} objects and the server {actual}; missing or stale: {missing:?}"
            ))
        })
        .await
    }
}

async fn list_and_watch(
    client: &mut Client,
    path: &str,
    cached: &Mutex<Versions>,
    resume_version: &mut Option<String>,
) -> Result<(), WireError> {
    if resume_version.is_none() {
        let Some(list) = client.get(path).await else {
            return Ok(());
        };
        *cached.lock() = versions_of(&list);
        *resume_version = list["metadata"]["resourceVersion"].as_str().map(Into::into);
    }
    let (Some(connection), Some(from)) = (client.connected().await, resume_version.clone()) else {
        return Ok(());
    };
    let path = format!("{path}?resourceVersion={from}&allowWatchBookmarks=true");
    let watch = Watch::open(connection, &path).await;
    if matches!(watch, Err(WireError::Rejected(StatusCode::GONE))) {
        *resume_version = None;
    }
    let mut watch = watch?;
    while let Some(event) = watch.next().await? {
        let (name, version) = version_of(&event["object"]);
        match event["type"].as_str() {
            Some("ADDED" | "MODIFIED") => drop(cached.lock().insert(name, version.clone())),
            Some("DELETED") => drop(cached.lock().remove(&name)),
            Some("BOOKMARK") => {}
            _ => {
                *resume_version = None;
                return Ok(());
            }
        }
        *resume_version = Some(version);
    }
    Ok(())
}
