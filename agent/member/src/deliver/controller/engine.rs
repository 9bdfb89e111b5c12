//! The Work controller: watches Works and their objects in the member, and schedules reconciles.
//!
//! One task owns all state, so no locks are needed. A Work has at most one reconcile in flight. Events for its objects that
//! arrive meanwhile are deferred until that reconcile ends.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use evenkeel_shared::{names::execution_namespace, work::Work};
use serde_json::Value;
use tokio::{
    sync::{Notify, mpsc, watch},
    task::{self, JoinSet},
    time::Instant,
};

use super::{
    cached_work::{CachedWork, trim},
    entries::{ControllerState, Observation},
    gate::Gate,
    order,
    queue::Urgency,
    record_keeper::Keeper,
    scanner::Scanner,
    witness::Witness,
};
use crate::{
    client::{ApiClient, RequestError},
    deliver::{
        member::{
            autoscaler::{self, AutoscalerSink},
            data_owners::{self, DataOwners},
            rest::RestMapping,
        },
        object::{manifest::ObjectKey, versions::work_version},
        reconcile::reconciler::{ReconcileOutcome, Reconciler},
    },
    metrics::{self, Metrics},
    status::{apis::DiscoveredApis, pod_locations::PodLocationIndex, watchers},
    watcher::{Event, Sink, WatchTarget, list_and_watch},
};

/// The events that may wait for the controller. Each can hold an object of more than a megabyte.
const CHANNEL_CAPACITY: usize = 4;

/// The controller that applies one cluster's Works to the member.
pub(crate) struct WorkController {
    pub cluster: String,
    pub control: ApiClient,
    pub member: ApiClient,
    pub served: watch::Receiver<watchers::DiscoveryState>,
    /// Triggers a refresh of API discovery.
    pub discover: Arc<Notify>,
    pub ready: watch::Receiver<bool>,
    /// The index of Works that request pod locations. It receives every Work event.
    pub asked: Arc<PodLocationIndex>,
    pub metrics: Metrics,
    pub witness: Witness,
}

/// Returns the API path of a cluster's Works.
pub fn works_path(cluster: &str) -> String {
    let namespace = execution_namespace(cluster);
    format!("/apis/work.karmada.io/v1alpha1/namespaces/{namespace}/works")
}

/// A watch event for a Work or for an object in the member.
enum ControllerEvent {
    Work(Event<Box<Work>>),
    Object(RestMapping, Event<Value>),
    /// The Cluster, as it was after a list of Works had begun to arrive.
    Cluster(Gate),
}

struct WorkSink {
    events: mpsc::Sender<ControllerEvent>,
    asked: Arc<PodLocationIndex>,
    witness: Witness,
    /// The revision from which the last watch could not resume, or 0.
    expired: u64,
    /// Whether a list has been asked for, and nothing of it has arrived.
    is_listing: bool,
}

impl Sink<Work> for WorkSink {
    async fn take(&mut self, event: Event<Work>) {
        self.asked.see(&event);
        if std::mem::replace(&mut self.is_listing, matches!(event, Event::Restart))
            && !self.is_listing
            && let Some(gate) = self.witness.clone().testify(self.expired).await
        {
            let _ = self.events.send(ControllerEvent::Cluster(gate)).await;
        }
        if let Event::Deleted(work) = &event {
            self.witness.see_work(work_version(work));
        }
        let event = match event {
            Event::Restart => Event::Restart,
            Event::Listed(work) => Event::Listed(Box::new(trim(work))),
            Event::Synced => Event::Synced,
            Event::Changed(work) => Event::Changed(Box::new(trim(work))),
            Event::Deleted(work) => Event::Deleted(Box::new(trim(work))),
        };
        // The receiver is dropped only at shutdown.
        let _ = self.events.send(ControllerEvent::Work(event)).await;
    }

    fn trouble(&mut self, failure: &RequestError) {
        tracing::debug!(error = %failure, "failed to watch Works, using the cached ones");
    }

    fn expired(&mut self, version: &str) {
        self.expired = version.parse().unwrap_or(0);
    }
}

struct ObjectSink(RestMapping, mpsc::Sender<ControllerEvent>);

