//! Keeps the status of each GlobalEndpoint, and orders the records of that status once it is stored.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use evenkeel_api::{kind::Kind, loopback::Client, status::StatusError};
use evenkeel_control_plane_common::{
    cache::fleet, clock, event::EventRecord, status_update::is_status_update,
};
use evenkeel_planner::relations::index::edges::Edges;
use evenkeel_runtime::{ReconcileResult, Runtime, WorkQueue};
use evenkeel_shared::{
    condition,
    pause::Pause,
    traffic::{GlobalEndpoint, PUBLISHED},
};
use evenkeel_store::{Event, EventKind, Key, ListQuery, Scope, Store};
use evenkeel_traffic::{
    input::Inputs,
    plan::{Plan, plan},
    zone::Refusal,
};
use parking_lot::RwLock;
use serde_json::json;

use super::{
    MANAGER,
    names::{Names, Zones},
    orders::Orders,
    read,
    reports::{self, Reports},
    set_finalizer,
    sites::{self, Observed},
    store_id,
};
use crate::propagation::Scheduler;

/// The time after which a reconcile is tried again that has met a write conflict, or caches that are not synced.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// The seconds after which a GlobalEndpoint looks whether the Lease of its name has gone, or a Work in its reports has come.
const POLL_SECONDS: i64 = 5;

/// What each GlobalEndpoint has read.
#[derive(Default)]
pub(super) struct Index {
    templates: Edges,
    /// The templates whose statuses matter too.
    followed: Edges,
    clusters: Edges,
}

pub(super) struct Controller {
    pub store: Store,
    pub client: Client,
    pub kind: Arc<Kind>,
    pub events: Arc<Kind>,
    pub scheduler: Arc<Scheduler>,
    pub orders: Arc<Orders>,
    pub reports: Reports,
    pub names: Names,
    pub index: Arc<Index>,
    pub zones: RwLock<Arc<Zones>>,
}

fn cluster_key(cluster: &str) -> Key {
    Key::new(fleet::resource(), None, cluster)
}

impl evenkeel_runtime::Controller for Controller {
    type Key = Key;
    const NAME: &'static str = "traffic";
    const CONCURRENCY: usize = 32;

    async fn start(self: &Arc<Self>, runtime: &Runtime) -> WorkQueue<Key> {
        let index = Arc::clone(&self.index);
        let queue = self.orders.endpoint_queue.clone();
        self.scheduler.observe(move |template, event| {
            if !is_status_update(event) {
                queue.add_all(index.templates.sources_of(template));
            } else if event.object.key.resource.plural() == "works" {
                queue.add_all(index.followed.sources_of(template));
            }
        });
        let this = Arc::clone(self);
        runtime
            .watch(reports::resource(), move |event| {
                this.orders.endpoint_queue.add_all(this.reports.see(event));
            })
            .await;
        let this = Arc::clone(self);
        runtime
            .watch(super::zones(), move |event| this.zone_changed(event))
            .await;
        let this = Arc::clone(self);
        runtime
            .watch(super::endpoints(), move |event| {
                this.endpoint_changed(event);
            })
            .await;
        runtime.spawn_task(Arc::clone(self).watch_fleet());
        let this = Arc::clone(self);
        runtime.spawn_task(async move { this.names.sweep().await });
        self.orders.endpoint_queue.clone()
    }

    async fn reconcile(&self, key: Key) -> ReconcileResult {
        if !self.scheduler.is_synced() {
            return ReconcileResult::RequeueAfter(RETRY_DELAY);
        }
        let result = match read(&self.store, &key) {
            Some(endpoint) => Box::pin(self.sync(&key, endpoint)).await,
            None => Box::pin(self.forget(&key)).await.map(|()| None),
        };
        match result {
            Ok(after) => after.map_or(ReconcileResult::Done, ReconcileResult::RequeueAfter),
            Err(failure) if matches!(failure.reason, "Conflict" | "NotFound") => {
                ReconcileResult::RequeueAfter(RETRY_DELAY)
            }
            Err(failure) => {
                tracing::warn!(error = %failure.message, "failed to update a GlobalEndpoint");
                ReconcileResult::Failed
            }
        }
    }
}

