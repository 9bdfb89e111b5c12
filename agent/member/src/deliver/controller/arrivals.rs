//! Takes what the control plane says about Works into the store, and enqueues those that have changed.

use std::collections::HashSet;

use evenkeel_interpreter::builtin::dependencies::dependencies;
use evenkeel_shared::{names, pause::Confirmation, work::Work};

use super::{
    backlog::Lack,
    entries::{ControllerState, WorkEntry},
    summary::WorkSummary,
    work_watch::{ReceivedWork, empty_workload},
};
use crate::{
    deliver::{
        object::{interpreter::Rules, versions::work_version},
        store::Head,
    },
    status::pod_locations::only_cells_changed,
    watcher::Event,
};

/// Returns whether a change of a Work asks for something else in the member.
fn is_new_order(before: &Head, after: &Head) -> bool {
    let old = &before.work.metadata;
    let new = &after.work.metadata;
    before.workload_digest != after.workload_digest
        || Rules::of(&before.work) != Rules::of(&after.work)
        || Confirmation::of(&before.work) != Confirmation::of(&after.work)
        || old.generation != new.generation
        || old.deletion_timestamp != new.deletion_timestamp
        || (new.deletion_timestamp.is_some() && old.annotations != new.annotations)
}

/// Returns whether the next version of a Work asks for other objects, and not that the agent leaves the present ones alone.
fn only_replaces_objects(stored: &Work, next: &Work) -> bool {
    stored.metadata.uid == next.metadata.uid
        && next.metadata.deletion_timestamp.is_none()
        && !next.spec.suspend_dispatching
        && Confirmation::of(next).is_none()
}

impl ControllerState {
    pub(crate) fn handle_work_event(&mut self, event: Event<ReceivedWork>) {
        match event {
            Event::Restart => self.listing = Some(HashSet::new()),
            // A list replaces even a newer Work, because the control plane may have been restored from a backup.
            Event::Listed(work) => {
                if let Some(listing) = &mut self.listing {
                    listing.insert(work.name().into());
                }
                self.receive(work);
            }
            Event::Synced => self.finish_list(),
            // A download, or the answer to a write, has overtaken the watch.
            Event::Changed(work) | Event::Deleted(work)
                if work.version() < self.latest_version(work.name()) => {}
            Event::Changed(work) => self.receive(work),
            Event::Deleted(work) => {
                // The agent had not finished with it, so a user has removed its finalizer.
                let entry = self.entries.get(work.name());
                self.needs_scan |= entry.is_some_and(|entry| !entry.running && entry.has_objects());
                self.remove_work(work.name());
            }
        }
    }

    fn latest_version(&self, name: &str) -> u64 {
        let stored = self.entries.get(name).map(|entry| entry.work.version);
        self.backlog.version(name).or(stored).unwrap_or(0)
    }

    fn finish_list(&mut self) {
        let Some(listing) = self.listing.take() else {
            return;
        };
        self.needs_scan |= !self.has_listed;
        self.has_listed = true;
        let mut known = self.store.names();
        known.retain(|name| !listing.contains(name.as_str()));
        let in_memory = self.entries.keys().chain(self.backlog.names());
        known.extend(
            in_memory
                .filter(|name| !listing.contains(name.as_str()))
                .cloned(),
        );
        for name in known {
            // A real deletion would have waited for the agent's finalizer, so the objects were never asked to be removed. A control
            // plane that lost its data must not empty the member.
            if self.entries.contains_key(&name) {
                tracing::warn!(
                    work = name,
                    "Work vanished from the control plane without a deletion; keeping its objects in the member cluster"
                );
                self.needs_scan = true;
            }
            self.remove_work(&name);
        }
        self.resume_removals();
    }

    /// Starts with the stored Works, like an agent that has been running while its link was down.
    pub(crate) fn adopt_stored(&mut self) {
        let names = self.store.names();
        tracing::info!(
            works = names.len(),
            "the control plane is unreachable, enforcing the stored Works"
        );
        for name in names {
            if self.entries.contains_key(&name) || self.backlog.contains(&name) {
                continue;
            }
            match self.store.head(&name) {
                // The version that has not arrived may be a hold, or a deletion.
                Some(head) if head.is_outdated => {
                    let next_version = work_version(&head.work) + 1;
                    self.backlog.insert(&name, next_version, 0, Lack::Outline);
                }
                Some(head) => self.admit(None, &head),
                None => {}
            }
        }
        self.has_listed = true;
        self.needs_scan = true;
    }

    /// Takes the latest version of a Work, in any form.
    pub(crate) fn receive(&mut self, work: ReceivedWork) {
        let stored = self.store.head(work.name());
        if work.is_version() {
            return self.receive_version(&work, stored);
        }
        let size = work.size;
        let (mut head, workload) = work.into_parts();
        let is_untouched = head.work.status.is_none()
            && stored
                .as_ref()
                .is_none_or(|stored| stored.workload_digest.is_empty());
        match (&stored, workload) {
            (Some(stored), _) if stored.workload_digest == head.workload_digest => {
                head.workload_bytes = stored.workload_bytes;
                self.store.put_head(&head);
            }
            (_, Some(workload)) => self.store.put(&head, workload.get()),
            // A Work that is deleted before it has arrived has nothing to remove.
            (_, None) if is_untouched && head.work.metadata.deletion_timestamp.is_some() => {
                head.workload_digest.clear();
                self.store.put(&head, empty_workload().get());
            }
            (_, None) => return self.await_workload(stored, &head.work, size),
        }
        self.admit(stored.as_ref(), &head);
    }

