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
    entries::{Meaning, Observation, State, meaning, work_version},
    manifest::ObjectKey,
    member::Served,
    reconcile::{Pass, Reconciler},
};
use crate::{
    client::{Caller, Failure},
    metrics,
    metrics::Metrics,
    status::{apis::Catalogue, pod_locations::Asked, watchers},
    watcher::{Event, Sink, Target, follow},
};

/// The maximum number of Works that are reconciled concurrently.
const AT_ONCE: usize = 8;
const QUEUE: usize = 256;
/// Drift that recurs within this time indicates a competing controller, so further corrections back off.
const FIGHT: Duration = Duration::from_secs(10);

/// The controller that applies one cluster's Works to the member.
pub struct Engine {
    pub cluster: String,
    pub control: Caller,
    pub member: Caller,
    pub served: watch::Receiver<watchers::Served>,
    /// Triggers a refresh of API discovery.
    pub discover: Arc<Notify>,
    pub ready: watch::Receiver<bool>,
    /// The index of Works that request pod locations. It receives every Work event.
    pub asked: Arc<Asked>,
    pub metrics: Metrics,
}

/// Returns the API path of a cluster's Works.
pub fn works_of(cluster: &str) -> String {
    let namespace = execution_namespace(cluster);
    format!("/apis/work.karmada.io/v1alpha1/namespaces/{namespace}/works")
}

/// A watch event for a Work or for an object in the member.
enum News {
    Work(Event<Box<Work>>),
    Object(Served, Event<Value>),
}

struct WorkSink(mpsc::Sender<News>, Arc<Asked>);

impl Sink<Work> for WorkSink {
    async fn take(&mut self, event: Event<Work>) {
        self.1.see(&event);
        let event = match event {
            Event::Restart => Event::Restart,
            Event::Listed(work) => Event::Listed(Box::new(work)),
            Event::Synced => Event::Synced,
            Event::Changed(work) => Event::Changed(Box::new(work)),
            Event::Deleted(work) => Event::Deleted(Box::new(work)),
        };
        // The receiver is dropped only at shutdown.
        let _ = self.0.send(News::Work(event)).await;
    }

    fn trouble(&mut self, failure: &Failure) {
        tracing::debug!(error = %failure, "failed to watch Works, using the cached ones");
    }
}

struct ObjectSink(Served, mpsc::Sender<News>);

impl Sink<Value> for ObjectSink {
    const RELISTS_AFTER_INTERRUPTION: bool = true;

    async fn take(&mut self, event: Event<Value>) {
        let _ = self.1.send(News::Object(self.0.clone(), event)).await;
    }

    fn trouble(&mut self, failure: &Failure) {
        tracing::debug!(kind = self.0.kind, error = %failure, "failed to watch managed objects");
    }
}

