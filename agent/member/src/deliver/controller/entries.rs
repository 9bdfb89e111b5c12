//! The Work controller's state: an index of the Works with their applied objects, the work queue and retry timers.
//! Nothing in this module waits; the caller passes in the time.

use std::{
    collections::{BTreeSet, HashMap, HashSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use evenkeel_shared::{coalesce::Coalescer, names, work::Work};
use serde_json::Value;
use tokio::{task::AbortHandle, time::Instant};

use super::{
    backlog::Backlog,
    census::Census,
    fight::Fight,
    gate::Gate,
    queue::{Item, Queue, Urgency},
    summary::WorkSummary,
};
use crate::{
    backoff::Backoff,
    deliver::{
        member::{data_owners::DataOwners, rest::RestMapping},
        object::manifest::ObjectKey,
        report::{
            applied::{AppliedObject, AppliedObjects},
            namespace::NamespaceState,
        },
        store::WorkStore,
    },
    status::pod_locations::PodLocationIndex,
};

const INITIAL_BACKOFF: Duration = Duration::from_millis(500);
const MAX_BACKOFF: Duration = Duration::from_secs(30);
/// An unhealthy workload is first diagnosed after this time, which an ordinary pod needs to be scheduled.
const INITIAL_DIAGNOSIS_DELAY: Duration = Duration::from_secs(2);
/// The number of deleted objects that are remembered in case a restore of the member brings them back.
const REMEMBERED_DELETIONS: usize = 4096;
/// The rate of status changes in the member above which those of one Work are joined.
const IMMEDIATE_REPORTS_PER_SECOND: u32 = 10;

/// A watch observation of one object in the member.
#[derive(Clone, Debug)]
pub(crate) enum Observation {
    /// A list contains the object. A list is accepted whatever its resourceVersions are, since the member may have been restored.
    Listed(Value),
    Changed(Value),
    /// The object was deleted in this final state.
    Deleted(Value),
    /// A complete list lacks the object.
    Missing,
    /// The watch reported no change, but the last apply may be outdated.
    Recheck,
}

/// What a reconcile of this process has yet to show for a Work.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Proof {
    /// The Work was applied before, so only a success will do.
    Success,
    Attempt,
}

/// A Work with its applied objects and retry state.
pub(crate) struct WorkEntry {
    pub work: WorkSummary,
    pub owed: Option<Proof>,
    /// The applied objects, ordered by key. Most Works have one, and a map has room for several.
    objects: Box<[(ObjectKey, AppliedObject)]>,
    pub running: bool,
    /// Whether the Work is requeued when the running reconcile ends.
    pub requeue: bool,
    pub backoff: Backoff,
    /// Whether the last reconcile failed.
    pub is_failing: bool,
    due: Option<(Instant, Urgency)>,
    /// The observations that arrived during the running reconcile.
    pub deferred: HashMap<ObjectKey, Observation>,
    /// The time of the next diagnosis of pods that are not running.
    pub next_diagnosis: Option<Instant>,
    pub diagnosis_backoff: Backoff,
    pub fight: Option<Box<Fight>>,
}

impl WorkEntry {
    pub(crate) fn new(work: &Work, summary: WorkSummary) -> Self {
        let is_applied = work.is_applied() && !summary.is_terminating;
        Self {
            work: summary,
            owed: Some(if is_applied {
                Proof::Success
            } else {
                Proof::Attempt
            }),
            objects: Box::default(),
            running: false,
            requeue: false,
            backoff: Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF),
            due: None,
            deferred: HashMap::new(),
            next_diagnosis: None,
            diagnosis_backoff: Backoff::new(INITIAL_DIAGNOSIS_DELAY, MAX_BACKOFF),
            is_failing: false,
            fight: Fight::reported_in(work, Instant::now()).map(Box::new),
        }
    }

    /// Defers an observation until the running reconcile ends. A later change never hides an earlier list, recheck or deletion.
    pub(crate) fn defer_observation(&mut self, key: &ObjectKey, observation: Observation) {
        let observation = match (self.deferred.remove(key), observation) {
            (Some(Observation::Listed(_)), Observation::Changed(live)) => Observation::Listed(live),
            (Some(Observation::Recheck), Observation::Changed(_) | Observation::Listed(_)) => {
                Observation::Recheck
            }
            (
                Some(deleted @ Observation::Deleted(_)),
                Observation::Missing | Observation::Recheck,
            ) => deleted,
            (_, observation) => observation,
        };
        self.deferred.insert(key.clone(), observation);
    }

    pub(crate) fn is_scheduled(&self) -> bool {
        self.due.is_some()
    }

    pub(crate) fn has_objects(&self) -> bool {
        !self.objects.is_empty()
    }

    pub(crate) fn object_mut(&mut self, key: &ObjectKey) -> Option<&mut AppliedObject> {
        let position = self.position(key)?;
        Some(&mut self.objects[position].1)
    }

    /// Returns a copy of the applied objects, for a reconcile.
    pub(crate) fn objects(&self) -> AppliedObjects {
        self.objects.iter().cloned().collect()
    }

    fn position(&self, key: &ObjectKey) -> Option<usize> {
        let found = self.objects.binary_search_by(|(other, _)| other.cmp(key));
        found.ok()
    }

    /// Replaces the applied objects, and returns the keys of the new ones.
    pub(crate) fn set_objects(
        &mut self,
        objects: AppliedObjects,
        census: &mut Census,
    ) -> Vec<ObjectKey> {
        let added = objects.keys().filter(|key| self.position(key).is_none());
        let added = added.cloned().collect();
        let mut ordered = Vec::with_capacity(objects.len());
        ordered.extend(objects);
        ordered.sort_unstable_by(|(key, _), (other, _)| key.cmp(other));
        census.remove(&self.objects);
        census.add(&ordered);
        self.objects = ordered.into();
        added
    }
}