impl Controller {
    fn enqueue_all(&self) {
        let all = self.store.list(
            &Scope::all(super::endpoints()),
            &ListQuery::default(),
            &|_| true,
        );
        let keys = all
            .iter()
            .flat_map(|all| &all.objects)
            .map(|endpoint| endpoint.key.clone());
        self.orders.endpoint_queue.add_all(keys);
    }

    fn zone_changed(&self, event: &Event) {
        if is_status_update(event) {
            return;
        }
        let name = event.object.key.name();
        let mut zones = self.zones.write();
        match serde_json::from_slice(&event.object.json) {
            Ok(zone) if event.kind != EventKind::Deleted => {
                Arc::make_mut(&mut zones).insert(name.to_owned(), zone)
            }
            _ => Arc::make_mut(&mut zones).remove(name),
        };
        drop(zones);
        self.enqueue_all();
    }

    fn endpoint_changed(&self, event: &Event) {
        let key = &event.object.key;
        let mut endpoint: Option<GlobalEndpoint> = None;
        if event.kind != EventKind::Deleted {
            endpoint = serde_json::from_slice(&event.object.json).ok();
        }
        let statuses = endpoint.iter().flat_map(|endpoint| &endpoint.status);
        let targets = statuses.flat_map(|status| &status.targets);
        self.index.clusters.set(
            key,
            &targets.map(|target| cluster_key(&target.cluster)).collect(),
        );
        let queue = &self.orders.endpoint_queue;
        queue.add_all(self.names.see(key, endpoint.as_ref()));
        queue.add(key.clone());
    }

