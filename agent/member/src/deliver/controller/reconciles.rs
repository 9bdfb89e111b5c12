//! Starts the reconciles of Works, and takes their outcomes into the controller's state.

use std::sync::Arc;

use evenkeel_shared::work::Work;
use tokio::{
    task::{self, JoinSet},
    time::Instant,
};

use super::{
    engine::WorkController,
    entries::{ControllerState, Observation, Proof},
    order,
    queue::Urgency,
};
use crate::{
    deliver::{
        object::manifest::ObjectKey,
        reconcile::reconciler::{ReconcileOutcome, Reconciler},
    },
    metrics,
    status::apis::DiscoveredApis,
};

/// Returns whether the status of a Work is about its present generation.
fn is_observed(work: &Work) -> bool {
    let applied = work.current_condition(evenkeel_shared::well_known::APPLIED);
    work.metadata.deletion_timestamp.is_none()
        && applied.is_some_and(|applied| applied.observed_generation == work.metadata.generation)
}

impl ControllerState {
    /// Reads a Work that may be reconciled now. Any other is enqueued again by the arrival that it waits for.
    fn startable_work(&mut self, name: &str) -> Option<Work> {
        if self.backlog.contains(name) && self.store.head(name)?.is_outdated {
            return None;
        }
        let work = self.store.work(name)?;
        if let Some(awaited) = self.awaited_by(&work, is_observed(&work)) {
            self.backlog.add_waiter(awaited, name.to_owned());
            return None;
        }
        Some(work)
    }
}

impl WorkController {
    pub(super) fn reconciler(&self, state: &ControllerState) -> Reconciler {
        Reconciler {
            control: self.control.clone(),
            member: self.member.clone(),
            catalogue: Arc::<DiscoveredApis>::clone(&self.served.borrow().catalogue),
            may_remove: state.knows_all_deletions(),
            may_prune: state.knows_all_works(),
            diagnose: false,
            cluster_uid: state.gate.uid.clone(),
            is_paused: state.gate.is_paused,
            namespace: None,
            fight: None,
            awaited_workload: None,
            data_owners: state.data_owners.clone(),
            unreported: Vec::new(),
        }
    }

    /// Starts the reconciles that the queue admits, and returns their tasks with the names of their Works.
    pub(super) fn start_reconciles(
        &self,
        state: &mut ControllerState,
        reconciles: &mut JoinSet<(Arc<Work>, ReconcileOutcome)>,
    ) -> Vec<(task::Id, String)> {
        // Request paths are unknown until the first API discovery has succeeded.
        let may_start = self.served.borrow().known && state.has_listed;
        let now = Instant::now();
        let mut started = Vec::new();
        while may_start && let Some(item) = state.queue.start(now) {
            let Some(work) = state.startable_work(&item.name) else {
                state.queue.finish(&item.name);
                continue;
            };
            let mut reconciler = self.reconciler(state);
            reconciler.namespace = state
                .namespace_work(&item.name)
                .and_then(|work| state.namespaces.get(&work).cloned());
            let Some(entry) = state.entries.get_mut(&item.name) else {
                state.queue.finish(&item.name);
                continue;
            };
            entry.running = true;
            let diagnosis = entry.next_diagnosis.take_if(|due| {
                item.urgency > Urgency::Report && *due <= now && state.queue.admit_diagnosis(now)
            });
            reconciler.diagnose = diagnosis.is_some();
            entry
                .fight
                .take_if(|fight| fight.report().is_some_and(|(_, end)| end <= now));
            reconciler.fight = entry
                .fight
                .as_ref()
                .and_then(|fight| Some(fight.report()?.0.to_owned()));
            let work = Arc::new(work);
            let objects = entry.objects();
            if !is_observed(&work) || self.witness.memory.borrow().works == 0 {
                self.witness.see_work(entry.work.version);
            }
            reconciler.awaited_workload = order::awaited_workload(state, &work);
            reconciler.unreported = state.store.unreported(&work);
            let store = state.store.clone();
            let task = reconciles.spawn(async move {
                store.flush_work(work.name()).await;
                let outcome = reconciler.run(Arc::clone(&work), objects).await;
                (work, outcome)
            });
            started.push((task.id(), item.name));
        }
        started
    }

    /// Retries the failed Works, and reconciles those whose version the member has stopped serving.
    pub(super) fn apis_changed(&self, state: &mut ControllerState) {
        state.retry_all();
        let catalogue = Arc::clone(&self.served.borrow().catalogue);
        for (name, _) in state.applied_objects(|key, _| {
            catalogue.find(&key.api_version, &key.kind).is_none()
                && catalogue.is_read(key.group_version().0)
        }) {
            state.enqueue(&name);
        }
    }

