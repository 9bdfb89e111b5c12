//! Works in memory, and what is known of their objects: which are to be gone over, when, and what news mean for them.
//! Time is passed in; nothing here waits.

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

/// What the watch of a member says about one object.
#[derive(Clone, Debug)]
pub enum Observation {
    /// A list has the object. A list counts whatever its resourceVersions are, because the member may have been restored.
    Listed(Value),
    Changed(Value),
    /// The object was deleted in this final state.
    Deleted(Value),
    /// A complete list lacks the object.
    Missing,
    /// The watch says nothing, but the last apply may be outdated.
    Doubted,
}

/// A Work and what is known of its objects.
pub struct Entry {
    pub work: Arc<Work>,
    pub objects: Objects,
    pub running: bool,
    /// To be gone over again after the running pass.
    pub again: bool,
    pub backoff: Backoff,
    due: Option<Instant>,
    /// The observations that came while a pass was running.
    pub waiting: HashMap<ObjectKey, Observation>,
    /// When the member is next asked why pods do not run.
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

    /// Keeps an observation until the running pass ends. A change does not weaken what was observed before it.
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

    /// The manifest of an object, as it is applied.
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

/// What an object's news means.
#[derive(Debug, PartialEq, Eq)]
pub enum Meaning {
    Nothing,
    /// Its status is other than reported.
    Report,
    /// It is not as it was applied.
    Drift,
    /// It has to be read and applied again.
    Stale,
}

/// All Works of the cluster.
#[derive(Default)]
pub struct State {
    pub entries: HashMap<String, Entry>,
    /// To be gone over now: by rank, then name.
    pub queue: BTreeSet<(u8, String)>,
    pub timers: BTreeSet<(Instant, String)>,
    /// Names of the list that is being read.
    listing: Option<HashSet<String>>,
    /// Works that have something to take away, and wait until the whole list was read.
    held: BTreeSet<String>,
    /// Objects of the lists that are being read.
    pub seen: HashMap<Served, HashSet<ObjectKey>>,
    pub watches: HashMap<Served, AbortHandle>,
    pub autoscaler_watch: Option<AbortHandle>,
    /// The uids of the objects that were deleted last, oldest first.
    deleted: VecDeque<String>,
    /// The kinds of those objects, which stay watched.
    pub deleted_kinds: HashSet<Served>,
}

/// What the news of an object means, taken into what is known of it.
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
    /// Whether all Works are known: something that one of them no longer names may be another's by now.
    pub fn is_synced(&self) -> bool {
        self.listing.is_none()
    }

    /// A Work that has something to take away comes again when all are known.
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
                    // Its deletion would have waited for our finalizer. Without it nobody said that the objects are
                    // to go: a control plane that lost its memory must not empty the member.
                    tracing::warn!(
                        work = name,
                        "the Work is gone without having been deleted; its objects stay"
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

    /// `listed`: it comes with a whole list, and counts even where a newer one is known: the control plane was restored from
    /// a backup.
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
                    // Only its status or labels changed, most often by the pass that is under way: a retry comes in
                    // its time, and what a pass sees to does not depend on either.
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

    /// What is due goes into the queue.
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

    /// What waits for a retry is tried now: something changed that it may have waited for.
    pub fn retry_all(&mut self) {
        for (_, name) in std::mem::take(&mut self.timers) {
            if let Some(entry) = self.entries.get_mut(&name) {
                entry.due = None;
                entry.backoff.reset();
            }
            self.enqueue(&name);
        }
    }

    /// Returns the placed objects that match a filter, each with the name of its Work.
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