/// All Works of the cluster, with their queue and watches.
#[derive(Default)]
pub(crate) struct ControllerState {
    pub store: WorkStore,
    pub backlog: Backlog,
    /// The index of the Works that request pod locations.
    pub asked: Arc<PodLocationIndex>,
    /// The number of entries that owe a [`Proof`].
    pub unproven: usize,
    /// The entries are boxed, because up to half of a map's slots are empty.
    pub entries: HashMap<String, Box<WorkEntry>>,
    pub census: Census,
    pub queue: Queue,
    pub timers: BTreeSet<(Instant, String)>,
    /// The namespaces that have a Work, by the name of that Work.
    pub namespaces: HashMap<String, NamespaceState>,
    /// Whether a list of Works has ever been complete, or the stored ones stand in for it. Until then, the Work of a Namespace may be unseen.
    pub has_listed: bool,
    pub gate: Gate,
    /// The restore that the Cluster named when the Works were last listed.
    pub listed_restore: Option<String>,
    /// Whether the member may have delivered objects that no Work names, and that have not been reported.
    pub needs_scan: bool,
    /// Whether nothing is reconciled until the first scan has testified to the revisions on the member's objects.
    pub awaits_scan: bool,
    /// The names of the Works seen so far by the list in progress.
    pub listing: Option<HashSet<Box<str>>>,
    /// The Works whose removals are deferred until more is known about the other Works.
    awaiting_sync: BTreeSet<String>,
    /// The objects seen so far by each list in progress.
    pub seen: HashMap<RestMapping, HashSet<ObjectKey>>,
    /// The kinds whose watch has completed a list.
    pub listed_kinds: HashSet<RestMapping>,
    pub watches: HashMap<RestMapping, AbortHandle>,
    pub autoscaler_watch: Option<AbortHandle>,
    pub data_watch: Option<AbortHandle>,
    /// The objects that own claims, once those are known.
    pub data_owners: Option<DataOwners>,
    /// The uids of the objects that were deleted last, oldest first.
    deleted: VecDeque<String>,
    /// The kinds of those objects, which stay watched.
    pub deleted_kinds: HashSet<RestMapping>,
    /// The coalescer of status changes, and the start of its clock.
    status_changes: Option<(Coalescer, Instant)>,
}

impl ControllerState {
    pub(crate) fn new(store: WorkStore, asked: Arc<PodLocationIndex>) -> Self {
        Self {
            store,
            asked,
            ..Self::default()
        }
    }

    /// Returns whether the list of Works is complete.
    pub(crate) fn is_synced(&self) -> bool {
        self.listing.is_none()
    }