impl Sink<Value> for ObjectSink {
    const RELISTS_AFTER_INTERRUPTION: bool = true;

    async fn take(&mut self, event: Event<Value>) {
        let _ = self
            .1
            .send(ControllerEvent::Object(self.0.clone(), event))
            .await;
    }

    fn trouble(&mut self, failure: &RequestError) {
        tracing::debug!(kind = self.0.kind, error = %failure, "failed to watch managed objects");
    }
}

impl WorkController {
    /// Runs the controller until its task is aborted. It obeys the pauses of its Cluster, and reports the member's holdings.
    pub(crate) async fn run(mut self, mut cluster: watch::Receiver<watchers::ClusterState>) {
        let (sender, mut events) = mpsc::channel(CHANNEL_CAPACITY);
        let mut watchers = JoinSet::new();
        let mut works = watchers.spawn(self.watch_works(&sender));
        let keeper = Keeper {
            control: self.control.clone(),
            member: self.member.clone(),
            served: self.served.clone(),
            cluster: cluster.clone(),
        };
        watchers.spawn(keeper.run(self.cluster.clone(), self.metrics.clone()));
        let (autoscaler_sender, mut autoscaler_changes) =
            mpsc::channel::<Option<String>>(CHANNEL_CAPACITY);
        let (owners_sender, mut data_owners) = mpsc::channel(1);
        let mut reconciles: JoinSet<(Arc<Work>, ReconcileOutcome)> = JoinSet::new();
        let mut state = ControllerState::default();
        let mut running = HashMap::new();
        let mut scanner = Scanner::new(
            self.member.clone(),
            self.served.clone(),
            self.witness.clone(),
        );
        let mut watched = Gate::default();
        let mut testimonies = JoinSet::new();
        let mut second_deletions = JoinSet::new();
        // An agent without a memory has only the revisions on the member's objects, which its first scan reads.
        state.awaits_scan = self.witness.memory.borrow().works == 0;
        loop {
            let gate = Gate::of(&cluster.borrow_and_update().cluster);
            if gate != watched {
                // The member is compared only with Works that were listed after the restore.
                if gate.restored.is_some()
                    && gate.restored != watched.restored
                    && gate.restored != state.listed_restore
                {
                    works.abort();
                    works = watchers.spawn(self.watch_works(&sender));
                }
                if !watched.uid.is_empty() && gate.needs_testimony(&watched) {
                    testimonies.abort_all();
                    testimonies.spawn(self.witness.clone().testify(0));
                }
                watched = gate.clone();
                if gate.follows(&state.gate) {
                    state.set_gate(gate);
                }
            }
            // A deletion that the member refuses is tried for minutes, and would reach into an emergency stop.
            if state.gate.is_paused {
                second_deletions.abort_all();
            }
            state.awaits_scan &= !(state.has_listed && state.entries.is_empty());
            scanner.start(&mut state);
            state.enqueue_expired(Instant::now());
            if testimonies.is_empty() && !state.awaits_scan {
                running.extend(self.start_reconciles(&mut state, &mut reconciles));
            }
            let timer = state.timers.first().map(|(due, _)| *due);
            // A diagnosis that cannot start would be due again at once.
            let may_start = testimonies.is_empty() && !state.awaits_scan;
            let diagnosis = if may_start {
                state.queue.next_diagnosis()
            } else {
                None
            };
            let timer = [timer, diagnosis, scanner.due].into_iter().flatten().min();
            tokio::select! {
                           event = events.recv() => match event {
                               Some(ControllerEvent::Work(event)) => state.handle_work_event(event),
                               Some(ControllerEvent::Cluster(gate)) => {
                                   state.needs_scan |= gate.restored.is_some();
                                   state.listed_restore.clone_from(&gate.restored);
                                   if gate.follows(&watched) {
                                       state.set_gate(gate);
                                   }
                               }
                               Some(ControllerEvent::Object(served, event)) => {
                                   let restored = self.handle_object_event(&mut state, &served, event);
                                   if !state.gate.is_paused && let Some((key, uid)) = restored {
                                       second_deletions.spawn(self.reconciler(&state).remove_restored(key, uid));
                                   }
                               }
                               None => return,
                           },
                           Some(testified) = testimonies.join_next() => match testified {
                               Ok(Some(gate)) if gate.follows(&watched) => state.set_gate(gate),
                               Ok(_) => state.set_gate(watched.clone()),
                               Err(_) => {}
                           },
                           Some(namespace) = autoscaler_changes.recv() => self.autoscalers_changed(&mut state, namespace.as_ref()),
                           Some(owners) = data_owners.recv() => state.set_data_owners(owners),
                Some(done) = reconciles.join_next_with_id() => match done {
                               Ok((id, (work, outcome))) => {
                                   state.queue.finish(&running.remove(&id).unwrap_or_default());
                                   self.finish_reconcile(&mut state, &work, outcome);
                                   self.sync_object_watches(&mut state, &mut watchers, &sender);
                                   self.watch_autoscalers(&mut state, &mut watchers, &autoscaler_sender);
                        self.watch_data(&mut state, &mut watchers, &owners_sender);
                               }
                               Err(error) => {
                                   tracing::error!(%error, "Work reconcile task failed");
                                   state.queue.finish(&running.remove(&error.id()).unwrap_or_default());
                               }
                           },
                           Some(Ok(step)) = scanner.tasks.join_next() => scanner.finish(&mut state, step),
                           Some(_) = second_deletions.join_next() => {}
                           Ok(()) = cluster.changed() => {}
                           // Both senders live as long as the agent.
                           Ok(()) = self.served.changed() => self.apis_changed(&mut state),
                           Ok(()) = self.ready.changed() => {
                               if *self.ready.borrow_and_update() {
                                   state.retry_all();
            // It may come back from a backup, with objects whose Works have ended.
            state.needs_scan = true;
                               }
                           }
                           () = sleep_until(timer) => {}
                       }
        }
    }