impl Engine {
    /// Runs the controller until its task is aborted.
    pub async fn run(mut self) {
        let (sender, mut news) = mpsc::channel(QUEUE);
        let mut followers = JoinSet::new();
        followers.spawn(follow(
            self.control.client().clone(),
            Target {
                path: works_of(&self.cluster),
                selector: String::new(),
            },
            self.metrics.clone(),
            WorkSink(sender.clone(), Arc::clone(&self.asked)),
        ));
        let (autoscaler_sender, mut autoscaler_changes) = mpsc::channel::<Option<String>>(QUEUE);
        let mut passes: JoinSet<(Arc<Work>, Pass)> = JoinSet::new();
        let mut state = State::default();
        loop {
            state.fire(Instant::now());
            self.start(&mut state, &mut passes);
            let timer = state.timers.first().map(|(due, _)| *due);
            tokio::select! {
                news = news.recv() => match news {
                    Some(News::Work(event)) => state.work(event),
                    Some(News::Object(served, event)) => {
                        if let Some((key, uid)) = self.object(&mut state, &served, event) {
                            followers.spawn(self.reconciler(&state, false).remove_restored(key, uid));
                        }
                    }
                    None => return,
                },
                Some(namespace) = autoscaler_changes.recv() => self.autoscalers_changed(&mut state, namespace.as_ref()),
                Some(done) = passes.join_next() => match done {
                    Ok((work, pass)) => {
                        self.finished(&mut state, &work, pass);
                        self.watch_placed(&mut state, &mut followers, &sender);
                        self.watch_autoscalers(&mut state, &mut followers, &autoscaler_sender);
                    }
                    Err(error) => tracing::error!(%error, "Work reconcile task failed"),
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

    fn reconciler(&self, state: &State, diagnose: bool) -> Reconciler {
        Reconciler {
            control: self.control.clone(),
            member: self.member.clone(),
            catalogue: Arc::<Catalogue>::clone(&self.served.borrow().catalogue),
            may_remove: state.is_synced(),
            diagnose,
        }
    }

    fn start(&self, state: &mut State, passes: &mut JoinSet<(Arc<Work>, Pass)>) {
        // Request paths are unknown until the first API discovery has succeeded.
        let is_discovered = self.served.borrow().known;
        while is_discovered && passes.len() < AT_ONCE {
            let Some((_, name)) = state.queue.pop_first() else {
                return;
            };
            let Some(entry) = state.entries.get_mut(&name) else {
                continue;
            };
            if entry.running {
                entry.again = true;
                continue;
            }
            entry.running = true;
            let diagnose = entry.diagnosis.take_if(|due| *due <= Instant::now());
            let (work, objects) = (Arc::clone(&entry.work), entry.objects.clone());
            let reconciler = self.reconciler(state, diagnose.is_some());
            passes.spawn(async move { (Arc::clone(&work), reconciler.run(work, objects).await) });
        }
    }

    fn finished(&self, state: &mut State, work: &Work, pass: Pass) {
        let name = work.name();
        let works = &self.metrics.works;
        let outcome = match &pass.unfinished {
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
        if pass.catalogue_missed {
            self.discover.notify_one();
        }
        for (served, uid) in pass.deleted {
            state.remember_deletion(served, uid);
        }
        let entry = state.entries.get(name);
        if entry.is_some_and(|entry| entry.work.metadata.uid != work.metadata.uid) {
            // The Work was deleted and recreated under the same name during the reconcile.
            return;
        }
        if pass.retired {
            state.forget(name);
        } else if let Some(entry) = state.entries.get_mut(name) {
            entry.running = false;
            let added = pass
                .objects
                .keys()
                .filter(|key| !entry.objects.contains_key(key));
            let added: Vec<ObjectKey> = added.cloned().collect();
            entry.objects = pass.objects;
            if let Some(newer) = pass.work
                && work_version(&newer) >= work_version(&entry.work)
            {
                entry.work = Arc::new(newer);
            }
            let again = std::mem::take(&mut entry.again);
            let retry = pass.unfinished.is_some().then(|| entry.backoff.wait());
            if retry.is_none() {
                entry.backoff.reset();
            }
            let now = Instant::now();
            if !pass.suspect {
                entry.diagnosis = None;
                entry.diagnoses.reset();
            } else if entry.diagnosis.is_none() {
                entry.diagnosis = Some(now + entry.diagnoses.wait());
            }
            let due = retry.map(|wait| now + wait).into_iter();
            let due = due.chain(entry.diagnosis).min();
            for (key, observation) in std::mem::take(&mut entry.waiting) {
                self.note(state, name, &key, observation);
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
        if pass.held {
            state.hold(name);
        }
        if pass.opened {
            state.retry_all();
        }
        let placed: usize = state
            .entries
            .values()
            .map(|entry| entry.objects.len())
            .sum();
        let placed = i64::try_from(placed).unwrap_or(i64::MAX);
        self.metrics.placed_objects.set(placed);
    }

    /// Re-reads an object that several Works created concurrently. All Works but its owner then fail.
    fn settle_ownership(&self, state: &mut State, key: &ObjectKey) {
        let holders = state.placed(|other, _| other == key);
        if holders.len() > 1 {
            for (name, key) in holders {
                self.note(state, &name, &key, Observation::Doubted);
            }
        }
    }

    /// Watches the member's autoscalers while one of them controls the replicas of an applied workload.
    fn watch_autoscalers(
        &self,
        state: &mut State,
        followers: &mut JoinSet<()>,
        changes: &mpsc::Sender<Option<String>>,
    ) {
        let mut placed = state.entries.values().flat_map(|one| one.objects.values());
        if placed.any(|placed| placed.autoscaled) {
            state.autoscaler_watch.get_or_insert_with(|| {
                followers.spawn(follow(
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
    fn autoscalers_changed(&self, state: &mut State, namespace: Option<&String>) {
        let affected = state.placed(|key, placed| {
            placed.autoscaled && namespace.is_none_or(|namespace| key.namespace == *namespace)
        });
        for (name, key) in affected {
            self.note(state, &name, &key, Observation::Doubted);
        }
    }

    /// Watches exactly the kinds of which the agent has applied or deleted an object.
    fn watch_placed(
        &self,
        state: &mut State,
        followers: &mut JoinSet<()>,
        sender: &mpsc::Sender<News>,
    ) {
        while followers.try_join_next().is_some() {}
        let catalogue = Arc::clone(&self.served.borrow().catalogue);
        let kinds = &mut state.deleted_kinds;
        kinds.retain(|served| catalogue.find(&served.api_version, &served.kind).is_some());
        let placed: HashSet<&Served> = state
            .entries
            .values()
            .flat_map(|entry| entry.objects.values())
            .map(|placed| &placed.served)
            .chain(&state.deleted_kinds)
            .collect();
        state.watches.retain(|served, watch| {
            let wanted = placed.contains(served);
            if !wanted {
                watch.abort();
                state.seen.remove(served);
            }
            wanted
        });
        for served in placed {
            if !state.watches.contains_key(served) {
                let watch = followers.spawn(follow(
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
    fn object(
        &self,
        state: &mut State,
        served: &Served,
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
                    [(false, Observation::Missing), (true, Observation::Doubted)]
                {
                    let unlisted = state.placed(|key, placed| {
                        placed.served == *served && placed.shared == shared && !seen.contains(key)
                    });
                    for (name, key) in unlisted {
                        self.note(state, &name, &key, observation.clone());
                    }
                }
            }
            Event::Listed(mut object) => {
                let (name, key) = self.identify(served, &mut object)?;
                let uid = object["metadata"]["uid"].as_str().unwrap_or_default();
                if !state.entries.contains_key(&name) && state.was_deleted(uid) {
                    return Some((key, uid.to_owned()));
                }
                self.note(state, &name, &key, Observation::Listed(object));
                state.seen.get_mut(served)?.insert(key);
            }
            Event::Changed(mut object) => {
                let (name, key) = self.identify(served, &mut object)?;
                self.note(state, &name, &key, Observation::Changed(object));
            }
            Event::Deleted(mut object) => {
                let (name, key) = self.identify(served, &mut object)?;
                self.note(state, &name, &key, Observation::Deleted(object));
            }
        }
        None
    }

    /// Returns the name of this cluster's Work that owns an object, and the object's key.
    fn identify(&self, served: &Served, object: &mut Value) -> Option<(String, ObjectKey)> {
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
    fn note(&self, state: &mut State, name: &str, key: &ObjectKey, observation: Observation) {
        let Some(entry) = state.entries.get_mut(name) else {
            return;
        };
        if entry.running {
            entry.postpone(key, observation);
            return;
        }
        match meaning(entry, key, &observation) {
            Meaning::Stale => state.enqueue(name),
            Meaning::Nothing => {}
            Meaning::Report => {
                if key.rank() == 1 {
                    // A CRD may have become Established, which makes its kind available for scheduling.
                    self.discover.notify_one();
                }
                state.enqueue(name);
            }
            Meaning::Drift => {
                self.metrics.drift_corrections.inc();
                let gone = matches!(observation, Observation::Deleted(_) | Observation::Missing);
                tracing::info!(work = name, object = %key, gone, "drift detected in the member cluster, reapplying object");
                let now = Instant::now();
                let fight = entry
                    .corrected
                    .replace(now)
                    .is_some_and(|last| now - last < FIGHT);
                if fight {
                    let due = now + entry.fights.wait();
                    state.schedule(name, due);
                } else {
                    entry.fights.reset();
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
