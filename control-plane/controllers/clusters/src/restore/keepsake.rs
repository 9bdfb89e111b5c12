//! The keepsake: what has to outlive a restore, sealed, in the [memory of every agent](evenkeel_shared::witness).
//!
//! The controller puts the version of the current one on every Cluster, which makes its agent fetch it.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use evenkeel_api::{kind::Kind, loopback::Client, status::StatusError};
use evenkeel_control_plane_common::{admin_route::internal, cache::fleet::Fleet, clock};
use evenkeel_control_plane_identity::registration::{
    ClusterIndex,
    revocations::{self, RevocationList},
};
use evenkeel_runtime::{ReconcileResult, Runtime, WorkQueue};
use evenkeel_shared::{pause::PAUSED_ANNOTATION, witness::KEEPSAKE_ANNOTATION};
use evenkeel_store::{Event, EventKind, Store, encryption::EncryptionKey};
use futures::{StreamExt as _, TryStreamExt as _};
use serde::{Deserialize, Serialize};

use super::{CONCURRENT_WRITES, annotate, has_annotation};

const CONTEXT: &[u8] = b"keepsake";
/// The most revocations of each sort, and the most stops. A keepsake travels over thin links, and has to fit a Secret.
const MAX_REVOCATIONS: usize = 1000;
const MAX_STOPS: usize = 200;
/// How long changes are collected. The fleet's cache has them by then.
const DELAY: Duration = Duration::from_millis(500);

/// The content of a keepsake.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Kept {
    /// The store's revision when it was sealed.
    pub revision: u64,
    revocations: RevocationList,
    /// The annotation of an emergency stop of the whole fleet.
    fleet_stop: Option<String>,
    /// The annotations of the push-mode clusters that are paused by themselves. An agent in a member remembers its own.
    push_stops: BTreeMap<String, String>,
}

impl Kept {
    pub(super) fn stop_of(&self, cluster: &str) -> Option<&str> {
        self.push_stops
            .get(cluster)
            .or(self.fleet_stop.as_ref())
            .map(String::as_str)
    }
}

/// Drops the oldest entries beyond [`MAX_REVOCATIONS`]. A backup is the most likely to have those.
fn keep_latest<V, T: Ord>(entries: &mut BTreeMap<String, V>, time: impl Fn(&V) -> T) {
    let mut all: Vec<_> = std::mem::take(entries).into_iter().collect();
    all.sort_by_key(|(_, value)| time(value));
    entries.extend(all.into_iter().rev().take(MAX_REVOCATIONS));
}

/// Makes and opens keepsakes.
#[derive(Clone)]
pub struct Keepsakes {
    pub store: Store,
    pub fleet: Arc<Fleet>,
    pub cluster_index: Arc<ClusterIndex>,
    /// The store's lasting key.
    pub key: Arc<EncryptionKey>,
}

impl Keepsakes {
    pub(super) fn store_id(&self) -> String {
        BASE64_STANDARD.encode(&self.key.derive("store ID")[..12])
    }

    /// Returns what there is to keep, without a revision.
    pub(super) fn current(&self) -> Kept {
        let mut kept = Kept {
            revocations: RevocationList::clone(
                &self.cluster_index.removals().revocations().current(),
            ),
            ..Kept::default()
        };
        keep_latest(&mut kept.revocations.users, |before| *before);
        keep_latest(&mut kept.revocations.certificates, |expiry| *expiry);
        keep_latest(&mut kept.revocations.clusters, |removal| removal.done);
        let mut names = self.fleet.names();
        names.sort();
        for name in names {
            let Some(cluster) = self.fleet.get(&name) else {
                continue;
            };
            let stops = cluster.stops();
            if kept.fleet_stop.is_none() {
                kept.fleet_stop = stops.of_fleet().encode();
            }
            let has_own = stops.0.iter().any(|stop| !stop.fleet);
            if has_own && !cluster.is_pulled() && kept.push_stops.len() < MAX_STOPS {
                kept.push_stops
                    .insert(name.to_string(), stops.encode().unwrap_or_default());
            }
        }
        kept
    }

