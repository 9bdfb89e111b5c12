//! The Work controller's state: cached Works and their applied objects, the work queue, retry timers and drift detection.
//! Nothing in this module waits; the caller passes in the time.

use std::{
    collections::{BTreeSet, HashMap, HashSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use evenkeel_shared::work::Work;
use serde_json::Value;
use tokio::{task::AbortHandle, time::Instant};

use super::{
    manifest::{ObjectKey, stamped},
    member::Served,
    reconcile::{Objects, Placed, version},
};
use crate::{backoff::Backoff, status::pod_locations::is_only_told, watcher::Event};

const RETRY_FIRST: Duration = Duration::from_millis(500);
const RETRY_MOST: Duration = Duration::from_secs(30);
/// An unhealthy workload is first diagnosed after this time, which an ordinary pod needs to be scheduled.
const DIAGNOSIS_FIRST: Duration = Duration::from_secs(2);
/// The number of deleted objects that are remembered in case a restore of the member brings them back.
const REMEMBERED_DELETIONS: usize = 4096;

/// A watch observation of one object in the member.
#[derive(Clone, Debug)]
pub enum Observation {
    /// A list contains the object. A list is accepted whatever its resourceVersions are, since the member may have been restored.
    Listed(Value),
    Changed(Value),
    /// The object was deleted in this final state.
    Deleted(Value),
    /// A complete list lacks the object.
    Missing,
    /// The watch reported no change, but the last apply may be outdated.
    Doubted,
}

/// A cached Work with its applied objects and retry state.
pub struct Entry {
    pub work: Arc<Work>,
    pub objects: Objects,
    pub running: bool,
    /// Whether the Work is requeued when the running reconcile ends.
    pub again: bool,
    pub backoff: Backoff,
    due: Option<Instant>,
    /// The observations that arrived during the running reconcile.
    pub waiting: HashMap<ObjectKey, Observation>,
    /// The time of the next diagnosis of pods that are not running.
    pub diagnosis: Option<Instant>,
    pub diagnoses: Backoff,
    pub corrected: Option<Instant>,
    pub fights: Backoff,
}

impl Entry {
    fn new(work: Arc<Work>) -> Self {
        Self {
            work,
            objects: Objects::new(),
            running: false,
            again: false,
            backoff: Backoff::new(RETRY_FIRST, RETRY_MOST),
            due: None,
            waiting: HashMap::new(),
            diagnosis: None,
            diagnoses: Backoff::new(DIAGNOSIS_FIRST, RETRY_MOST),
            corrected: None,
            fights: Backoff::new(Duration::from_secs(1), RETRY_MOST),
        }
    }

    /// Defers an observation until the running reconcile ends. A later change never hides an earlier list, recheck or deletion.
    pub fn postpone(&mut self, key: &ObjectKey, observation: Observation) {
        let observation = match (self.waiting.remove(key), observation) {
            (Some(Observation::Listed(_)), Observation::Changed(live)) => Observation::Listed(live),
            (Some(Observation::Doubted), Observation::Changed(_) | Observation::Listed(_)) => {
                Observation::Doubted
            }
            (
                Some(deleted @ Observation::Deleted(_)),
                Observation::Missing | Observation::Doubted,
            ) => deleted,
            (_, observation) => observation,
        };
        self.waiting.insert(key.clone(), observation);
    }

    fn rank(&self) -> u8 {
        let manifests = &self.work.spec.workload.manifests;
        let ranks = manifests
            .iter()
            .filter_map(|manifest| ObjectKey::of(manifest).ok())
            .map(|key| key.rank());
        ranks.min().unwrap_or(2)
    }

    /// Returns the manifest of an object in the form in which it is applied.
    fn desired(&self, key: &ObjectKey) -> Option<Value> {
        let manifests = &self.work.spec.workload.manifests;
        let found = manifests.iter().find(|manifest| {
            ObjectKey::of(manifest).is_ok_and(|other| {
                other.api_version == key.api_version
                    && other.kind == key.kind
                    && other.name == key.name
                    && (other.namespace == key.namespace || other.namespace.is_empty())
            })
        });
        found.map(|manifest| stamped(manifest, &self.work))
    }
}

/// The effect of an observation on the object's Work.
#[derive(Debug, PartialEq, Eq)]
pub enum Meaning {
    Nothing,
    /// The object's status or health differs from the reported one.
    Report,
    /// The object was changed or deleted since it was applied.
    Drift,
    /// The object must be read and applied again.
    Stale,
}

/// All Works of the cluster, with their queue and watches.
#[derive(Default)]
pub struct State {
    pub entries: HashMap<String, Entry>,
    /// The Works that are ready to be reconciled, ordered by apply rank and then by name.
    pub queue: BTreeSet<(u8, String)>,
    pub timers: BTreeSet<(Instant, String)>,
    /// The names of the Works seen so far by the list in progress.
    listing: Option<HashSet<String>>,
    /// The Works whose removals are deferred until the list of Works is complete.
    held: BTreeSet<String>,
    /// The objects seen so far by each list in progress.
    pub seen: HashMap<Served, HashSet<ObjectKey>>,
    pub watches: HashMap<Served, AbortHandle>,
    pub autoscaler_watch: Option<AbortHandle>,
    /// The uids of the objects that were deleted last, oldest first.
    deleted: VecDeque<String>,
    /// The kinds of those objects, which stay watched.
    pub deleted_kinds: HashSet<Served>,
}

/// Records an observation in the cached state of an object, and returns its effect.
pub fn meaning(entry: &mut Entry, key: &ObjectKey, observation: &Observation) -> Meaning {
    let desired = entry.desired(key);
    let (Some(placed), Some(desired)) = (entry.objects.get_mut(key), desired) else {
        return Meaning::Nothing;
    };
    let invalidate = |placed: &mut Placed, meaning: Meaning| {
        placed.version = 0;
        placed
            .projection
            .take()
            .map_or(Meaning::Nothing, |_| meaning)
    };
    let live = match observation {
        Observation::Deleted(last) => {
            placed.status = Placed::seen(placed.served.clone(), &desired, last).status;
            placed.deletion_observed = true;
            return invalidate(placed, Meaning::Drift);
        }
        Observation::Missing => return invalidate(placed, Meaning::Drift),
        Observation::Doubted => return invalidate(placed, Meaning::Stale),
        Observation::Listed(live) if version(live) < placed.version => {
            return invalidate(placed, Meaning::Stale);
        }
        // The event is older than the response to the last apply.
        Observation::Changed(live) if version(live) < placed.version => return Meaning::Nothing,
        Observation::Listed(live) | Observation::Changed(live) => live,
    };
    let seen = Placed::seen(placed.served.clone(), &desired, live);
    placed.version = seen.version;
    if placed.projection.is_none() {
        return Meaning::Nothing;
    }
    if placed.projection != seen.projection {
        placed.projection = None;
        return Meaning::Drift;
    }
    if placed.status != seen.status || placed.health != seen.health {
        placed.status = seen.status;
        placed.health = seen.health;
        return Meaning::Report;
    }
    Meaning::Nothing
}

pub fn work_version(work: &Work) -> u64 {
    let version = work.metadata.resource_version.as_deref();
    version
        .and_then(|version| version.parse().ok())
        .unwrap_or_default()
}

impl State {
    /// Returns whether the list of Works is complete. Until then, an object that one Work dropped may belong to an unseen Work.
    pub fn is_synced(&self) -> bool {
        self.listing.is_none()
    }

    /// Requeues a Work with deferred removals as soon as the list of Works is complete.
    pub fn hold(&mut self, name: &str) {
        if self.is_synced() {
            self.enqueue(name);
        } else {
            self.held.insert(name.to_owned());
        }
    }

    pub fn work(&mut self, event: Event<Box<Work>>) {
        match event {
            Event::Restart => self.listing = Some(HashSet::new()),
            Event::Listed(work) => {
                if let Some(listing) = &mut self.listing {
                    listing.insert(work.name().to_owned());
                }
                self.put(*work, true);
            }
            Event::Changed(work) => self.put(*work, false),
            Event::Synced => {
                let Some(listing) = self.listing.take() else {
                    return;
                };
                let lost: Vec<_> = self
                    .entries
                    .keys()
                    .filter(|name| !listing.contains(*name))
                    .cloned()
                    .collect();
                for name in lost {
                    // A real deletion would have waited for the agent's finalizer, so the objects were never asked to be
                    // removed. A control plane that lost its data must not empty the member.
                    tracing::warn!(
                        work = name,
                        "Work vanished from the control plane without a deletion; keeping its objects in the member cluster"
                    );
                    self.forget(&name);
                }
                for name in std::mem::take(&mut self.held) {
                    self.enqueue(&name);
                }
            }
            Event::Deleted(work) => self.forget(work.name()),
        }
    }

    /// Caches a Work and enqueues it if needed. A Work from a list (`listed`) replaces even a newer cached one, because the
    /// control plane may have been restored from a backup.
    fn put(&mut self, work: Work, listed: bool) {
        let name = work.name().to_owned();
        let known = self.entries.get(&name);
        if known.is_some_and(|entry| entry.work.metadata.uid != work.metadata.uid) {
            self.forget(&name);
        }
        match self.entries.get_mut(&name) {
            Some(entry) => {
                if !listed && work_version(&work) < work_version(&entry.work) {
                    return;
                }
                if entry.work.spec != work.spec
                    || entry.work.metadata.generation != work.metadata.generation
                    || entry.work.metadata.deletion_timestamp != work.metadata.deletion_timestamp
                {
                    entry.backoff.reset();
                    entry.diagnoses.reset();
                    entry.diagnosis = None;
                } else if entry.due.is_some() || entry.running || is_only_told(&entry.work, &work) {
                    // Only the status or labels changed, usually by the running reconcile. A reconcile depends on neither,
                    // and a pending retry keeps its schedule.
                    entry.work = Arc::new(work);
                    return;
                }
                entry.work = Arc::new(work);
            }
            None => {
                self.entries
                    .insert(name.clone(), Entry::new(Arc::new(work)));
            }
        }
        self.enqueue(&name);
    }

    pub fn forget(&mut self, name: &str) {
        if let Some(entry) = self.entries.remove(name) {
            if let Some(due) = entry.due {
                self.timers.remove(&(due, name.to_owned()));
            }
            self.queue.remove(&(entry.rank(), name.to_owned()));
        }
    }

    pub fn enqueue(&mut self, name: &str) {
        let Some(entry) = self.entries.get_mut(name) else {
            return;
        };
        if let Some(due) = entry.due.take() {
            self.timers.remove(&(due, name.to_owned()));
        }
        if entry.running {
            entry.again = true;
        } else {
            self.queue.insert((entry.rank(), name.to_owned()));
        }
    }

    pub fn schedule(&mut self, name: &str, due: Instant) {
        let Some(entry) = self.entries.get_mut(name) else {
            return;
        };
        let due = match entry.due.take() {
            Some(earlier) => {
                self.timers.remove(&(earlier, name.to_owned()));
                earlier.min(due)
            }
            None => due,
        };
        entry.due = Some(due);
        self.timers.insert((due, name.to_owned()));
    }

    /// Enqueues the Works whose timers have expired.
    pub fn fire(&mut self, now: Instant) {
        while let Some((due, _)) = self.timers.first()
            && *due <= now
            && let Some((_, name)) = self.timers.pop_first()
        {
            if let Some(entry) = self.entries.get_mut(&name) {
                entry.due = None;
            }
            self.enqueue(&name);
        }
    }

    /// Enqueues all Works that wait for a retry, after a change that may have unblocked them.
    pub fn retry_all(&mut self) {
        for (_, name) in std::mem::take(&mut self.timers) {
            if let Some(entry) = self.entries.get_mut(&name) {
                entry.due = None;
                entry.backoff.reset();
            }
            self.enqueue(&name);
        }
    }

    /// Returns the applied objects that match a filter, each with the name of its Work.
    pub fn placed(&self, filter: impl Fn(&ObjectKey, &Placed) -> bool) -> Vec<(String, ObjectKey)> {
        let mut found = Vec::new();
        for (name, entry) in &self.entries {
            let objects = entry.objects.iter();
            let matching = objects.filter(|(key, placed)| filter(key, placed));
            found.extend(matching.map(|(key, _)| (name.clone(), key.clone())));
        }
        found
    }

    pub fn remember_deletion(&mut self, served: Served, uid: String) {
        if self.deleted.len() == REMEMBERED_DELETIONS {
            self.deleted.pop_front();
        }
        self.deleted.push_back(uid);
        self.deleted_kinds.insert(served);
    }

    pub fn was_deleted(&self, uid: &str) -> bool {
        self.deleted.iter().any(|deleted| deleted == uid)
    }
}