    pub(super) fn finish_reconcile(
        &self,
        state: &mut ControllerState,
        work: &Work,
        reconciled: ReconcileOutcome,
    ) {
        let name = work.name();
        let works = &self.metrics.works;
        let outcome = match &reconciled.error {
            None => metrics::OK,
            Some(why) => {
                tracing::info!(
                    work = name,
                    error = why,
                    "failed to reconcile Work, requeueing"
                );
                metrics::FAILED
            }
        };
        works.get_or_create(&outcome).inc();
        if reconciled.needs_discovery {
            self.discover.notify_one();
        }
        for (served, uid) in reconciled.deleted {
            state.remember_deletion(served, uid);
        }
        let entry = state.entries.get(name);
        if entry.is_some_and(|entry| !entry.work.is_of(work)) {
            // The Work was deleted and recreated under the same name during the reconcile.
            return;
        }
        // A reconcile that has failed before its report says nothing new.
        if entry.is_some() && (reconciled.error.is_none() || !reconciled.unreported.is_empty()) {
            let uid = work.metadata.uid.as_deref().unwrap_or_default();
            state.store.put_unreported(name, uid, reconciled.unreported);
        }
        if let Some(written) = reconciled.work {
            state.record_write(written);
        }
        if reconciled.finalized {
            state.forget(name);
        } else if let Some(entry) = state.entries.get_mut(name) {
            entry.running = false;
            let added = entry.set_objects(reconciled.objects, &mut state.census);
            // A failed report says nothing against the delivery, and a thin link loses many.
            let is_success = reconciled.error.is_none() || reconciled.has_only_failed_report;
            if entry
                .owed
                .take_if(|proof| is_success || *proof == Proof::Attempt)
                .is_some()
            {
                state.unproven -= 1;
            }
            let again = std::mem::take(&mut entry.requeue);
            let retry = reconciled.error.is_some().then(|| entry.backoff.wait());
            let has_recovered =
                std::mem::replace(&mut entry.is_failing, retry.is_some()) && retry.is_none();
            if retry.is_none() {
                entry.backoff.reset();
            }
            let now = Instant::now();
            if !reconciled.needs_diagnosis {
                entry.next_diagnosis = None;
                entry.diagnosis_backoff.reset();
            } else if entry.next_diagnosis.is_none() {
                entry.next_diagnosis = Some(now + entry.diagnosis_backoff.wait());
            }
            let urgency = if reconciled.has_only_failed_report {
                Urgency::Report
            } else {
                Urgency::Retry
            };
            // A retry makes an overdue diagnosis too, and ends a fight that is over.
            let due = retry
                .map(|wait| (now + wait, urgency))
                .or(entry.next_diagnosis.map(|due| (due, Urgency::Diagnosis)))
                .or_else(|| Some((entry.fight.as_ref()?.report()?.1, Urgency::Retry)));
            for (key, observation) in std::mem::take(&mut entry.deferred) {
                self.handle_observation(state, name, &key, observation);
            }
            match due {
                _ if again => state.enqueue(name),
                Some((due, urgency)) => state.schedule(name, due, urgency),
                None => {}
            }
            if has_recovered {
                state.retry_beside(name);
            }
            if reconciled.namespace.is_some() {
                state.set_namespace(name, reconciled.namespace);
            }
            for key in &added {
                self.settle_ownership(state, key);
            }
        }
        // A namespace that the member already had is not watched.
        if reconciled.lacks_namespace
            && let Some(other) = state.namespace_work(name)
        {
            for key in state
                .entries
                .get(&other)
                .map_or_default(|entry| entry.objects())
                .keys()
            {
                self.handle_observation(state, &other, key, Observation::Recheck);
            }
        }
        if reconciled.removal_deferred {
            state.defer_removal(name);
        }
        if reconciled.unblocks_others {
            state.retry_all();
        }
        let placed = i64::try_from(state.census.total).unwrap_or(i64::MAX);
        self.metrics.placed_objects.set(placed);
    }

    /// Re-reads an object that several Works created concurrently. All Works but its owner then fail.
    fn settle_ownership(&self, state: &mut ControllerState, key: &ObjectKey) {
        if !state.census.may_be_contested(key) {
            return;
        }
        let owners = state.applied_objects(|other, _| other == key);
        if owners.len() > 1 {
            for (name, key) in owners {
                self.handle_observation(state, &name, &key, Observation::Recheck);
            }
        }
    }
}
