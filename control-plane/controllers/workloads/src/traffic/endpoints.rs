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
    traffic::{DNSZone, GlobalEndpoint, PUBLISHED},
};
use evenkeel_store::{Event, EventKind, Key, ListQuery, Resource, Scope, Store};
use evenkeel_traffic::{
    input::Inputs,
    plan::plan,
    zone::{self, Refusal},
};
use jiff::Timestamp;
use parking_lot::RwLock;
use serde_json::json;

use super::{
    MANAGER,
    orders::{Guess, Job, Orders},
    read, set_finalizer, sites,
    watchlist::Watchlist,
};
use crate::propagation::{Scheduler, template_entry};

/// The time after which a reconcile is tried again that has met a write conflict, or caches that are not synced.
const RETRY_DELAY: Duration = Duration::from_millis(100);

type Zones = Arc<BTreeMap<String, DNSZone>>;

pub(super) struct Controller {
    pub store: Store,
    pub client: Client,
    pub kind: Arc<Kind>,
    pub events: Arc<Kind>,
    pub scheduler: Arc<Scheduler>,
    pub orders: Arc<Orders>,
    pub watchlist: Arc<Watchlist>,
    /// The names that each GlobalEndpoint wants or has.
    pub claims: Edges,
    /// The clusters in the status of each.
    pub places: Edges,
    pub zones: Arc<RwLock<Zones>>,
    pub running_since: Timestamp,
}

fn claim(hostname: &str) -> Key {
    Key::new(Resource::new("", "hostnames"), None, hostname)
}

fn place(cluster: &str) -> Key {
    Key::new(fleet::resource(), None, cluster)
}

fn held_name(endpoint: &GlobalEndpoint) -> &str {
    endpoint
        .status
        .as_ref()
        .map_or("", |status| &status.hostname)
}

fn zone_of<'a>(zones: &'a Zones, endpoint: &GlobalEndpoint) -> Result<&'a DNSZone, Refusal> {
    let current = endpoint.status.as_ref().map_or("", |status| &status.zone);
    zone::find(
        zones.values(),
        (endpoint.namespace(), &endpoint.spec.hostname),
        current,
    )
}

impl evenkeel_runtime::Controller for Controller {
    type Key = Key;
    const NAME: &'static str = "traffic";
    const CONCURRENCY: usize = 32;

    async fn start(self: &Arc<Self>, runtime: &Runtime) -> WorkQueue<Key> {
        let (watchlist, queue) = (
            Arc::clone(&self.watchlist),
            self.orders.endpoint_queue.clone(),
        );
        self.scheduler.observe(move |template, event| {
            let (is_work, is_status) = (
                event.object.key.resource.plural() == "works",
                is_status_update(event),
            );
            if is_work && !is_status {
                queue.add_all(watchlist.see_work(template, event));
            }
            if is_work || !is_status {
                queue.add_all(watchlist.templates.sources_of(template));
            }
        });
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
        self.orders.endpoint_queue.clone()
    }