    /// Enqueues the GlobalEndpoints of a cluster whose health or pause changes, and all when that decides whether the control plane is cut off.
    async fn watch_fleet(self: Arc<Self>) {
        let fleet = self.scheduler.fleet();
        let mut known = BTreeMap::new();
        let mut was_cut_off = false;
        let changed = fleet.subscribe();
        loop {
            changed.wait().await;
            for name in changed.take() {
                let key = cluster_key(&name);
                let is_news = match fleet
                    .get(&name)
                    .map(|cluster| (cluster.readiness(), cluster.terminating, cluster.pause()))
                {
                    Some(state) => known.insert(name, state.clone()) != Some(state),
                    None => known.remove(&name).is_some(),
                };
                if is_news {
                    self.orders
                        .endpoint_queue
                        .add_all(self.index.clusters.sources_of(&key));
                }
            }
            if self.scheduler.is_cut_off() != was_cut_off {
                was_cut_off = !was_cut_off;
                self.enqueue_all();
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Returns whether the fleet's emergency stop holds in one of some clusters, or a stop in all of them, or whether one that answers has
    /// yet to be compared with a restored store.
    fn is_paused<'a>(&self, clusters: impl Iterator<Item = &'a String>) -> bool {
        let clusters: Vec<_> = clusters
            .filter_map(|name| self.scheduler.fleet().get(name))
            .collect();
        (!clusters.is_empty() && clusters.iter().all(|cluster| cluster.is_stopped()))
            || clusters.iter().any(|cluster| match cluster.pause() {
                Some(Pause::Stop(stops)) => !stops.of_fleet().is_empty(),
                Some(Pause::Restored) => cluster.view.ready,
                _ => false,
            })
    }

    async fn forget(&self, key: &Key) -> Result<(), StatusError> {
        self.index.templates.set(key, &BTreeSet::new());
        self.index.followed.set(key, &BTreeSet::new());
        self.orders.cancel(key, None);
        self.reports
            .sync(key, &BTreeMap::new(), &BTreeSet::new())
            .await
    }

    /// Returns when to look again.
    async fn sync(
        &self,
        key: &Key,
        endpoint: GlobalEndpoint,
    ) -> Result<Option<Duration>, StatusError> {
        let status = endpoint.status.clone().unwrap_or_default();
        if endpoint.metadata.deletion_timestamp.is_some()
            && status.hostname.is_empty()
            && status.templates.is_empty()
        {
            self.orders.cancel(key, None);
            set_finalizer(&self.client, &self.kind, &endpoint.metadata, false).await?;
            return Ok(None);
        }
        let mut observed = sites::observe(&self.scheduler, &endpoint);
        let new_templates = self.index.templates.set(key, &observed.templates);
        let newly_followed = self.index.followed.set(key, &observed.followed);
        if !new_templates.is_empty() || !newly_followed.is_empty() {
            // A template may have changed between the reading and this record.
            return Ok(Some(Duration::ZERO));
        }
        let mut specs = std::mem::take(&mut observed.specs);
        // The namespace of a cluster that is being deleted takes no new object.
        specs.retain(|cluster, _| {
            self.scheduler
                .fleet()
                .get(cluster)
                .is_some_and(|cluster| !cluster.terminating)
        });
        let plan = self.plan(key, &endpoint, &observed)?;
        let requeue_after = plan
            .requeue_after
            .map(|seconds| Duration::from_secs(seconds.unsigned_abs()));
        if self.orders.take_repair(&status.zone, key) {
            let message = format!(
                "The records of {} were changed from outside, and have been restored.",
                status.hostname
            );
            self.warn(&endpoint, "RecordsRepaired", &message).await;
        }
        // The records go first, so that a report which cannot be written delays no withdrawal.
        self.carry_out(key, endpoint, plan).await?;
        let published = status.targets.iter().filter(|target| target.is_wanted());
        let published = published.map(|target| target.cluster.as_str()).collect();
        self.reports.sync(key, &specs, &published).await?;
        Ok(requeue_after)
    }

    fn plan(
        &self,
        key: &Key,
        endpoint: &GlobalEndpoint,
        observed: &Observed,
    ) -> Result<Plan, StatusError> {
        let zones = Arc::clone(&self.zones.read());
        let before = endpoint.status.clone().unwrap_or_default();
        let clusters = observed
            .sites
            .keys()
            .chain(before.targets.iter().map(|target| &target.cluster));
        let zone = self.names.zone_for(key, endpoint, &zones);
        let (answer, ttls) = self.orders.answer(&before.zone, &before.hostname, key);
        let inputs = Inputs {
            is_paused: self.is_paused(clusters),
            store_id: &store_id(&self.store)?,
            answer,
            ttls,
            ..observed.inputs(&self.scheduler, endpoint, zone, zones.get(&before.zone))
        };
        let mut plan = plan(&inputs);
        if observed.has_unknown_work || matches!(inputs.zone, Err(Refusal::HostnameReserved(_))) {
            plan.requeue_after = Some(
                plan.requeue_after
                    .map_or(POLL_SECONDS, |wait| wait.min(POLL_SECONDS)),
            );
        }
        Ok(plan)
    }

    /// Writes the GlobalEndpoint once, or else orders the records of its stored status.
    async fn carry_out(
        &self,
        key: &Key,
        mut endpoint: GlobalEndpoint,
        plan: Plan,
    ) -> Result<(), StatusError> {
        let before = endpoint.status.take().unwrap_or_default();
        if !plan.status.hostname.is_empty()
            && set_finalizer(&self.client, &self.kind, &endpoint.metadata, true).await?
        {
            return Ok(());
        }
        if plan.status != before {
            if !before.hostname.is_empty() && plan.status.hostname != before.hostname {
                self.names
                    .reserve(&before.hostname, endpoint.namespace())
                    .await?;
            }
            endpoint.status = Some(plan.status);
            return self
                .client
                .replace_status(&self.kind, key.namespace(), json!(endpoint))
                .await;
        }
        self.orders
            .cancel(key, plan.order.as_ref().map(|_| before.zone.as_str()));
        if let Some(order) = plan.order {
            let is_published = condition::find(&before.conditions, PUBLISHED)
                .is_some_and(|published| published.status == "True");
            self.orders
                .submit(&before.zone, key, &before.hostname, order, is_published);
        }
        Ok(())
    }

    async fn warn(&self, endpoint: &GlobalEndpoint, reason: &str, message: &str) {
        let event = EventRecord {
            api_version: GlobalEndpoint::API_VERSION,
            kind: GlobalEndpoint::KIND,
            name: endpoint.name(),
            uid: endpoint.metadata.uid.as_deref().unwrap_or_default(),
            component: MANAGER,
            reason,
            message,
            warning: true,
            key: reason,
        };
        if let Err(failure) = (event.write_in(
            &self.client,
            &self.events,
            Some(endpoint.namespace()),
            clock::now(),
        ))
        .await
        {
            tracing::warn!(error = %failure.message, "failed to record an Event");
        }
    }
}
