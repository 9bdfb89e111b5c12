//! Garbage collection by owner references.
//!
//! 1. An object all of whose owners are gone is deleted.
//! 2. An object that still has an owner loses its references to the owners that are gone.
//! 3. Foreground deletion of an owner deletes its dependents, and the owner waits until the blocking ones are gone.
//! 4. Foreground deletion that runs round an ownership cycle terminates: the last object clears `blockOwnerDeletion`. If
//!    clients deleted every object of the cycle in the foreground, it remains until a user breaks it, as in Kubernetes.
//! 5. Orphan deletion of an owner removes the references to it from its dependents, which remain.
//!
//! Only dependents are indexed. Owners are read from the store on demand.

use std::{
    collections::{HashMap, HashSet},
    future::poll_fn,
    sync::Arc,
    time::Duration,
};

use evenkeel_runtime::{Controller, ReconcileResult, Runtime, WorkQueue};
use evenkeel_store::{Key, Object};
use http::StatusCode;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::task::coop::consume_budget;

use super::graph::Graph;
use crate::{
    kind::{Kind, KindScope, Table},
    loopback::{Client, Preconditions},
    object::{encode, meta},
    request::query::WriteOptions,
    server::verb::{
        delete::{FOREGROUND, ORPHAN, PropagationPolicy},
        update,
        update::{Candidate, UpdateSource, WriteTarget},
        write,
    },
    status::StatusError,
};

/// The delay before an object is reconciled again after a write conflict.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The garbage collector.
pub(super) struct GarbageCollector {
    client: Client,
    graph: Mutex<Graph>,
}

impl Controller for GarbageCollector {
    type Key = Key;
    const NAME: &'static str = "garbage_collector";
    const CONCURRENCY: usize = 1;
    const CANCEL_ON_STOP: bool = true;

    async fn start(self: &Arc<Self>, runtime: &Runtime) -> WorkQueue<Key> {
        let mut kinds = self.client.server().registry().changes();
        evenkeel_runtime::off_worker_thread(|| {
            self.graph.lock().watch_new_kinds(self.client.server());
        });
        self.catch_up().await;
        let this = Arc::clone(self);
        runtime.spawn_task(async move {
            loop {
                tokio::select! {
                    () = poll_fn(|cx| this.graph.lock().poll_change(cx)) => consume_budget().await,
                    Ok(()) = kinds.changed() => this.graph.lock().watch_new_kinds(this.client.server()),
                }
            }
        });
        self.graph.lock().queue.clone()
    }

    async fn reconcile(&self, key: Key) -> ReconcileResult {
        match self.reconcile_object(&key).await {
            Err(error) if error.code == StatusCode::CONFLICT => {
                ReconcileResult::RequeueAfter(RETRY_DELAY)
            }
            Err(error) if error.code != StatusCode::NOT_FOUND => {
                tracing::warn!(error = error.message, "failed to collect garbage");
                ReconcileResult::Failed
            }
            _ => ReconcileResult::Done,
        }
    }
}

impl GarbageCollector {
    pub(super) fn new(client: Client) -> Self {
        Self {
            client,
            graph: Mutex::default(),
        }
    }

    /// Applies to the graph every change that is already visible to reads of the store.
    async fn catch_up(&self) {
        let backlog = self.graph.lock().fetch_backlog(self.client.server());
        for _ in 0..backlog {
            self.graph.lock().apply_next();
            consume_budget().await;
        }
    }

    /// Returns the dependents of an owner, including all that were written before the owner was read.
    async fn all_dependents(&self, owner: &str) -> Vec<Key> {
        self.catch_up().await;
        self.graph.lock().dependents_of(owner)
    }

    async fn reconcile_object(&self, key: &Key) -> Result<(), StatusError> {
        let table = self.client.server().registry().table();
        let Some(object) = self.client.server().store().get(key) else {
            return Ok(());
        };
        let Some(kind) = table.find_resource(&key.resource).cloned() else {
            return Ok(());
        };
        let value = only_metadata(&object);
        if meta::is_terminating(&value) {
            return self.finalize_owner(key, &value).await;
        }
        self.check_owners(&table, &kind, key, &value).await
    }

