//! Autoscaling over all clusters. The decisions are in `evenkeel_autoscaling`. See docs/reference/federatedhpa.md.
//!
//! - `controller`: the FederatedHPA controller
//! - `cron`: the CronFederatedHPA controller
//! - `query`: what the agents are asked to measure
//! - `exchange`: the queries and the latest samples, in the leader's memory
//! - `requests`: the annotation that makes an agent report
//! - `endpoint`: where the agents' MetricsReports arrive
//! - `scaler`: the writes of both controllers
//! - `metrics`: the Prometheus metrics

mod controller;
mod cron;
mod endpoint;
mod exchange;
mod metrics;
mod query;
mod requests;
mod scaler;

use std::{sync::Arc, time::Duration};

use evenkeel_api::{kind::Registry, loopback::Client};
use evenkeel_control_plane_common::cache::fleet::Fleet;
use evenkeel_runtime::Runtime;
use evenkeel_shared::autoscaling::{FederatedHPA, GROUP, ObjectReference, cron::CronFederatedHPA};
use evenkeel_store::{ListQuery, Resource, Scope, Store};
use memchr::memmem::Finder;
use serde::{Deserialize, de::DeserializeOwned};

pub use self::endpoint::Endpoint;
use self::{exchange::Exchange, scaler::Scaler};
use super::propagation::Scheduler;

/// Returns the store's resource for FederatedHPAs.
pub fn autoscalers() -> Resource {
    Resource::new(GROUP, "federatedhpas")
}

/// Returns the store's resource for CronFederatedHPAs.
pub fn crons() -> Resource {
    Resource::new(GROUP, "cronfederatedhpas")
}

/// Returns the `spec.scaleTargetRef` of any kind of autoscaler, unless that is being deleted.
fn target_of(json: &[u8]) -> Option<ObjectReference> {
    #[derive(Deserialize)]
    struct Autoscaler {
        metadata: Metadata,
        spec: Spec,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Metadata {
        deletion_timestamp: Option<String>,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Spec {
        scale_target_ref: ObjectReference,
    }
    let autoscaler: Autoscaler = serde_json::from_slice(json).ok()?;
    (autoscaler.metadata.deletion_timestamp.is_none()).then_some(autoscaler.spec.scale_target_ref)
}

/// Returns the autoscalers of one resource that scale an object.
pub fn targeting<T: DeserializeOwned>(
    store: &Store,
    resource: Resource,
    namespace: &str,
    target: &ObjectReference,
) -> Vec<T> {
    let scope = Scope::namespace(resource, namespace);
    let listing = store.list(&scope, &ListQuery::default(), &|_| true);
    let objects = listing.map_or_default(|listing| listing.objects);
    let name = format!("\"{}\"", target.name);
    let name = Finder::new(&name);
    (objects
        .iter()
        .filter(|object| name.find(&object.json).is_some()))
    .filter(|object| target_of(&object.json).is_some_and(|other| other.is_same(target)))
    .filter_map(|object| serde_json::from_slice(&object.json).ok())
    .collect()
}

/// What the leader's autoscaling is built from.
pub struct Setup {
    pub client: Client,
    pub fleet: Arc<Fleet>,
    pub registry: Arc<Registry>,
    pub scheduler: Arc<Scheduler>,
    pub endpoint: Endpoint,
    /// The time between two decisions, and between two reports of an agent.
    pub period: Duration,
}

impl Setup {
    /// Starts the controllers. Fails with the name of a kind that is not served.
    pub fn start(self, runtime: &Runtime) -> Result<(), &'static str> {
        let table = self.registry.table();
        let find =
            |group: &str, kind: &'static str| table.find_kind(group, kind).cloned().ok_or(kind);
        let exchange = Arc::new(Exchange::new(self.period));
        let scaler = Arc::new(Scaler {
            store: runtime.store.clone(),
            client: self.client.clone(),
            registry: self.registry,
            scheduler: self.scheduler,
            autoscalers: find(GROUP, FederatedHPA::KIND)?,
            events: find("", "Event")?,
            metrics: self.endpoint.metrics(),
        });
        self.endpoint.lead(&exchange);
        runtime.spawn(requests::Controller {
            client: self.client,
            clusters: find("cluster.karmada.io", "Cluster")?,
            fleet: Arc::clone(&self.fleet),
            exchange: Arc::clone(&exchange),
        });
        runtime.spawn(cron::Controller {
            scaler: Arc::clone(&scaler),
            crons: find(GROUP, CronFederatedHPA::KIND)?,
        });
        runtime.spawn(controller::Controller::new(scaler, self.fleet, exchange));
        Ok(())
    }
}