    /// Returns whether all deletions are known, so that they can be carried out in their order.
    pub(crate) fn knows_all_deletions(&self) -> bool {
        self.is_synced() && self.backlog.has_all_outlines()
    }

    /// Returns whether every Work has arrived. Until then, an object that one Work dropped may belong to another.
    pub(crate) fn knows_all_works(&self) -> bool {
        self.is_synced() && self.backlog.is_empty()
    }

    /// Takes a new state of the Cluster. When a pause ends, every Work is reconciled, which costs no request for one that is in sync.
    pub(crate) fn set_gate(&mut self, gate: Gate) {
        self.store.put_cluster(&gate.cluster);
        if std::mem::replace(&mut self.gate, gate).is_paused && !self.gate.is_paused {
            for name in self.entries.keys().cloned().collect::<BTreeSet<_>>() {
                self.enqueue(&name);
            }
        }
    }

    /// Requeues a Work with deferred removals as soon as more is known about the other Works.
    pub(crate) fn defer_removal(&mut self, name: &str) {
        self.awaiting_sync.insert(name.to_owned());
        self.resume_removals();
    }

    /// Enqueues the Works whose deferred removals have become possible.
    pub(crate) fn resume_removals(&mut self) {
        if !self.knows_all_deletions() {
            return;
        }
        for name in std::mem::take(&mut self.awaiting_sync) {
            let is_terminating = self
                .entries
                .get(&name)
                .is_some_and(|entry| entry.work.is_terminating);
            if is_terminating || self.knows_all_works() {
                self.enqueue(&name);
            } else {
                self.awaiting_sync.insert(name);
            }
        }
    }

    pub(crate) fn forget(&mut self, name: &str) {
        if let Some(entry) = self.entries.remove(name) {
            self.census.remove(&entry.objects);
            self.unproven -= usize::from(entry.owed.is_some());
            if let Some((due, _)) = entry.due {
                self.timers.remove(&(due, name.to_owned()));
            }
            self.queue.remove(name);
            self.set_namespace(name, None);
        }
    }

    /// Returns the name of the Work that delivers the namespace of another Work.
    pub(crate) fn namespace_work(&self, name: &str) -> Option<String> {
        Some(names::work_name(
            "Namespace",
            &self.entries.get(name)?.work.namespace,
            "",
        ))
        .filter(|other| other != name)
    }

    /// Records the state of a Namespace's Work, and enqueues the Works in that namespace if they have something else to report.
    pub(crate) fn set_namespace(&mut self, work: &str, state: Option<NamespaceState>) {
        let before = self.namespaces.remove(work);
        let [had, has] = [&before, &state]
            .map(|state| state.as_ref().and_then(NamespaceState::failure).is_some());
        if let Some(namespace) = state
            .as_ref()
            .or(before.as_ref())
            .filter(|_| (had || has) && before != state)
        {
            let inside = self
                .entries
                .iter()
                .filter(|(name, entry)| *name != work && *entry.work.namespace == namespace.name);
            for name in inside
                .map(|(name, _)| name.clone())
                .collect::<BTreeSet<_>>()
            {
                self.enqueue(&name);
            }
        }
        self.namespaces
            .extend(state.map(|state| (work.to_owned(), state)));
    }

    pub(crate) fn enqueue(&mut self, name: &str) {
        self.enqueue_as(name, Urgency::Change);
    }

    fn enqueue_as(&mut self, name: &str, urgency: Urgency) {
        let Some(entry) = self.entries.get_mut(name) else {
            return;
        };
        if let Some((due, _)) = entry.due.take() {
            self.timers.remove(&(due, name.to_owned()));
        }
        if entry.running {
            entry.requeue = true;
        } else {
            self.queue.add(Item {
                name: name.to_owned(),
                namespace: entry.work.namespace.to_string(),
                urgency,
                rank: entry.work.rank,
                is_large: entry.work.is_large,
                due: entry
                    .next_diagnosis
                    .filter(|_| urgency == Urgency::Diagnosis),
            });
        }
    }