    /// Handles the `orphan` and `foregroundDeletion` finalizers of a terminating object.
    async fn finalize_owner(&self, key: &Key, value: &Value) -> Result<(), StatusError> {
        let finalizers = meta::finalizers(value);
        let uid = meta::uid(value);
        if finalizers.contains(&ORPHAN) {
            let table = self.client.server().registry().table();
            let is_requested = !value["metadata"]["annotations"]
                [crate::server::verb::delete::ORPHAN_REQUESTED]
                .is_null()
                || (table.find_resource(&key.resource))
                    .is_some_and(|kind| kind.strategy.orphans_by_default().is_none());
            for dependent in self.all_dependents(uid).await {
                consume_budget().await;
                if let Some(kind) = table
                    .find_resource(&dependent.resource)
                    .filter(|_| is_requested)
                {
                    patch_object(&self.client, &dependent, |object| {
                        kind.strategy.lose_owner(object);
                    })
                    .await?;
                }
                remove_owner_references(&self.client, &dependent, &[uid]).await?;
            }
            return remove_finalizer(&self.client, key, uid, ORPHAN).await;
        }
        if finalizers.contains(&FOREGROUND) {
            let mut blocked = false;
            for dependent in self.all_dependents(uid).await {
                consume_budget().await;
                // The lock is taken before the read, so that no change of the dependent passes before the owner waits for it.
                let mut graph = self.graph.lock();
                let Some(object) = self.client.server().store().get(&dependent) else {
                    continue;
                };
                if !blocked && blocks_owner(&object, uid) {
                    blocked = true;
                    graph.wait_for(&dependent, key);
                }
                // A terminating dependent needs no reconcile, and in a cycle it would enqueue this owner forever.
                if !write::is_terminating(&object) {
                    graph.queue.add(dependent);
                }
            }
            if !blocked {
                return remove_finalizer(&self.client, key, uid, FOREGROUND).await;
            }
        }
        Ok(())
    }

    /// Checks the owners of an object. Deletes it if none remains, and otherwise removes its dangling references.
    async fn check_owners(
        &self,
        table: &Table,
        kind: &Arc<Kind>,
        key: &Key,
        value: &Value,
    ) -> Result<(), StatusError> {
        let references = meta::list(value, "ownerReferences");
        if references.is_empty() {
            return Ok(());
        }
        let (mut present, mut waiting, mut gone) = (0, Vec::new(), Vec::new());
        let mut cache = HashMap::new();
        for reference in references {
            consume_budget().await;
            let uid = reference["uid"].as_str().unwrap_or_default();
            match self.classify_owner(table, key, reference, &mut cache) {
                OwnerState::Present | OwnerState::Unknown => present += 1,
                OwnerState::Waiting => waiting.push(uid),
                OwnerState::Absent => gone.push(uid),
            }
        }
        if present > 0 {
            gone.append(&mut waiting);
            return if gone.is_empty() {
                Ok(())
            } else {
                remove_owner_references(&self.client, key, &gone).await
            };
        }
        // The object's own dependents matter only if an owner is in foreground deletion.
        let dependents = if waiting.is_empty() {
            Vec::new()
        } else {
            self.all_dependents(meta::uid(value)).await
        };
        let in_cycle = dependents
            .iter()
            .any(|key| self.is_deleting_dependents(key));
        if in_cycle {
            unblock_owner_references(&self.client, key, meta::uid(value)).await?;
        }
        let propagation = if dependents.is_empty() {
            PropagationPolicy::Background
        } else {
            PropagationPolicy::Foreground
        };
        let own = meta::finalizers(value);
        let has_gc_finalizer = own.contains(&ORPHAN) || own.contains(&FOREGROUND);
        // Delete only the version that was evaluated, unless clearing `blockOwnerDeletion` above has changed the version.
        let version = meta::resource_version(value).to_owned();
        let preconditions = Preconditions {
            uid: Some(meta::uid(value).to_owned()),
            resource_version: (!in_cycle).then_some(version),
        };
        self.client
            .delete_with(
                kind,
                key.namespace(),
                key.name(),
                &preconditions,
                (!has_gc_finalizer).then_some(propagation),
            )
            .await
    }

    /// Returns whether the object with this key is in foreground deletion.
    fn is_deleting_dependents(&self, key: &Key) -> bool {
        let object = self.client.server().store().get(key);
        object.is_some_and(|object| is_in_foreground(&only_metadata(&object)))
    }

