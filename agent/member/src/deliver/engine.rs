//! The Work controller: watches Works and their objects in the member, and schedules reconciles.
//!
//! One task owns all state, so no locks are needed. A Work has at most one reconcile in flight. Events for its objects that
//! arrive meanwhile are deferred until that reconcile ends.

use std::{collections::HashSet, sync::Arc, time::Duration};

use evenkeel_shared::{
    names::execution_namespace,
    well_known::{WORK_NAME_ANNOTATION, WORK_NAMESPACE_ANNOTATION},
    work::Work,
};
use serde_json::{Value, json};
use tokio::{
    sync::{Notify, mpsc, watch},
    task::JoinSet,
    time::Instant,
};

use super::{
    autoscaler::{self, AutoscalerSink},
    cached_work::{CachedWork, trim, work_version},
    entries::{ControllerState, Effect, Observation, observation_effect},
    manifest::ObjectKey,
    member::RestMapping,
    reconcile::{ReconcileOutcome, Reconciler},
};
use crate::{
    client::{ApiClient, RequestError},
    metrics,
    metrics::Metrics,
    status::{apis::DiscoveredApis, pod_locations::PodLocationIndex, watchers},
    watcher::{Event, Sink, WatchTarget, list_and_watch},
};

/// The maximum number of Works that are reconciled concurrently.
const MAX_CONCURRENT_RECONCILES: usize = 8;
/// The events that may wait for the controller. Each can hold an object of more than a megabyte.
const CHANNEL_CAPACITY: usize = 4;
/// Drift that recurs within this time indicates a competing controller, so further corrections back off.
const DRIFT_LOOP_WINDOW: Duration = Duration::from_secs(10);

/// The controller that applies one cluster's Works to the member.
pub struct WorkController {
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
}

struct WorkSink(mpsc::Sender<ControllerEvent>, Arc<PodLocationIndex>);

impl Sink<Work> for WorkSink {
    async fn take(&mut self, event: Event<Work>) {
        self.1.see(&event);
        let event = match event {
            Event::Restart => Event::Restart,
            Event::Listed(work) => Event::Listed(Box::new(trim(work))),
            Event::Synced => Event::Synced,
            Event::Changed(work) => Event::Changed(Box::new(trim(work))),
            Event::Deleted(work) => Event::Deleted(Box::new(trim(work))),
        };
        // The receiver is dropped only at shutdown.
        let _ = self.0.send(ControllerEvent::Work(event)).await;
    }