    /// Returns a keyed digest, or the empty string if there is nothing to keep.
    pub(super) fn version(&self, kept: &Kept) -> String {
        if *kept == Kept::default() {
            return String::new();
        }
        let text = serde_json::to_string(kept).unwrap_or_default();
        BASE64_STANDARD.encode(&self.key.derive(&text)[..12])
    }

    pub(super) fn seal(&self, mut kept: Kept) -> String {
        if kept == Kept::default() {
            return String::new();
        }
        kept.revision = self.store.revision().0;
        let mut sealed = Vec::new();
        self.key.seal(
            CONTEXT,
            &serde_json::to_vec(&kept).unwrap_or_default(),
            &mut sealed,
        );
        BASE64_STANDARD.encode(sealed)
    }

    /// Returns `None` unless this store, or a copy of it, has sealed the keepsake.
    pub(super) fn open(&self, keepsake: &str) -> Option<Kept> {
        let json = self
            .key
            .open(CONTEXT, &BASE64_STANDARD.decode(keepsake).ok()?)?;
        serde_json::from_slice(&json).ok()
    }

    pub(super) async fn revoke_again(&self, kept: &Kept) -> Result<(), StatusError> {
        let revocations = self.cluster_index.removals().revocations();
        let merged = revocations.update(clock::now(), |list| list.merge(&kept.revocations));
        merged.await.map_err(internal)
    }
}

/// Keeps the version of the current keepsake on every Cluster that has an agent.
pub struct Controller {
    pub client: Client,
    pub clusters: Arc<Kind>,
    pub keepsakes: Keepsakes,
}

impl evenkeel_runtime::Controller for Controller {
    type Key = ();

    const NAME: &'static str = "keepsake";
    const CONCURRENCY: usize = 1;

    async fn start(self: &Arc<Self>, runtime: &Runtime) -> WorkQueue<()> {
        let queue = WorkQueue::default();
        let changes = queue.clone();
        let list_changed = move |_: &Event| changes.add_after((), DELAY);
        runtime.watch(revocations::resource(), list_changed).await;
        let changes = queue.clone();
        let cluster_changed = move |event: &Event| {
            let before = event.previous.as_deref().unwrap_or(&event.object);
            let is_paused = has_annotation(before, PAUSED_ANNOTATION)
                || has_annotation(&event.object, PAUSED_ANNOTATION);
            let has_lost_version = has_annotation(before, KEEPSAKE_ANNOTATION)
                && !has_annotation(&event.object, KEEPSAKE_ANNOTATION);
            if event.kind == EventKind::Added || is_paused || has_lost_version {
                changes.add_after((), DELAY);
            }
        };
        runtime
            .watch(self.clusters.resource(), cluster_changed)
            .await;
        queue
    }

    async fn reconcile(&self, (): ()) -> ReconcileResult {
        let fleet = &self.keepsakes.fleet;
        let version = self.keepsakes.version(&self.keepsakes.current());
        let wanted = Some(version.as_str()).filter(|version| !version.is_empty());
        let mut outdated = fleet.names();
        outdated.retain(|name| {
            fleet.get(name).is_some_and(|cluster| {
                cluster.is_pulled()
                    && cluster
                        .annotations
                        .get(KEEPSAKE_ANNOTATION)
                        .map(String::as_str)
                        != wanted
            })
        });
        let writes: Vec<_> = outdated
            .iter()
            .map(|name| {
                annotate(
                    &self.client,
                    &self.clusters,
                    name,
                    KEEPSAKE_ANNOTATION,
                    wanted,
                )
            })
            .collect();
        let written = futures::stream::iter(writes).buffer_unordered(CONCURRENT_WRITES);
        match written.try_collect::<()>().await {
            Ok(()) => ReconcileResult::Done,
            Err(failure) => {
                tracing::warn!(error = %failure.message, "failed to tell the agents of a new keepsake");
                ReconcileResult::Failed
            }
        }
    }
}
