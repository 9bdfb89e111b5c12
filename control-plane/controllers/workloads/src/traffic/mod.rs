//! Points DNS names at the clusters that can answer. [`evenkeel_traffic`] decides, and docs/reference/globalendpoint.md has the rules.
//!
//! - `reports`: asks the agents about each source, by EndpointReports
//! - `sites`: reads their answers, and finds the templates behind them
//! - `names`: which GlobalEndpoint may have a name
//! - `endpoints`: the controller that writes their statuses
//! - `orders`: the records that it wants, and what is known about them, in the leader's memory
//! - `records`: the controller that hands those over in batches, and has the name servers confirm them
//! - [`dns`], `external_dns`: the name servers, and the two outputs
//! - [`pending`]: what a resume would change; [`forecast`]: what a simulated change would
//! - `zones`: the controller that writes the statuses of DNSZones

pub mod dns;
mod endpoints;
mod external_dns;
pub mod forecast;
mod names;
mod orders;
pub mod pending;
mod records;
mod reports;
pub(crate) mod sites;
mod zones;

use std::sync::Arc;

use evenkeel_api::{
    kind::Kind, loopback::Client, object::encode::without_managed_fields, status::StatusError,
};
use evenkeel_runtime::Runtime;
use evenkeel_shared::traffic::{FINALIZER, GROUP};
use evenkeel_store::{Key, Resource, Store};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use self::dns::Network;
use super::propagation::Scheduler;

/// The field manager of the controllers, and the component of their events.
const MANAGER: &str = "evenkeel-traffic";

pub fn endpoints() -> Resource {
    Resource::new(GROUP, "globalendpoints")
}

pub fn zones() -> Resource {
    Resource::new(GROUP, "dnszones")
}

/// Returns a stored object, unless it is not valid.
pub(crate) fn read<T: DeserializeOwned>(store: &Store, key: &Key) -> Option<T> {
    serde_json::from_slice(&without_managed_fields(&store.get(key)?.json)).ok()
}

/// Returns the ID of a store, which is the UID of `kube-system`, as for a cluster. No other store has it, whatever their keys, and all
/// its backups do.
fn store_id(store: &Store) -> Result<String, StatusError> {
    let namespace: Option<Value> = read(
        store,
        &Key::new(Resource::new("", "namespaces"), None, "kube-system"),
    );
    let uid =
        namespace.and_then(|namespace| namespace["metadata"]["uid"].as_str().map(str::to_owned));
    uid.ok_or_else(|| {
        StatusError::internal("the namespace kube-system does not exist yet".to_owned())
    })
}

/// Adds or removes the finalizer of an object, on the condition that it is unchanged. Returns whether that took a write.
async fn set_finalizer(
    client: &Client,
    kind: &Arc<Kind>,
    metadata: &ObjectMeta,
    is_wanted: bool,
) -> Result<bool, StatusError> {
    let mut finalizers = metadata.finalizers.clone().unwrap_or_default();
    let has = finalizers.iter().any(|name| name == FINALIZER);
    // An object that is being deleted takes no new finalizer.
    if has == is_wanted || (is_wanted && metadata.deletion_timestamp.is_some()) {
        return Ok(false);
    }
    finalizers.retain(|name| name != FINALIZER);
    if is_wanted {
        finalizers.push(FINALIZER.to_owned());
    }
    let patch = json!({"metadata": {"finalizers": finalizers, "resourceVersion": metadata.resource_version}});
    let namespace = metadata.namespace.as_deref();
    let name = metadata.name.as_deref().unwrap_or_default();
    client
        .patch_merge(kind, namespace, name, None, &patch, MANAGER)
        .await
        .map(|_| true)
}

/// Starts the controllers. The error is the name of a kind that is not served.
pub fn start(
    runtime: &Runtime,
    client: &Client,
    scheduler: &Arc<Scheduler>,
    network: &Arc<dyn Network>,
) -> Result<(), &'static str> {
    let table = client.server().registry().table();
    let kind = |group, name| table.find_kind(group, name).cloned().ok_or(name);
    let client = client.clone().as_manager(MANAGER);
    let store = &runtime.store;
    let orders = Arc::new(orders::Orders::default());
    runtime.spawn(records::Controller {
        store: store.clone(),
        client: client.clone(),
        scheduler: Arc::clone(scheduler),
        network: Arc::clone(network),
        orders: Arc::clone(&orders),
        known: parking_lot::Mutex::default(),
    });
    runtime.spawn(zones::Controller {
        store: store.clone(),
        client: client.clone(),
        kind: kind(GROUP, "DNSZone")?,
        network: Arc::clone(network),
        orders: Arc::clone(&orders),
        searches: parking_lot::Mutex::default(),
    });
    runtime.spawn(reports::Requests {
        client: client.clone(),
        clusters: kind("cluster.karmada.io", "Cluster")?,
        scheduler: Arc::clone(scheduler),
        reports: parking_lot::Mutex::default(),
    });
    runtime.spawn(endpoints::Controller {
        store: store.clone(),
        kind: kind(GROUP, "GlobalEndpoint")?,
        events: kind("", "Event")?,
        scheduler: Arc::clone(scheduler),
        orders,
        reports: reports::Reports::new(client.clone(), kind(GROUP, "EndpointReport")?),
        names: names::Names::new(client.clone(), kind("coordination.k8s.io", "Lease")?),
        index: Arc::default(),
        zones: parking_lot::RwLock::default(),
        client,
    });
    Ok(())
}