    fn trouble(&mut self, failure: &RequestError) {
        tracing::debug!(error = %failure, "failed to watch Works, using the cached ones");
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
    /// Runs the controller until its task is aborted.
    pub async fn run(mut self) {
        let (sender, mut events) = mpsc::channel(CHANNEL_CAPACITY);
        let mut watchers = JoinSet::new();
        watchers.spawn(list_and_watch(
            self.control.client().clone(),
            WatchTarget {
                path: works_path(&self.cluster),
                selector: String::new(),
            },
            self.metrics.clone(),
            WorkSink(sender.clone(), Arc::clone(&self.asked)),
        ));
        let (autoscaler_sender, mut autoscaler_changes) =
            mpsc::channel::<Option<String>>(CHANNEL_CAPACITY);
        let mut reconciles: JoinSet<(Arc<Work>, ReconcileOutcome)> = JoinSet::new();
        let mut state = ControllerState::default();
        loop {
            state.enqueue_expired(Instant::now());
            self.start_reconciles(&mut state, &mut reconciles);
            let timer = state.timers.first().map(|(due, _)| *due);
            tokio::select! {
                event = events.recv() => match event {
                    Some(ControllerEvent::Work(event)) => state.handle_work_event(event),
                    Some(ControllerEvent::Object(served, event)) => {
                        if let Some((key, uid)) = self.handle_object_event(&mut state, &served, event) {
                            watchers.spawn(self.reconciler(&state, false).remove_restored(key, uid));
                        }
                    }
                    None => return,
                },
                Some(namespace) = autoscaler_changes.recv() => self.autoscalers_changed(&mut state, namespace.as_ref()),
                Some(done) = reconciles.join_next() => match done {
                    Ok((work, pass)) => {
                        self.finish_reconcile(&mut state, &work, pass);
                        self.sync_object_watches(&mut state, &mut watchers, &sender);
                        self.watch_autoscalers(&mut state, &mut watchers, &autoscaler_sender);
                    }
                    Err(error) => {
                        tracing::error!(%error, "Work reconcile task failed");
                        state.large_reconcile = None;
                    }
                },
                // Both senders live as long as the agent.
                Ok(()) = self.served.changed() => state.retry_all(),
                Ok(()) = self.ready.changed() => {
                    if *self.ready.borrow_and_update() {
                        state.retry_all();
                    }
                }
                () = sleep_until(timer) => {}
            }
        }
    }

    fn reconciler(&self, state: &ControllerState, diagnose: bool) -> Reconciler {
        Reconciler {
            control: self.control.clone(),
            member: self.member.clone(),
            catalogue: Arc::<DiscoveredApis>::clone(&self.served.borrow().catalogue),
            may_remove: state.is_synced(),
            diagnose,
        }
    }

    fn start_reconciles(
        &self,
        state: &mut ControllerState,
        reconciles: &mut JoinSet<(Arc<Work>, ReconcileOutcome)>,
    ) {
        // Request paths are unknown until the first API discovery has succeeded.
        let is_discovered = self.served.borrow().known;
        let mut postponed = Vec::new();
        while is_discovered && reconciles.len() < MAX_CONCURRENT_RECONCILES {
            let Some((rank, name)) = state.queue.pop_first() else {
                break;
            };
            let Some(entry) = state.entries.get_mut(&name) else {
                continue;
            };
            if entry.running {
                entry.requeue = true;
                continue;
            }
            // An apply holds several copies of its manifest, so large Works are applied one at a time.
            if entry.work.is_abridged {
                if state.large_reconcile.is_some() {
                    postponed.push((rank, name));
                    continue;
                }
                state.large_reconcile = Some(name.clone());
            }
            entry.running = true;
            let diagnose = entry.next_diagnosis.take_if(|due| *due <= Instant::now());
            let (work, objects) = (Arc::new(entry.work.decode()), entry.objects());
            let reconciler = self.reconciler(state, diagnose.is_some());
            reconciles.spawn(async move {
                (
                    Arc::clone(&work),
                    reconciler.run_cached(work, objects).await,
                )
            });
        }
        state.queue.extend(postponed);
    }

    fn finish_reconcile(
        &self,
        state: &mut ControllerState,
        work: &Work,
        reconciled: ReconcileOutcome,
    ) {
        let name = work.name();
        state.large_reconcile.take_if(|running| running == name);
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
            let due = retry.map(|wait| now + wait).into_iter();
            let due = due.chain(entry.next_diagnosis).min();
            for (key, observation) in std::mem::take(&mut entry.deferred) {
                self.handle_observation(state, name, &key, observation);
            }
            match due {
                _ if again => state.enqueue(name),
                Some(due) => state.schedule(name, due),
                None => {}
            }
            for key in &added {
                self.settle_ownership(state, key);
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

    /// Handles a watch event of the member. Returns the key and uid of an object that the agent deleted and that has reappeared.
    fn handle_object_event(
        &self,
        state: &mut ControllerState,
        served: &RestMapping,
        event: Event<Value>,
    ) -> Option<(ObjectKey, String)> {
        if !state.watches.contains_key(served) {
            return None;
        }
        if served.kind == "CustomResourceDefinition" {
            // Both applying and scheduling custom resources wait until discovery lists their kind.
            self.discover.notify_one();
        }
        match event {
            Event::Restart => {
                state.seen.insert(served.clone(), HashSet::new());
            }
            Event::Synced => {
                let seen = state.seen.remove(served)?;
                // A shared namespace lacks the managed label, so the list never includes it.
                for (shared, observation) in
                    [(false, Observation::Missing), (true, Observation::Recheck)]
                {
                    let unlisted = state.applied_objects(|key, placed| {
                        placed.mapping == *served && placed.shared == shared && !seen.contains(key)
                    });
                    for (name, key) in unlisted {
                        self.handle_observation(state, &name, &key, observation.clone());
                    }
                }
            }
            Event::Listed(mut object) => {
                let (name, key) = self.identify(served, &mut object)?;
                let uid = object["metadata"]["uid"].as_str().unwrap_or_default();
                if !state.entries.contains_key(&name) && state.was_deleted(uid) {
                    return Some((key, uid.to_owned()));
                }
                self.handle_observation(state, &name, &key, Observation::Listed(object));
                state.seen.get_mut(served)?.insert(key);
            }
            Event::Changed(mut object) => {
                let (name, key) = self.identify(served, &mut object)?;
                self.handle_observation(state, &name, &key, Observation::Changed(object));
            }
            Event::Deleted(mut object) => {
                let (name, key) = self.identify(served, &mut object)?;
                self.handle_observation(state, &name, &key, Observation::Deleted(object));
            }
        }
        None
    }

    /// Returns the name of this cluster's Work that owns an object, and the object's key.
    fn identify(&self, served: &RestMapping, object: &mut Value) -> Option<(String, ObjectKey)> {
        // List items have no apiVersion or kind.
        let fields = object.as_object_mut()?;
        fields.insert("apiVersion".to_owned(), json!(served.api_version));
        fields.insert("kind".to_owned(), json!(served.kind));
        let key = ObjectKey::of(object).ok()?;
        let annotations = &object["metadata"]["annotations"];
        if annotations[WORK_NAMESPACE_ANNOTATION] != execution_namespace(&self.cluster) {
            return None;
        }
        Some((annotations[WORK_NAME_ANNOTATION].as_str()?.to_owned(), key))
    }

    /// Acts on an observation of an object of the Work `name`.
    fn handle_observation(
        &self,
        state: &mut ControllerState,
        name: &str,
        key: &ObjectKey,
        observation: Observation,
    ) {
        let Some(entry) = state.entries.get_mut(name) else {
            return;
        };
        if entry.running {
            entry.defer_observation(key, observation);
            return;
        }
        match observation_effect(entry, key, &observation) {
            Effect::Stale => state.enqueue(name),
            Effect::Unchanged => {}
            Effect::StatusChanged => {
                if key.rank() == 1 {
                    // A CRD may have become Established, which makes its kind available for scheduling.
                    self.discover.notify_one();
                }
                state.enqueue_status(name, Instant::now());
            }
            Effect::Drift => {
                self.metrics.drift_corrections.inc();
                let gone = matches!(observation, Observation::Deleted(_) | Observation::Missing);
                tracing::info!(work = name, object = %key, gone, "drift detected in the member cluster, reapplying object");
                let now = Instant::now();
                let is_drift_loop = entry
                    .last_drift
                    .replace(now)
                    .is_some_and(|last| now - last < DRIFT_LOOP_WINDOW);
                if is_drift_loop {
                    let due = now + entry.drift_backoff.wait();
                    state.schedule(name, due);
                } else {
                    entry.drift_backoff.reset();
                    state.enqueue(name);
                }
            }
        }
    }
}

async fn sleep_until(due: Option<Instant>) {
    match due {
        Some(due) => tokio::time::sleep_until(due).await,
        None => std::future::pending().await,
    }
}