    /// Has a workload downloaded. That may take long, so the version that is in force stays so, as it would without the link.
    fn await_workload(&mut self, stored: Option<Head>, next: &Work, size: u64) {
        let name = next.name();
        self.backlog
            .insert(name, work_version(next), size, Lack::Workload);
        match stored {
            Some(mut head)
                if self.entries.contains_key(name) && only_replaces_objects(&head.work, next) =>
            {
                if std::mem::take(&mut head.is_outdated) {
                    self.store.put_head(&head);
                    self.enqueue(name);
                }
            }
            stored => self.mark_outdated(stored),
        }
        self.resume_removals();
    }

    fn receive_version(&mut self, listed: &ReceivedWork, stored: Option<Head>) {
        let name = listed.name();
        match stored {
            Some(mut head)
                if head.digest == listed.digest && work_version(&head.work) == listed.version() =>
            {
                if std::mem::take(&mut head.is_outdated) {
                    self.store.put_head(&head);
                } else if self.entries.contains_key(name) && !self.backlog.contains(name) {
                    return;
                }
                self.admit(None, &head);
            }
            stored => {
                // The version that was in force before a restart stays so, once the outline of the next allows that.
                if let Some(head) = &stored
                    && !head.is_outdated
                    && !self.has_listed
                    && self.store.is_current()
                {
                    self.admit(None, head);
                }
                self.mark_outdated(stored);
                self.backlog
                    .insert(name, listed.version(), listed.size, Lack::Outline);
            }
        }
    }

    /// Takes a download that a later version has overtaken. Otherwise a Work that changes faster than the link carries it would never advance.
    pub(crate) fn receive_superseded(&mut self, work: ReceivedWork) {
        let size = work.size;
        let (mut head, workload) = work.into_parts();
        let name = head.work.name().to_owned();
        if let Some(workload) = workload
            && let Some(version) = self.backlog.version(&name)
        {
            head.is_outdated = true;
            self.store.put(&head, workload.get());
            self.admit(None, &head);
            self.backlog.insert(&name, version, size, Lack::Outline);
        }
    }

    fn mark_outdated(&self, stored: Option<Head>) {
        if let Some(mut head) = stored
            && !head.is_outdated
        {
            head.is_outdated = true;
            self.store.put_head(&head);
        }
    }

    /// Takes the status and the resourceVersion that a reconcile has written.
    pub(crate) fn record_write(&mut self, written: Work) {
        let name = written.name().to_owned();
        let version = work_version(&written);
        if self.backlog.contains(&name) || version <= self.latest_version(&name) {
            return;
        }
        if let Some(entry) = self.entries.get_mut(&name)
            && let Some(mut head) = self.store.head(&name)
        {
            entry.work.version = version;
            head.work.metadata = written.metadata;
            head.work.status = written.status;
            head.digest.clear();
            self.store.put_head(&head);
        }
    }

    /// Indexes a Work that is stored whole, and enqueues it if needed. `before` is the head that it has replaced.
    fn admit(&mut self, before: Option<&Head>, head: &Head) {
        let name = head.work.name();
        let was_awaited = self.backlog.contains(name);
        let waiters = self.backlog.remove(name);
        if let Some(work) = self.store.work(name) {
            self.asked.see(&work);
            let summary = WorkSummary::new(&work, head.workload_bytes);
            let before = if was_awaited { None } else { before };
            if self.index(&work, summary, before.map(|before| (before, head))) {
                self.enqueue(name);
            }
        }
        for waiter in waiters {
            self.enqueue(&waiter);
        }
        self.resume_removals();
    }

    /// Updates the entry of a Work, and returns whether it needs a reconcile.
    fn index(&mut self, work: &Work, summary: WorkSummary, change: Option<(&Head, &Head)>) -> bool {
        let name = work.name();
        if self
            .entries
            .get(name)
            .is_some_and(|entry| !entry.work.is_of(work))
        {
            self.forget(name);
        }
        let Some(entry) = self.entries.get_mut(name) else {
            self.entries
                .insert(name.to_owned(), Box::new(WorkEntry::new(work, summary)));
            self.unproven += 1;
            return true;
        };
        entry.work = summary;
        match change {
            // Only the status or labels changed, usually by the running reconcile. A reconcile depends on neither, and a pending retry
            // keeps its schedule.
            Some((before, after)) if !is_new_order(before, after) => {
                !entry.is_scheduled()
                    && !entry.running
                    && !self.queue.contains(name)
                    && !only_cells_changed(&before.work, &after.work)
            }
            _ => {
                entry.backoff.reset();
                entry.diagnosis_backoff.reset();
                entry.next_diagnosis = None;
                true
            }
        }
    }

    /// Drops a Work that has ended.
    fn remove_work(&mut self, name: &str) {
        self.store.remove(name);
        self.asked.forget(name);
        self.forget(name);
        for waiter in self.backlog.remove(name) {
            self.enqueue(&waiter);
        }
        self.resume_removals();
    }

    /// Returns a Work that has to arrive before another is reconciled. A change may overtake a large Work, but its pods must not start
    /// without their Namespace's labels, or with the configuration of the version before.
    pub(crate) fn awaited_by(&self, work: &Work, is_observed: bool) -> Option<String> {
        if self.backlog.is_empty() {
            return None;
        }
        let mut needed = Vec::from_iter(self.namespace_work(work.name()));
        if !is_observed && work.metadata.deletion_timestamp.is_none() {
            let manifests = work.spec.workload.manifests.iter();
            let used = manifests.filter_map(dependencies).flatten();
            needed
                .extend(used.map(|used| names::work_name(&used.kind, &used.name, &used.namespace)));
        }
        needed.into_iter().find(|name| self.backlog.contains(name))
    }
}
