//! The Work controller: watches Works and their objects in the member, and schedules reconciles.
//!
//! One task owns all state, so no locks are needed. A Work has at most one reconcile in flight. Events for its objects that
//! arrive meanwhile are deferred until that reconcile ends.

use std::{collections::HashMap, sync::Arc};

use tokio::{
    sync::{Notify, mpsc, watch},
    task::JoinSet,
    time::Instant,
};

use super::{
    downloader::Downloader,
    entries::ControllerState,
    gate::Gate,
    progress::Progress,
    record_keeper::Keeper,
    scanner::Scanner,
    witness::Witness,
    work_watch::{WorkEvent, watch_works},
};
use crate::{
    client::ApiClient,
    deliver::store::WorkStore,
    metrics::Metrics,
    status::{pod_locations::PodLocationIndex, watchers},
    watcher::Event,
};

/// The events that may wait for the controller. Each can hold an object of more than a megabyte.
const CHANNEL_CAPACITY: usize = 4;

/// The controller that applies one cluster's Works to the member.
pub(crate) struct WorkController {
    pub cluster: String,
    pub control: ApiClient,
    pub member: ApiClient,
    pub store: WorkStore,
    pub served: watch::Receiver<watchers::DiscoveryState>,
    /// Triggers a refresh of API discovery.
    pub discover: Arc<Notify>,
    pub ready: watch::Receiver<bool>,
    /// The index of Works that request pod locations. It receives every Work.
    pub asked: Arc<PodLocationIndex>,
    pub metrics: Metrics,
    pub witness: Witness,
    pub progress: watch::Sender<Progress>,
}

impl WorkController {
    /// Runs the controller until its task is aborted. It obeys the pauses of its Cluster, and reports the member's holdings.
    pub(crate) async fn run(mut self, mut cluster: watch::Receiver<watchers::ClusterState>) {
        let mut watchers = JoinSet::new();
        let mut work_watch = JoinSet::new();
        let mut work_events = self.list_works_anew(&mut work_watch);
        let keeper = Keeper {
            control: self.control.clone(),
            member: self.member.clone(),
            served: self.served.clone(),
            cluster: cluster.clone(),
        };
        watchers.spawn(keeper.run(self.cluster.clone(), self.metrics.clone()));
        watchers.spawn(self.store.clone().keep_written());
        let (object_sender, mut object_events) = mpsc::channel(CHANNEL_CAPACITY);
        let (autoscaler_sender, mut autoscaler_changes) =
            mpsc::channel::<Option<String>>(CHANNEL_CAPACITY);
        let (owners_sender, mut data_owners) = mpsc::channel(1);
        let mut reconciles = JoinSet::new();
        let mut state = ControllerState::new(self.store.clone(), Arc::clone(&self.asked));
        let mut running = HashMap::new();
        let mut scanner = Scanner::new(
            self.member.clone(),
            self.served.clone(),
            self.witness.clone(),
        );
        let mut downloader = Downloader::new(self.control.clone(), &self.cluster);
        let mut watched = Gate::default();
        let mut testimonies = JoinSet::new();
        let mut second_deletions = JoinSet::new();
        // An agent without a memory and without stored Works has only the revisions on the member's objects, which its first scan reads.
        state.awaits_scan = self.witness.memory.borrow().works == 0 && !self.store.is_current();
        loop {
            let gate = Gate::of(&cluster.borrow_and_update().cluster);
            if !gate.is_same(&watched) {
                // The member is compared only with Works that were listed after the restore.
                if gate.restored.is_some()
                    && gate.restored != watched.restored
                    && gate.restored != state.listed_restore
                {
                    work_events = self.list_works_anew(&mut work_watch);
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
            if state.has_listed && state.entries.is_empty() && state.backlog.is_empty() {
                state.awaits_scan = false;
            }
            downloader.start(&mut state);
            scanner.start(&mut state);
            state.enqueue_expired(Instant::now());
            // A diagnosis that cannot start would be due again at once.
            let mut diagnosis = None;
            if testimonies.is_empty() && !state.awaits_scan {
                running.extend(self.start_reconciles(&mut state, &mut reconciles));
                diagnosis = state.queue.next_diagnosis();
            }
            self.progress.send_if_modified(|progress| {
                let next = progress.after(&state);
                std::mem::replace(progress, next) != next
            });
            let retry = state.timers.first().map(|(due, _)| *due);
            let timers = [retry, diagnosis, scanner.due, downloader.retry_at];
            tokio::select! {
                Some(event) = work_events.recv() => self.handle_work_event(&mut state, event, &watched),
                Some(Ok(fetched)) = downloader.tasks.join_next() => downloader.finish(&mut state, fetched),
                () = self.store.lost() => {
                    state.store.put_cluster(&state.gate.cluster);
                    work_events = self.list_works_anew(&mut work_watch);
                }
                Some((served, event)) = object_events.recv() => {
                    let restored = self.handle_object_event(&mut state, &served, event);
                    if !state.gate.is_paused && let Some((key, uid)) = restored {
                        second_deletions.spawn(self.reconciler(&state).remove_restored(key, uid));
                    }
                }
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
                        self.sync_object_watches(&mut state, &mut watchers, &object_sender);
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
                () = sleep_until(timers.into_iter().flatten().min()) => {}
            }
        }
    }

    /// Replaces the watch of the Works with one that begins with a list, and returns its events.
    fn list_works_anew(&self, task: &mut JoinSet<()>) -> mpsc::Receiver<WorkEvent> {
        let (sender, events) = mpsc::channel(CHANNEL_CAPACITY);
        *task = JoinSet::new();
        task.spawn(watch_works(
            self.witness.clone(),
            self.store.clone(),
            self.metrics.clone(),
            sender,
        ));
        events
    }

    /// `watched` is the Cluster as its own watch last showed it.
    fn handle_work_event(&self, state: &mut ControllerState, event: WorkEvent, watched: &Gate) {
        match event {
            WorkEvent::Watched(event) => {
                let ends_list = matches!(*event, Event::Synced);
                state.handle_work_event(*event);
                if ends_list {
                    self.store.set_current(&self.witness.memory.borrow());
                }
            }
            WorkEvent::Cluster(gate) => {
                state.needs_scan |= gate.restored.is_some();
                state.listed_restore.clone_from(&gate.restored);
                if gate.follows(watched) {
                    state.set_gate(gate);
                }
            }
            WorkEvent::Unreachable => {
                if !state.has_listed && self.store.is_current() {
                    state.adopt_stored();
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