    fn watch_works(
        &self,
        events: &mpsc::Sender<ControllerEvent>,
    ) -> impl Future<Output = ()> + use<> {
        list_and_watch(
            self.control.client().clone(),
            WatchTarget {
                path: works_path(&self.cluster),
                selector: String::new(),
            },
            self.metrics.clone(),
            WorkSink {
                events: events.clone(),
                asked: Arc::clone(&self.asked),
                witness: self.witness.clone(),
                expired: 0,
                is_listing: false,
            },
        )
    }

    fn reconciler(&self, state: &ControllerState) -> Reconciler {
        Reconciler {
            control: self.control.clone(),
            member: self.member.clone(),
            catalogue: Arc::<DiscoveredApis>::clone(&self.served.borrow().catalogue),
            may_remove: state.is_synced(),
            diagnose: false,
            cluster_uid: state.gate.uid.clone(),
            is_paused: state.gate.is_paused,
            namespace: None,
            fight: None,
            awaited_workload: None,
            data_owners: state.data_owners.clone(),
        }
    }

    /// Starts the reconciles that the queue admits, and returns their tasks with the names of their Works.
    fn start_reconciles(
        &self,
        state: &mut ControllerState,
        reconciles: &mut JoinSet<(Arc<Work>, ReconcileOutcome)>,
    ) -> Vec<(task::Id, String)> {
        // Request paths are unknown until the first API discovery has succeeded.
        let may_start = self.served.borrow().known && state.has_listed;
        let now = Instant::now();
        let mut started = Vec::new();
        while may_start && let Some(item) = state.queue.start(now) {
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
            let work = Arc::new(entry.work.decode());
            let objects = entry.objects();
            if !is_observed(&work) || self.witness.memory.borrow().works == 0 {
                self.witness.see_work(entry.work.version);
            }
            reconciler.awaited_workload = order::awaited_workload(state, &work);
            let task = reconciles.spawn(async move {
                (
                    Arc::clone(&work),
                    reconciler.run_cached(work, objects).await,
                )
            });
            started.push((task.id(), item.name));
        }
        started
    }

    /// Retries the failed Works, and reconciles those whose version the member has stopped serving.
    fn apis_changed(&self, state: &mut ControllerState) {
        state.retry_all();
        let catalogue = Arc::clone(&self.served.borrow().catalogue);
        for (name, _) in state.applied_objects(|key, _| {
            catalogue.find(&key.api_version, &key.kind).is_none()
                && catalogue.is_read(key.group_version().0)
        }) {
            state.enqueue(&name);
        }
    }

