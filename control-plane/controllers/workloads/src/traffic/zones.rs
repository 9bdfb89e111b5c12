//! Takes the orders of each DNSZone to its provider, and keeps a deleted zone until its records are gone.

use std::{collections::HashMap, sync::Arc, time::Duration};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use evenkeel_api::{kind::Kind, loopback::Client, status::StatusError};
use evenkeel_control_plane_common::clock;
use evenkeel_runtime::{ReconcileResult, Runtime, WorkQueue};
use evenkeel_shared::{
    condition,
    traffic::{DNSZone, DynamicUpdates, GlobalEndpoint},
    well_known::READY,
};
use evenkeel_store::{Key, ListQuery, Resource, Scope, Store};
use evenkeel_traffic::input::Failure;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::{
    external_dns::{self, Objects},
    orders::{CHECK_PERIOD, Job, Orders, Outcome},
    read, rfc2136, set_finalizer,
};
use crate::propagation::Scheduler;

/// The time after which a zone that cannot be used, or is being deleted, is looked at again.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// What the last reconcile of a zone has read.
#[derive(Default)]
pub(super) struct Known {
    generation: Option<i64>,
    /// It still removes records once its Secret is gone: `kubectl delete -f` deletes that together with the GlobalEndpoints.
    key: Option<Vec<u8>>,
}

pub(super) struct Controller {
    pub store: Store,
    pub client: Client,
    pub kind: Arc<Kind>,
    pub scheduler: Arc<Scheduler>,
    pub orders: Arc<Orders>,
    pub known: Mutex<HashMap<String, Known>>,
}

impl evenkeel_runtime::Controller for Controller {
    type Key = String;
    const NAME: &'static str = "dns_zones";
    const CONCURRENCY: usize = 64;
    const CANCEL_ON_STOP: bool = true;

    async fn start(self: &Arc<Self>, runtime: &Runtime) -> WorkQueue<String> {
        let queue = self.orders.zone_queue.clone();
        runtime
            .watch(super::zones(), move |event| {
                queue.add(event.object.key.name().to_owned());
            })
            .await;
        self.orders.zone_queue.clone()
    }

    async fn reconcile(&self, name: String) -> ReconcileResult {
        let Some(zone) = read::<DNSZone>(&self.store, &Key::new(super::zones(), None, &name))
        else {
            self.known.lock().remove(&name);
            return ReconcileResult::Done;
        };
        let generation = zone.metadata.generation;
        let is_edited = std::mem::replace(
            &mut self
                .known
                .lock()
                .entry(name.clone())
                .or_default()
                .generation,
            generation,
        ) != generation;
        let (jobs, versions) = self.orders.due(&name, is_edited);
        let (outcomes, obstacle) = Box::pin(self.publish(&zone, &jobs)).await;
        let due = self
            .orders
            .record(&name, jobs.iter().zip(versions).zip(outcomes));
        let is_waiting = obstacle.is_some() || zone.metadata.deletion_timestamp.is_some();
        let period = if is_waiting {
            RETRY_DELAY
        } else {
            CHECK_PERIOD
        };
        match Box::pin(self.report(zone, obstacle)).await {
            Ok(()) => ReconcileResult::RequeueAfter(due.map_or(period, |due| due.min(period))),
            Err(failure) => {
                tracing::warn!(error = %failure.message, "failed to update a DNSZone");
                ReconcileResult::Failed
            }
        }
    }
}

impl Controller {
    fn key(&self, updates: &DynamicUpdates) -> Result<Vec<u8>, String> {
        let reference = updates.secret_ref.clone().unwrap_or_default();
        let key = Key::new(
            Resource::new("", "secrets"),
            Some(&reference.namespace),
            &reference.name,
        );
        let name = format!("the Secret {}/{}", reference.namespace, reference.name);
        let secret: Value =
            read(&self.store, &key).ok_or_else(|| format!("{name} does not exist"))?;
        let text = secret["data"]["secret"]
            .as_str()
            .and_then(|text| STANDARD.decode(text).ok());
        let key = text.and_then(|text| STANDARD.decode(text.trim_ascii()).ok());
        (key.filter(|key| !key.is_empty()))
            .ok_or_else(|| format!("{name} has no TSIG key in base64 under the key \"secret\""))
    }

