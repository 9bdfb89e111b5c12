//! The garbage collector's graph: the dependents of each owner, kept current by an informer for every stored kind.

use std::{
    collections::{HashMap, HashSet, VecDeque},
    task::{Context, Poll},
};

use evenkeel_runtime::{Informer, Update, WorkQueue};
use evenkeel_store::{EventKind, Key, Object, Resource};
use futures::{StreamExt, stream::SelectAll};
use serde::Deserialize;
use serde_json::Value;

use crate::{kind::Storage, object::encode, server::Server};

#[derive(Default)]
pub(super) struct Graph {
    /// The objects that the garbage collector has to reconcile.
    pub queue: WorkQueue<Key>,
    watched: HashSet<Resource>,
    informers: SelectAll<Informer>,
    /// Updates that were taken from the informers and are not applied yet.
    backlog: VecDeque<Update>,
    dependents: Dependents,
    /// Owners in foreground deletion, each under one dependent that blocks it. The owner waits at least until that one changes.
    blocked_owners: HashMap<Key, HashSet<Key>>,
}

impl Graph {
    /// Starts informers for the kinds that have none yet.
    pub(crate) fn watch_new_kinds(&mut self, server: &Server) {
        for kind in &server.registry().table().kinds {
            if matches!(kind.storage, Storage::Stored) && self.watched.insert(kind.resource()) {
                let mut informer = Informer::new(server.store(), kind.resource());
                let events = informer
                    .take_initial_events()
                    .filter(|event| may_need_collection(&event.object));
                self.backlog.extend(events.map(Update::Changed));
                self.informers.push(informer);
            }
        }
    }

    /// Applies one change, or waits for one. The informers are drained first, so that they keep up during a long backlog.
    pub(crate) fn poll_change(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        while let Poll::Ready(Some(update)) = self.informers.poll_next_unpin(cx) {
            self.backlog.extend(Some(update).filter(is_relevant));
        }
        if self.apply_next() {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }

    /// Moves into the backlog every change that is visible to reads of the store. Polls each informer directly, because a change
    /// becomes readable before its watcher is woken. Returns the length of the backlog.
    pub(crate) fn fetch_backlog(&mut self, server: &Server) -> usize {
        self.watch_new_kinds(server);
        for informer in &mut self.informers {
            self.backlog
                .extend(std::iter::from_fn(|| informer.try_next()).filter(is_relevant));
        }
        self.backlog.len()
    }

    /// Applies one change of the backlog. Returns `false` if the backlog is empty.
    pub(crate) fn apply_next(&mut self) -> bool {
        match self.backlog.pop_front() {
            None => {
                self.backlog.shrink_to(16);
                return false;
            }
            // An owner or a blocking dependent may have come and gone unseen.
            Some(Update::Relisted) => {
                let blocked = std::mem::take(&mut self.blocked_owners)
                    .into_values()
                    .flatten();
                self.queue
                    .add_all(self.dependents.owners.keys().cloned().chain(blocked));
            }
            Some(Update::Changed(event)) if event.kind == EventKind::Deleted => {
                self.remove(&event.object);
            }
            Some(Update::Changed(event)) => {
                let previous = event
                    .previous
                    .as_deref()
                    .filter(|_| event.kind == EventKind::Modified);
                self.put(&event.object, previous);
            }
        }
        true
    }

    pub(super) fn dependents_of(&self, owner_uid: &str) -> Vec<Key> {
        self.dependents.of(owner_uid)
    }

    /// Enqueues `owner` when `dependent` next changes.
    pub(super) fn wait_for(&mut self, dependent: &Key, owner: &Key) {
        let owners = self.blocked_owners.entry(dependent.clone()).or_default();
        owners.insert(owner.clone());
    }

    fn wake_owners(&mut self, dependent: &Key) {
        if let Some(owners) = self.blocked_owners.remove(dependent) {
            self.queue.add_all(owners);
        }
    }

    fn put(&mut self, object: &Object, previous: Option<&Object>) {
        self.wake_owners(&object.key);
        if !may_need_collection(object) {
            self.dependents.remove(&object.key);
            return;
        }
        let ownership = Ownership::of(object);
        let owners = ownership.owner_references.as_array().into_iter().flatten();
        let uids = owners.filter_map(|owner| owner["uid"].as_str().map(str::to_owned));
        self.dependents.set(&object.key, uids.collect());
        // Most changes are updates of the status. The deletion of an owner enqueues its dependents.
        if !ownership.deletion_timestamp.is_null()
            || previous.is_none_or(|previous| Ownership::of(previous) != ownership)
        {
            self.queue.add(object.key.clone());
        }
    }

    fn remove(&mut self, object: &Object) {
        self.wake_owners(&object.key);
        self.dependents.remove(&object.key);
        let uid = Ownership::of(object).uid;
        self.queue
            .add_all(self.dependents.of(uid.as_str().unwrap_or_default()));
    }
}

/// The metadata on which garbage collection depends.
#[derive(Default, Deserialize, PartialEq)]
#[serde(rename_all = "camelCase", default)]
struct Ownership {
    uid: Value,
    owner_references: Value,
    deletion_timestamp: Value,
}

impl Ownership {
    fn of(object: &Object) -> Self {
        encode::metadata(&object.json).unwrap_or_default()
    }
}

/// Returns `false` for an object that has no owner and is not being deleted, without decoding it.
fn may_need_collection(object: &Object) -> bool {
    let has = |field: &str| memchr::memmem::find(&object.json, field.as_bytes()).is_some();
    has("\"ownerReferences\"") || has("\"deletionTimestamp\"")
}

/// Returns `false` for a lease renewal. That is a volatile write, which keeps its revision and its owners.
fn is_relevant(update: &Update) -> bool {
    let Update::Changed(event) = update else {
        return true;
    };
    let previous = event.previous.as_ref().map(|object| object.revision);
    event.kind != EventKind::Modified || previous != Some(event.object.revision)
}

/// Owner references in both directions. An owner is identified by its UID.
#[derive(Default)]
struct Dependents {
    by_owner: HashMap<String, HashSet<Key>>,
    owners: HashMap<Key, Vec<String>>,
}

impl Dependents {
    fn set(&mut self, key: &Key, owners: Vec<String>) {
        self.remove(key);
        if owners.is_empty() {
            return;
        }
        for owner in &owners {
            self.by_owner
                .entry(owner.clone())
                .or_default()
                .insert(key.clone());
        }
        self.owners.insert(key.clone(), owners);
    }

    fn remove(&mut self, key: &Key) {
        for owner in self.owners.remove(key).unwrap_or_default() {
            if let Some(keys) = self.by_owner.get_mut(&owner) {
                keys.remove(key);
                if keys.is_empty() {
                    self.by_owner.remove(&owner);
                }
            }
        }
    }

    fn of(&self, owner: &str) -> Vec<Key> {
        self.by_owner
            .get(owner)
            .into_iter()
            .flatten()
            .cloned()
            .collect()
    }
}
