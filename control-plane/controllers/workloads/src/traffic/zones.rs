//! Keeps the status of each DNSZone: whether its servers answer, and which of its records no GlobalEndpoint has. A deleted zone stays until
//! its GlobalEndpoints have removed their records.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use evenkeel_api::{kind::Kind, loopback::Client, status::StatusError};
use evenkeel_control_plane_common::{clock, status_update::is_status_update};
use evenkeel_runtime::{ReconcileResult, Runtime, WorkQueue};
use evenkeel_shared::{
    condition,
    traffic::{DNSZone, DynamicUpdates, GlobalEndpoint, Leftover, ZoneStatus},
    well_known::READY,
};
use evenkeel_store::{Event, EventKind, Key, ListQuery, Scope, Store};
use evenkeel_traffic::zone::owner;
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::Instant;

use super::{
    dns::{
        Network, name_servers,
        primary::{self, Primary},
    },
    external_dns::Objects,
    orders::{CHECK_PERIOD, Orders},
    read, set_finalizer, store_id,
};

/// The time after which a zone that cannot be used, or is being deleted, is looked at again.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// The time between two searches for leftovers while none is known. Each transfers the whole zone.
const SEARCH_PERIOD: Duration = Duration::from_mins(5);
const LEFTOVERS_KNOWN: &str = "LeftoversKnown";
const MAX_LEFTOVERS: usize = 100;

pub(super) struct Controller {
    pub store: Store,
    pub client: Client,
    pub kind: Arc<Kind>,
    pub network: Arc<dyn Network>,
    pub orders: Arc<Orders>,
    /// When each zone's next search for leftovers is due. It is due at once for any other.
    pub searches: Mutex<HashMap<String, Instant>>,
}