    /// Classifies one owner reference. `cache` holds the owners already decoded, since many references may name the same one.
    fn classify_owner(
        &self,
        table: &Table,
        dependent: &Key,
        reference: &Value,
        cache: &mut HashMap<Key, OwnerInfo>,
    ) -> OwnerState {
        let Some(key) = owner_key(table, dependent, reference) else {
            return OwnerState::Unknown;
        };
        let Some(object) = self.client.server().store().get(&key) else {
            return OwnerState::Absent;
        };
        let owner = cache.entry(key).or_insert_with(|| {
            let owner = only_metadata(&object);
            OwnerInfo {
                uid: meta::uid(&owner).to_owned(),
                in_foreground: is_in_foreground(&owner),
            }
        });
        if reference["uid"] != owner.uid {
            return OwnerState::Absent;
        }
        if owner.in_foreground && reference["blockOwnerDeletion"] == true {
            return OwnerState::Waiting;
        }
        OwnerState::Present
    }
}

/// The relevant state of the object that an owner reference names.
struct OwnerInfo {
    uid: String,
    in_foreground: bool,
}

/// Decodes an object without its spec, its status and its managedFields.
fn only_metadata(object: &Object) -> Value {
    let metadata = encode::metadata(&encode::without_managed_fields(&object.json));
    Value::from_iter([("metadata", metadata.unwrap_or(Value::Null))])
}

fn is_in_foreground(object: &Value) -> bool {
    meta::is_terminating(object) && meta::finalizers(object).contains(&FOREGROUND)
}

fn blocks_owner(dependent: &Object, owner: &str) -> bool {
    meta::list(&only_metadata(dependent), "ownerReferences")
        .iter()
        .any(|reference| reference["uid"] == owner && reference["blockOwnerDeletion"] == true)
}

/// Removes the references to the given owner UIDs from an object.
async fn remove_owner_references(
    client: &Client,
    key: &Key,
    owners: &[&str],
) -> Result<(), StatusError> {
    let owners = owners.iter().copied().collect::<HashSet<_>>();
    patch_object(client, key, |object| {
        let kept = meta::list(object, "ownerReferences")
            .iter()
            .filter(|reference| !owners.contains(reference["uid"].as_str().unwrap_or_default()))
            .cloned()
            .collect::<Vec<_>>();
        meta::set(object, "ownerReferences", kept);
    })
    .await
}

/// Clears `blockOwnerDeletion` on all owner references of an object.
async fn unblock_owner_references(
    client: &Client,
    key: &Key,
    uid: &str,
) -> Result<(), StatusError> {
    patch_object(client, key, |object| {
        if meta::uid(object) != uid {
            return;
        }
        let mut references = meta::list(object, "ownerReferences").to_vec();
        for reference in &mut references {
            if reference["blockOwnerDeletion"] == true {
                reference["blockOwnerDeletion"] = false.into();
            }
        }
        meta::set(object, "ownerReferences", references);
    })
    .await
}

async fn remove_finalizer(
    client: &Client,
    key: &Key,
    uid: &str,
    finalizer: &str,
) -> Result<(), StatusError> {
    patch_object(client, key, |object| {
        if meta::uid(object) != uid {
            return;
        }
        let kept = meta::finalizers(object)
            .into_iter()
            .filter(|kept| *kept != finalizer)
            .map(Value::from)
            .collect();
        meta::set_finalizers(object, kept);
    })
    .await
}

async fn patch_object(
    client: &Client,
    key: &Key,
    change: impl Fn(&mut Value) + Send,
) -> Result<(), StatusError> {
    let table = client.server().registry().table();
    let Some(kind) = table.find_resource(&key.resource) else {
        return Ok(());
    };
    let request = client.request(kind, "patch", key.namespace(), key.name(), None);
    let changed = update::change(
        client.server(),
        &request,
        &WriteOptions::default(),
        WriteTarget::Main,
        UpdateSource::Patch,
        |old| {
            let mut object = old.clone();
            change(&mut object);
            Ok(Candidate::new(object))
        },
    )
    .await;
    match changed {
        Err(failure) if failure.code != StatusCode::NOT_FOUND => Err(failure),
        _ => Ok(()),
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OwnerState {
    Present,
    /// The owner is in foreground deletion, and this dependent blocks it.
    Waiting,
    Absent,
    /// The owner's kind is not served, so its existence cannot be checked.
    Unknown,
}

/// Returns the key of an owner. A namespaced owner is in the namespace of its dependent.
fn owner_key(table: &Table, dependent: &Key, reference: &Value) -> Option<Key> {
    let text = |field: &str| reference[field].as_str().unwrap_or_default();
    let group = text("apiVersion")
        .rsplit_once('/')
        .map_or("", |(group, _)| group);
    let kind = table.find_kind(group, text("kind"))?;
    let namespace = match kind.scope {
        KindScope::Namespaced => Some(dependent.namespace()?),
        KindScope::Cluster => None,
    };
    Some(Key::new(kind.resource(), namespace, text("name")))
}