    /// Returns the outcome of each job, and what keeps the zone from being used at all.
    async fn publish(&self, zone: &DNSZone, jobs: &[Job]) -> (Vec<Outcome>, Option<String>) {
        let fail = |why: &String| Err(Failure::Provider(why.clone()));
        let Some(updates) = &zone.spec.rfc2136 else {
            return match Objects::new((&self.store, &self.client), &self.scheduler, zone) {
                Ok(objects) => (external_dns::publish(&objects, jobs).await, None),
                // The DNSEndpoints have gone with their CRD or their namespace.
                Err(why) => (
                    jobs.iter()
                        .map(|job| {
                            if job.order.records.is_empty() {
                                Ok(false)
                            } else {
                                fail(&why)
                            }
                        })
                        .collect(),
                    Some(why),
                ),
            };
        };
        let (read, name) = (self.key(updates), zone.name().to_owned());
        let key = {
            let mut all = self.known.lock();
            let known = &mut all.entry(name).or_default().key;
            *known = read.clone().ok().or(known.take());
            known.clone()
        };
        let (obstacle, mut outcomes) = (read.err(), Vec::new());
        let may_send =
            |job: &&Job| key.is_some() && (obstacle.is_none() || job.order.records.is_empty());
        let sent: Vec<_> = jobs.iter().filter(may_send).collect();
        let mut answers = rfc2136::publish(
            (&zone.spec.zone, updates),
            key.clone().unwrap_or_default(),
            &sent,
        )
        .await
        .into_iter();
        for job in jobs {
            outcomes.extend(if may_send(&job) {
                answers.next()
            } else {
                obstacle.as_ref().map(fail)
            });
        }
        (outcomes, obstacle)
    }

    /// Returns the number of GlobalEndpoints that have records in a zone.
    fn users(&self, zone: &str) -> usize {
        let has_records = |object: &evenkeel_store::Object| {
            serde_json::from_slice::<GlobalEndpoint>(&object.json)
                .is_ok_and(|one| one.status.is_some_and(|status| status.zone == zone))
        };
        let found = self.store.list(
            &Scope::all(super::endpoints()),
            &ListQuery::default(),
            &has_records,
        );
        found.map_or(1, |found| found.objects.len())
    }

    async fn report(&self, mut zone: DNSZone, obstacle: Option<String>) -> Result<(), StatusError> {
        let users = zone
            .metadata
            .deletion_timestamp
            .as_ref()
            .map(|_| self.users(zone.name()));
        if set_finalizer(&self.client, &self.kind, &zone.metadata, users != Some(0)).await?
            || users == Some(0)
        {
            return Ok(());
        }
        let (status, reason, message) = match (
            obstacle.or_else(|| self.orders.common_failure(zone.name())),
            users,
        ) {
            (Some(why), _) => (
                "False",
                "ProviderError",
                format!("The zone cannot be used: {why}."),
            ),
            (None, Some(users)) => (
                "False",
                "Deleting",
                format!(
                    "The zone stays for the {users} GlobalEndpoint(s) that have records in it."
                ),
            ),
            (None, None) => ("True", READY, "No error is known.".to_owned()),
        };
        let mut ready = condition::new(READY, status, reason, &message, clock::now());
        ready.observed_generation = zone.metadata.generation;
        if condition::set(&mut zone.status.get_or_insert_default().conditions, ready) {
            self.client
                .replace_status(&self.kind, None, json!(zone))
                .await?;
        }
        Ok(())
    }
}