    async fn reconcile(&self, key: Key) -> ReconcileResult {
        if !self.scheduler.is_synced() {
            return ReconcileResult::RequeueAfter(RETRY_DELAY);
        }
        let Some(endpoint) = read(&self.store, &key) else {
            self.watchlist.forget(&key);
            self.orders.cancel(&key, None);
            return ReconcileResult::Done;
        };
        match Box::pin(self.sync(&key, endpoint)).await {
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
            .map(|one| one.key.clone());
        self.orders.endpoint_queue.add_all(keys);
    }

    fn zone_changed(&self, event: &Event) {
        if is_status_update(event) {
            return;
        }
        let (name, mut zones) = (event.object.key.name(), self.zones.write());
        match serde_json::from_slice(&event.object.json)
            .ok()
            .filter(|_| event.kind != EventKind::Deleted)
        {
            Some(zone) => Arc::make_mut(&mut zones).insert(name.to_owned(), zone),
            None => Arc::make_mut(&mut zones).remove(name),
        };
        drop(zones);
        self.enqueue_all();
    }

    fn endpoint_changed(&self, event: &Event) {
        let (key, queue) = (&event.object.key, &self.orders.endpoint_queue);
        let endpoint = (serde_json::from_slice::<GlobalEndpoint>(&event.object.json).ok())
            .filter(|_| event.kind != EventKind::Deleted);
        let targets = endpoint
            .iter()
            .flat_map(|one| &one.status)
            .flat_map(|status| &status.targets);
        self.places
            .set(key, &targets.map(|one| place(&one.cluster)).collect());
        let names: BTreeSet<_> = (endpoint.iter())
            .flat_map(|one| [one.spec.hostname.as_str(), held_name(one)])
            .filter(|name| !name.is_empty())
            .map(claim)
            .collect();
        for name in self.claims.set(key, &names).union(&names) {
            queue.add_all(self.claims.sources_of(name));
        }
        queue.add(key.clone());
    }

    /// Enqueues the GlobalEndpoints of a cluster whose health or pause changes, and all when that decides whether the control plane is cut off.
    async fn watch_fleet(self: Arc<Self>) {
        let (fleet, mut known, mut is_cut_off) = (self.scheduler.fleet(), BTreeMap::new(), false);
        let changed = fleet.subscribe();
        loop {
            changed.wait().await;
            for name in changed.take() {
                let key = place(&name);
                let is_news = match fleet
                    .get(&name)
                    .map(|one| (one.readiness(), one.terminating, one.pause()))
                {
                    Some(state) => known.insert(name, state.clone()) != Some(state),
                    None => known.remove(&name).is_some(),
                };
                if is_news {
                    self.orders
                        .endpoint_queue
                        .add_all(self.places.sources_of(&key));
                }
            }
            if std::mem::replace(&mut is_cut_off, self.scheduler.is_cut_off()) != is_cut_off {
                self.enqueue_all();
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Returns whether another GlobalEndpoint has a better claim to the name: it holds the name, or else it is older.
    fn is_taken(&self, key: &Key, endpoint: &GlobalEndpoint, zones: &Zones) -> bool {
        let name = &endpoint.spec.hostname;
        let rank = |key: &Key, one: &GlobalEndpoint| {
            (
                held_name(one) != name,
                one.metadata.creation_timestamp.clone(),
                key.clone(),
            )
        };
        let others = self.claims.sources_of(&claim(name));
        others.iter().filter(|other| *other != key).any(|other| {
            read(&self.store, other).is_some_and(|one: GlobalEndpoint| {
                let may_have = one.spec.hostname == *name
                    && one.metadata.deletion_timestamp.is_none()
                    && matches!(zone_of(zones, &one), Ok(_) | Err(Refusal::NoZone));
                (may_have || held_name(&one) == name) && rank(other, &one) < rank(key, endpoint)
            })
        })
    }

    /// Returns whether the fleet's emergency stop holds in one of some clusters, or a stop in all of them, or whether one that answers has
    /// yet to be compared with a restored store.
    fn is_paused<'a>(&self, clusters: impl Iterator<Item = &'a String>) -> bool {
        let clusters: Vec<_> = clusters
            .filter_map(|name| self.scheduler.fleet().get(name))
            .collect();
        (!clusters.is_empty() && clusters.iter().all(|one| one.is_stopped()))
            || clusters.iter().any(|one| match one.pause() {
                Some(Pause::Stop(stop)) => stop.fleet,
                Some(Pause::Restored) => one.view.ready,
                _ => false,
            })
    }

    /// Makes one write, or else orders the records. Returns when to look again.
    async fn sync(
        &self,
        key: &Key,
        mut endpoint: GlobalEndpoint,
    ) -> Result<Option<Duration>, StatusError> {
        let (zones, before) = (
            Arc::clone(&self.zones.read()),
            endpoint.status.clone().unwrap_or_default(),
        );
        let is_deleted = endpoint.metadata.deletion_timestamp.is_some();
        if is_deleted && before.zone.is_empty() {
            self.orders.cancel(key, None);
            return set_finalizer(&self.client, &self.kind, &endpoint.metadata, false)
                .await
                .map(|_| None);
        }
        let observed = sites::observe(&self.scheduler, &self.watchlist, key, &endpoint);
        if !self
            .watchlist
            .templates
            .set(key, &observed.templates)
            .is_empty()
        {
            // A template may have changed between the reading and this record.
            return Ok(Some(Duration::ZERO));
        }
        let (answer, is_repaired) = self
            .orders
            .answer(&before.zone, &before.hostname, key)
            .unzip();
        let plan = plan(&Inputs {
            endpoint: &endpoint,
            has_source: observed.has_source,
            is_paused: self.is_paused(
                (observed.sites.keys()).chain(before.targets.iter().map(|one| &one.cluster)),
            ),
            sites: observed.sites,
            templates: (observed.templates.iter())
                .map(|one| template_entry(one, endpoint.namespace()))
                .collect(),
            zone: match zone_of(&zones, &endpoint) {
                Ok(_) | Err(Refusal::NoZone) if self.is_taken(key, &endpoint, &zones) => {
                    Err(Refusal::HostnameTaken)
                }
                found => found,
            },
            has_former_zone: zones.contains_key(&before.zone),
            answer,
            is_cut_off: self.scheduler.is_cut_off(),
            timeout: self.scheduler.eviction_timeout(),
            running_since: self.running_since,
            now: clock::now(),
        });
        if is_repaired == Some(true) {
            let message = format!(
                "The records of {} were changed from outside, and have been restored.",
                before.hostname
            );
            self.warn(&endpoint, "RecordsRepaired", &message).await;
        }
        if !plan.status.zone.is_empty()
            && set_finalizer(&self.client, &self.kind, &endpoint.metadata, true).await?
        {
            return Ok(None);
        }
        if plan.status != before {
            endpoint.status = Some(plan.status);
            self.client
                .replace_status(&self.kind, key.namespace(), json!(endpoint))
                .await?;
            for cluster in plan.overdue {
                let message = format!(
                    "The move out of {cluster} goes on, although {} may still lead there.",
                    endpoint.spec.hostname
                );
                self.warn(&endpoint, "DeadlineExceeded", &message).await;
            }
            return Ok(None);
        }
        self.orders
            .cancel(key, plan.order.as_ref().map(|_| before.zone.as_str()));
        if let Some(order) = plan.order {
            let is_published = condition::find(&before.conditions, PUBLISHED)
                .is_some_and(|one| one.status == "True");
            let guess = match before.ttl_seconds {
                _ if is_published => Guess::TheseRecords,
                None => Guess::Nothing,
                Some(_) => Guess::EarlierRecords,
            };
            self.orders.submit(
                &before.zone,
                Job {
                    endpoint: key.clone(),
                    hostname: before.hostname,
                    order,
                    guess,
                },
            );
        }
        Ok(plan
            .requeue_after
            .map(|seconds| Duration::from_secs(seconds.unsigned_abs())))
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