    fn finish_reconcile(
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
        if entry.is_some_and(|entry| entry.work.uid != work.metadata.uid) {
            // The Work was deleted and recreated under the same name during the reconcile.
            return;
        }
        if reconciled.finalized {
            state.forget(name);
        } else if let Some(entry) = state.entries.get_mut(name) {
            entry.running = false;
            let added = entry.set_objects(reconciled.objects, &mut state.census);
            if let Some(newer) = reconciled.work
                && work_version(&newer) >= entry.work.version
            {
                entry.work = CachedWork::new(&trim(newer));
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
            state.enqueue_after_sync(name);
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

    /// Watches the member's autoscalers while one of them controls the replicas of an applied workload.
    fn watch_autoscalers(
        &self,
        state: &mut ControllerState,
        watchers: &mut JoinSet<()>,
        changes: &mpsc::Sender<Option<String>>,
    ) {
        if state.census.autoscaled > 0 {
            state.autoscaler_watch.get_or_insert_with(|| {
                watchers.spawn(list_and_watch(
                    self.member.client().clone(),
                    autoscaler::target(),
                    self.metrics.clone(),
                    AutoscalerSink::new(changes.clone()),
                ))
            });
        } else if let Some(watch) = state.autoscaler_watch.take() {
            watch.abort();
        }
    }

    /// Watches the member's claims from the first custom resource on.
    fn watch_data(
        &self,
        state: &mut ControllerState,
        watchers: &mut JoinSet<()>,
        owners: &mpsc::Sender<DataOwners>,
    ) {
        if state.census.custom > 0 && state.data_watch.is_none() {
            let watch = data_owners::watch(
                self.member.clone(),
                self.served.clone(),
                self.metrics.clone(),
                owners.clone(),
            );
            state.data_watch = Some(watchers.spawn(watch));
        }
    }

    /// Reapplies the autoscaled workloads of a namespace, or of all namespaces, because their autoscaler may have been deleted.
    fn autoscalers_changed(&self, state: &mut ControllerState, namespace: Option<&String>) {
        let affected = state.applied_objects(|key, placed| {
            placed.autoscaled && namespace.is_none_or(|namespace| key.namespace == *namespace)
        });
        for (name, key) in affected {
            self.handle_observation(state, &name, &key, Observation::Recheck);
        }
    }

    /// Watches exactly the kinds of which the agent has applied or deleted an object.
    fn sync_object_watches(
        &self,
        state: &mut ControllerState,
        watchers: &mut JoinSet<()>,
        sender: &mpsc::Sender<ControllerEvent>,
    ) {
        while watchers.try_join_next().is_some() {}
        let catalogue = Arc::clone(&self.served.borrow().catalogue);
        let kinds = &mut state.deleted_kinds;
        kinds.retain(|served| catalogue.find(&served.api_version, &served.kind).is_some());
        let placed: HashSet<&RestMapping> =
            state.census.kinds().chain(&state.deleted_kinds).collect();
        state.watches.retain(|served, watch| {
            let needed = placed.contains(served);
            if !needed {
                watch.abort();
                state.seen.remove(served);
                state.listed_kinds.remove(served);
            }
            needed
        });
        for served in placed {
            if !state.watches.contains_key(served) {
                let watch = watchers.spawn(list_and_watch(
                    self.member.client().clone(),
                    served.target(),
                    self.metrics.clone(),
                    ObjectSink(served.clone(), sender.clone()),
                ));
                state.watches.insert(served.clone(), watch);
            }
        }
    }
}

/// Returns whether the status of a Work is about its present generation.
fn is_observed(work: &Work) -> bool {
    let applied = work.current_condition(evenkeel_shared::well_known::APPLIED);
    work.metadata.deletion_timestamp.is_none()
        && applied.is_some_and(|applied| applied.observed_generation == work.metadata.generation)
}

async fn sleep_until(due: Option<Instant>) {
    match due {
        Some(due) => tokio::time::sleep_until(due).await,
        None => std::future::pending().await,
    }
}