    /// Enqueues a Work whose status is to be reported. While many change, it waits for its next changes, to save writes.
    pub(crate) fn enqueue_status(&mut self, name: &str, now: Instant) {
        // The reconcile would repeat the failing write, so it must not count as a change.
        if self.entries.get(name).is_some_and(|entry| entry.is_failing) {
            return self.enqueue_as(name, Urgency::Retry);
        }
        let (coalescer, since) = self
            .status_changes
            .get_or_insert_with(|| (Coalescer::new(IMMEDIATE_REPORTS_PER_SECOND), now));
        match coalescer.aligned_delay(now - *since) {
            None => self.enqueue_as(name, Urgency::Report),
            Some(delay) => self.schedule(name, now + delay, Urgency::Report),
        }
    }

    /// Enqueues a Work later. Of two timers, the earlier time and the higher urgency count.
    pub(crate) fn schedule(&mut self, name: &str, due: Instant, urgency: Urgency) {
        let Some(entry) = self.entries.get_mut(name) else {
            return;
        };
        let (earlier, before) = entry.due.unwrap_or((due, urgency));
        self.timers.remove(&(earlier, name.to_owned()));
        entry.due = Some((earlier.min(due), before.min(urgency)));
        self.timers.insert((earlier.min(due), name.to_owned()));
    }

    /// Enqueues the Works whose timers have expired.
    pub(crate) fn enqueue_expired(&mut self, now: Instant) {
        while let Some((due, _)) = self.timers.first()
            && *due <= now
            && let Some((_, name)) = self.timers.pop_first()
        {
            if let Some((_, urgency)) = self.entries.get(&name).and_then(|entry| entry.due) {
                self.enqueue_as(&name, urgency);
            }
        }
    }

    /// Enqueues all Works that wait for a retry, after a change that may have unblocked them.
    pub(crate) fn retry_all(&mut self) {
        for name in self.failing(|_| true) {
            if let Some(entry) = self.entries.get_mut(&name) {
                entry.backoff.reset();
            }
            self.enqueue_as(&name, Urgency::Retry);
        }
    }

    /// Enqueues the Works that wait for a retry in the namespace of one that has recovered. Its pods may need their objects.
    pub(crate) fn retry_beside(&mut self, name: &str) {
        let namespace = self.entries.get(name).map(|entry| &entry.work.namespace);
        for name in self.failing(|entry| Some(&entry.work.namespace) == namespace) {
            self.enqueue_as(&name, Urgency::Retry);
        }
    }

    /// Returns the failing Works that are not queued. One that is running counts, because its request may hang for the cause that has ended.
    fn failing(&self, filter: impl Fn(&WorkEntry) -> bool) -> Vec<String> {
        let all = self.entries.iter();
        let mut names: Vec<_> = all
            .filter(|(_, entry)| {
                entry.is_failing && (entry.running || entry.due.is_some()) && filter(entry)
            })
            .map(|(name, _)| name.clone())
            .collect();
        names.sort_unstable();
        names
    }

    /// Returns the applied objects that match a filter, each with the name of its Work.
    pub(crate) fn applied_objects(
        &self,
        filter: impl Fn(&ObjectKey, &AppliedObject) -> bool,
    ) -> Vec<(String, ObjectKey)> {
        let mut found = Vec::new();
        for (name, entry) in &self.entries {
            let objects = entry.objects.iter();
            let matching = objects.filter(|(key, placed)| filter(key, placed));
            found.extend(matching.map(|(key, _)| (name.clone(), key.clone())));
        }
        found
    }

    /// Takes the objects that own claims, and enqueues the Works of the custom resources that have begun or ceased to.
    pub(crate) fn set_data_owners(&mut self, owners: DataOwners) {
        let changed = self.applied_objects(|_, placed| {
            placed.custom.as_ref().is_some_and(|custom| {
                let before = self
                    .data_owners
                    .as_ref()
                    .map(|known| known.contains(&custom.uid));
                before != Some(owners.contains(&custom.uid))
            })
        });
        self.data_owners = Some(owners);
        for name in BTreeSet::from_iter(changed.into_iter().map(|(name, _)| name)) {
            self.enqueue(&name);
        }
    }

    pub(crate) fn remember_deletion(&mut self, served: RestMapping, uid: String) {
        if self.deleted.len() == REMEMBERED_DELETIONS {
            self.deleted.pop_front();
        }
        self.deleted.push_back(uid);
        self.deleted_kinds.insert(served);
    }

    pub(crate) fn was_deleted(&self, uid: &str) -> bool {
        self.deleted.iter().any(|deleted| deleted == uid)
    }
}