/// The reason and the message of a condition that is false.
type Trouble = (&'static str, String);

fn set_condition(
    status: &mut ZoneStatus,
    zone: &DNSZone,
    type_: &str,
    outcome: Result<&str, Trouble>,
) {
    let mut new = match outcome {
        Ok(message) => condition::new(type_, "True", type_, message, clock::now()),
        Err((reason, message)) => condition::new(type_, "False", reason, &message, clock::now()),
    };
    new.observed_generation = zone.metadata.generation;
    condition::set(&mut status.conditions, new);
}

impl evenkeel_runtime::Controller for Controller {
    type Key = String;
    const NAME: &'static str = "dns_zones";
    const CONCURRENCY: usize = 16;
    const CANCEL_ON_STOP: bool = true;

    async fn start(self: &Arc<Self>, runtime: &Runtime) -> WorkQueue<String> {
        let queue = WorkQueue::default();
        for resource in [super::zones(), super::endpoints()] {
            let this = Arc::clone(self);
            let zones = queue.clone();
            let see = move |event: &Event| {
                if let Some(zone) = zone_to_search(event) {
                    this.searches.lock().remove(&zone);
                    zones.add(zone);
                }
            };
            runtime.watch(resource, see).await;
        }
        queue
    }

    async fn reconcile(&self, name: String) -> ReconcileResult {
        let Some(zone) = read::<DNSZone>(&self.store, &Key::new(super::zones(), None, &name))
        else {
            return ReconcileResult::Done;
        };
        match Box::pin(self.sync(zone)).await {
            Ok(true) => ReconcileResult::RequeueAfter(CHECK_PERIOD),
            Ok(false) => ReconcileResult::RequeueAfter(RETRY_DELAY),
            Err(failure) => {
                tracing::warn!(error = %failure.message, "failed to update a DNSZone");
                self.searches.lock().remove(&name);
                ReconcileResult::Failed
            }
        }
    }
}

/// Returns a zone that was edited, or in which a GlobalEndpoint has left its records because a user removed the finalizer.
fn zone_to_search(event: &Event) -> Option<String> {
    let key = &event.object.key;
    if key.resource == super::zones() && !is_status_update(event) {
        return Some(key.name().to_owned());
    }
    if key.resource == super::zones() || event.kind != EventKind::Deleted {
        return None;
    }
    let endpoint: GlobalEndpoint = serde_json::from_slice(&event.object.json).ok()?;
    let zone = endpoint.status?.zone;
    if zone.is_empty() { None } else { Some(zone) }
}

impl Controller {
    /// Returns whether the zone is Ready.
    async fn sync(&self, mut zone: DNSZone) -> Result<bool, StatusError> {
        let is_deleted = zone.metadata.deletion_timestamp.is_some();
        let users = if is_deleted {
            self.published(|name| name == zone.name()).len()
        } else {
            0
        };
        let is_needed = !is_deleted || users > 0;
        if set_finalizer(&self.client, &self.kind, &zone.metadata, is_needed).await? || !is_needed {
            return Ok(false);
        }
        let mut status = zone.status.clone().unwrap_or_default();
        status.owner_id = owner(&zone, &store_id(&self.store)?).to_owned();
        let mut readiness = self.probe(&zone).await;
        if is_deleted && readiness.is_ok() {
            readiness = Err((
                "Deleting",
                format!(
                    "The zone stays for the {users} GlobalEndpoint(s) that have records in it."
                ),
            ));
        }
        let is_ready = readiness.is_ok();
        set_condition(
            &mut status,
            &zone,
            READY,
            readiness.map(|()| "Its servers have answered."),
        );
        if is_ready
            && self
                .searches
                .lock()
                .get(zone.name())
                .is_none_or(|due| *due <= Instant::now())
        {
            self.search(&zone, &mut status).await;
        }
        if zone.status.as_ref() != Some(&status) {
            zone.status = Some(status);
            self.client
                .replace_status(&self.kind, None, json!(zone))
                .await?;
        }
        Ok(is_ready)
    }

    async fn connect<'a>(
        &'a self,
        zone: &DNSZone,
        updates: &DynamicUpdates,
    ) -> Result<Primary<'a>, String> {
        let key = primary::read_key(&self.store, updates)?;
        Primary::connect(&*self.network, &zone.spec.zone, updates, key).await
    }

    async fn probe(&self, zone: &DNSZone) -> Result<(), Trouble> {
        let output = async {
            match &zone.spec.rfc2136 {
                Some(updates) => self.connect(zone, updates).await?.probe().await?,
                None => drop(Objects::new(&self.client, zone)?),
            }
            self.orders.common_failure(zone.name()).map_or(Ok(()), Err)
        };
        let output: Result<(), String> = output.await;
        output.map_err(|why| ("ProviderError", format!("The zone cannot be used: {why}.")))?;
        name_servers::probe(&*self.network, zone)
            .await
            .map_err(|why| {
                let message = format!(
                    "No change can be confirmed: {why}. Set spec.nameServers to ask other servers."
                );
                ("NameServerError", message)
            })
    }

    /// Returns the name and the GlobalEndpoint of all records in some DNSZones that follow their pods.
    fn published(&self, is_zone: impl Fn(&str) -> bool) -> BTreeSet<(String, String)> {
        let listing = self.store.list(
            &Scope::all(super::endpoints()),
            &ListQuery::default(),
            &|_| true,
        );
        let mut found = BTreeSet::new();
        for object in listing.map_or_default(|listing| listing.objects) {
            if let Ok(GlobalEndpoint {
                status: Some(status),
                ..
            }) = serde_json::from_slice(&object.json)
                && is_zone(&status.zone)
            {
                found.insert((status.hostname, object.key.path.to_string()));
            }
        }
        found
    }

    async fn search(&self, zone: &DNSZone, status: &mut ZoneStatus) {
        self.searches
            .lock()
            .insert(zone.name().to_owned(), Instant::now() + SEARCH_PERIOD);
        // A GlobalEndpoint may come or go during the transfer.
        let is_any_zone = |name: &str| !name.is_empty();
        let mut followed = self.published(is_any_zone);
        let marked = match &zone.spec.rfc2136 {
            Some(updates) => {
                async {
                    self.connect(zone, updates)
                        .await?
                        .marked_names(&status.owner_id)
                        .await
                }
                .await
            }
            None => Objects::new(&self.client, zone).map(|objects| objects.marked_names()),
        };
        followed.extend(self.published(is_any_zone));
        let mut outcome = Ok("The zone was searched for names without a GlobalEndpoint.");
        match marked {
            Ok(marked) => {
                let leftovers = marked.difference(&followed).take(MAX_LEFTOVERS).cloned();
                status.leftovers = leftovers
                    .map(|(hostname, endpoint)| Leftover { hostname, endpoint })
                    .collect();
            }
            Err(why) => {
                outcome = Err((
                    "TransferFailed",
                    format!("The zone cannot be searched for leftovers: {why}."),
                ));
            }
        }
        set_condition(status, zone, LEFTOVERS_KNOWN, outcome);
        // A user who deletes or adopts a leftover is to see it go.
        if !status.leftovers.is_empty() {
            self.searches.lock().remove(zone.name());
        }
    }
}
