//! Hands the orders of each DNSZone to its output in batches, and has the zone's name servers confirm them.

use std::{collections::HashMap, sync::Arc};

use evenkeel_api::loopback::Client;
use evenkeel_runtime::{ReconcileResult, Runtime, WorkQueue};
use evenkeel_shared::traffic::{DNSZone, DynamicUpdates};
use evenkeel_store::{Key, Store};
use evenkeel_traffic::evidence::Failure;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{
    dns::{
        Network, confirm,
        name_servers::{self, NameServer},
        primary::{self, Primary},
        rfc2136,
    },
    external_dns::Objects,
    orders::{CHECK_PERIOD, Job, Orders, Outcome},
    read,
};
use crate::propagation::Scheduler;

/// What the last reconcile of a zone has read.
#[derive(Default)]
pub(super) struct Known {
    generation: Option<i64>,
    /// It still removes records once its Secret is gone: `kubectl delete -f` deletes that together with the GlobalEndpoints.
    key: Option<Vec<u8>>,
    name_servers: Option<(Vec<NameServer>, Instant)>,
}

pub(super) struct Controller {
    pub store: Store,
    pub client: Client,
    pub scheduler: Arc<Scheduler>,
    pub network: Arc<dyn Network>,
    pub orders: Arc<Orders>,
    pub known: Mutex<HashMap<String, Known>>,
}

fn failed(why: &str) -> Outcome {
    Err(Failure::Provider(why.to_owned())).into()
}

impl evenkeel_runtime::Controller for Controller {
    type Key = String;
    const NAME: &'static str = "dns_records";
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
        let mut known = self.known.lock().remove(&name).unwrap_or_default();
        let Some(zone) = read::<DNSZone>(&self.store, &Key::new(super::zones(), None, &name))
        else {
            return ReconcileResult::Done;
        };
        let is_edited = known.generation != zone.metadata.generation;
        if is_edited {
            known.generation = zone.metadata.generation;
            known.name_servers = None;
        }
        let jobs = self.orders.due(&name, is_edited);
        let mut outcomes = Vec::new();
        if !jobs.is_empty() {
            outcomes = match &zone.spec.rfc2136 {
                Some(updates) => Box::pin(self.update(&zone, updates, &mut known, &jobs)).await,
                None => Box::pin(self.write_objects(&zone, &jobs)).await,
            };
            Box::pin(self.confirm(&zone, &mut known, &jobs, &mut outcomes)).await;
        }
        self.known.lock().insert(name.clone(), known);
        let due = self.orders.record(&name, &jobs, outcomes);
        due.map_or(ReconcileResult::Done, ReconcileResult::RequeueAfter)
    }
}

impl Controller {
    async fn write_objects(&self, zone: &DNSZone, jobs: &[Job]) -> Vec<Outcome> {
        match Objects::new(&self.client, zone) {
            Ok(objects) => objects.publish(&self.scheduler, jobs).await,
            Err(why) => {
                // The DNSEndpoints have gone with their CRD or their namespace.
                let outcome = |job: &Job| {
                    if job.order.records.is_empty() {
                        Ok(()).into()
                    } else {
                        failed(&why)
                    }
                };
                jobs.iter().map(outcome).collect()
            }
        }
    }

    async fn update(
        &self,
        zone: &DNSZone,
        updates: &DynamicUpdates,
        known: &mut Known,
        jobs: &[Job],
    ) -> Vec<Outcome> {
        let mut outcomes = vec![None; jobs.len()];
        match primary::read_key(&self.store, updates) {
            Ok(key) => known.key = Some(key),
            Err(why) => {
                for (job, outcome) in jobs.iter().zip(&mut outcomes) {
                    if known.key.is_none() || !job.order.records.is_empty() {
                        *outcome = Some(failed(&why));
                    }
                }
            }
        }
        let mut error = String::new();
        if let Some(key) = known.key.clone()
            && outcomes.iter().any(Option::is_none)
        {
            let session = async {
                let primary =
                    Primary::connect(&*self.network, &zone.spec.zone, updates, key).await?;
                rfc2136::publish(primary, jobs, &mut outcomes).await
            };
            error = session.await.err().unwrap_or_default();
        }
        outcomes
            .into_iter()
            .map(|outcome| outcome.unwrap_or_else(|| failed(&error)))
            .collect()
    }

    async fn confirm(
        &self,
        zone: &DNSZone,
        known: &mut Known,
        jobs: &[Job],
        outcomes: &mut [Outcome],
    ) {
        if !jobs
            .iter()
            .zip(outcomes.iter())
            .any(|(job, outcome)| confirm::is_due(job, outcome))
        {
            return;
        }
        let (servers, found_at) = match known.name_servers.take() {
            Some((servers, found_at)) if found_at.elapsed() < CHECK_PERIOD => {
                (Ok(servers), found_at)
            }
            _ => (
                name_servers::find(&*self.network, zone).await,
                Instant::now(),
            ),
        };
        confirm::ask(
            &*self.network,
            zone,
            servers.as_deref().map_err(String::as_str),
            jobs,
            outcomes,
        )
        .await;
        known.name_servers = servers.ok().map(|servers| (servers, found_at));
    }
}
