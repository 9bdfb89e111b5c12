//! Keeps track of the objects that own claims. An operator creates a claim without a change of its custom resource, so the watch of that
//! would not show it.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use serde::Deserialize;
use tokio::sync::{mpsc, watch};

use super::claims::owners_of_data;
use crate::{
    client::{ApiClient, RequestError},
    metrics::Metrics,
    status::watchers::DiscoveryState,
    watcher::{Event, Sink, WatchTarget, list_and_watch},
};

/// The least time between two rounds. The claims of one workload come in a burst.
const ROUND_PERIOD: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_secs(15);

/// The uids of the objects that own claims.
pub(crate) type DataOwners = Arc<HashSet<String>>;

#[derive(Deserialize)]
struct Claim {
    metadata: Metadata,
}

#[derive(Deserialize)]
struct Metadata {
    namespace: String,
}

struct ClaimSink {
    /// The namespaces whose claims have changed.
    changes: watch::Sender<BTreeSet<String>>,
    /// The namespaces that have had a claim. A new list may lack all of theirs.
    namespaces: BTreeSet<String>,
}

impl Sink<Claim> for ClaimSink {
    const RELISTS_AFTER_INTERRUPTION: bool = true;

    async fn take(&mut self, event: Event<Claim>) {
        let changed = match event {
            Event::Restart => return,
            Event::Listed(claim) => {
                self.namespaces.insert(claim.metadata.namespace);
                return;
            }
            Event::Synced => self.namespaces.clone(),
            Event::Changed(claim) | Event::Deleted(claim) => {
                self.namespaces.insert(claim.metadata.namespace.clone());
                BTreeSet::from([claim.metadata.namespace])
            }
        };
        self.changes.send_modify(|changes| changes.extend(changed));
    }

    fn trouble(&mut self, failure: &RequestError) {
        tracing::debug!(error = %failure, "failed to watch PersistentVolumeClaims");
    }
}

/// Sends the owners whenever claims have changed. Runs until its task is aborted.
pub(crate) async fn watch(
    member: ApiClient,
    served: watch::Receiver<DiscoveryState>,
    metrics: Metrics,
    owners: mpsc::Sender<DataOwners>,
) {
    let (changes, mut seen) = watch::channel(BTreeSet::new());
    let target = WatchTarget {
        path: "/api/v1/persistentvolumeclaims".to_owned(),
        selector: String::new(),
    };
    let sink = ClaimSink {
        changes: changes.clone(),
        namespaces: BTreeSet::new(),
    };
    let follow = async {
        let mut by_namespace = HashMap::new();
        while seen.changed().await.is_ok() {
            let mut due = BTreeSet::new();
            changes.send_if_modified(|changes| {
                due = std::mem::take(changes);
                false
            });
            let mut failed = BTreeSet::new();
            for namespace in due {
                let catalogue = Arc::clone(&served.borrow().catalogue);
                match owners_of_data(&member, &catalogue, &namespace).await {
                    Ok(uids) => {
                        by_namespace.insert(namespace, uids);
                    }
                    Err(failure) => {
                        tracing::debug!(namespace, error = %failure, "failed to find the owners of claims");
                        failed.insert(namespace);
                    }
                }
            }
            // A namespace that has never been read would look as if nothing there held data.
            if failed
                .iter()
                .all(|namespace| by_namespace.contains_key(namespace))
            {
                let all = by_namespace.values().flatten().cloned().collect();
                // The receiver is dropped only at shutdown.
                let _ = owners.send(Arc::new(all)).await;
            }
            if failed.is_empty() {
                tokio::time::sleep(ROUND_PERIOD).await;
            } else {
                tokio::time::sleep(RETRY_DELAY).await;
                changes.send_modify(|changes| changes.extend(failed));
            }
        }
    };
    tokio::join!(
        list_and_watch(member.client().clone(), target, metrics, sink),
        follow
    );
}
