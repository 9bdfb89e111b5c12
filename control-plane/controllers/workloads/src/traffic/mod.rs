//! Points DNS names at the clusters that have pods. [`evenkeel_traffic`] decides, and docs/reference/globalendpoint.md has the rules.
//!
//! - `sites`: the addresses and the pods of a source, from its Works
//! - `watchlist`: the GlobalEndpoints that a change of a template concerns
//! - `endpoints`: the controller that writes their statuses
//! - `orders`: the records that it wants, and the providers' answers, in the leader's memory
//! - `zones`: the controller that takes those to the providers, in batches
//! - `rfc2136`, `external_dns`: the two outputs

mod endpoints;
mod external_dns;
mod orders;
mod rfc2136;
mod sites;
mod watchlist;
mod zones;

use std::sync::Arc;

use evenkeel_api::{
    kind::Kind, loopback::Client, object::encode::without_managed_fields, status::StatusError,
};
use evenkeel_control_plane_common::clock;
use evenkeel_planner::relations::index::edges::Edges;
use evenkeel_runtime::Runtime;
use evenkeel_shared::traffic::{FINALIZER, GROUP};
use evenkeel_store::{Key, Resource, Store};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::de::DeserializeOwned;
use serde_json::json;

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

/// Adds or removes the finalizer of an object, on the condition that it is unchanged. Returns whether that took a write.
async fn set_finalizer(
    client: &Client,
    kind: &Arc<Kind>,
    metadata: &ObjectMeta,
    is_wanted: bool,
) -> Result<bool, StatusError> {
    let mut finalizers = metadata.finalizers.clone().unwrap_or_default();
    let has = finalizers.iter().any(|one| one == FINALIZER);
    // An object that is being deleted takes no new finalizer.
    if has == is_wanted || (is_wanted && metadata.deletion_timestamp.is_some()) {
        return Ok(false);
    }
    finalizers.retain(|one| one != FINALIZER);
    finalizers.extend(is_wanted.then(|| FINALIZER.to_owned()));
    let patch = json!({"metadata": {"finalizers": finalizers, "resourceVersion": metadata.resource_version}});
    let (namespace, name) = (
        metadata.namespace.as_deref(),
        metadata.name.as_deref().unwrap_or_default(),
    );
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
) -> Result<(), &'static str> {
    let table = client.server().registry().table();
    let kind = |group, name| table.find_kind(group, name).cloned().ok_or(name);
    let (client, orders) = (
        client.clone().as_manager(MANAGER),
        Arc::new(orders::Orders::default()),
    );
    runtime.spawn(zones::Controller {
        store: runtime.store.clone(),
        client: client.clone(),
        kind: kind(GROUP, "DNSZone")?,
        scheduler: Arc::clone(scheduler),
        orders: Arc::clone(&orders),
        known: parking_lot::Mutex::default(),
    });
    runtime.spawn(endpoints::Controller {
        store: runtime.store.clone(),
        client,
        kind: kind(GROUP, "GlobalEndpoint")?,
        events: kind("", "Event")?,
        scheduler: Arc::clone(scheduler),
        orders,
        watchlist: Arc::default(),
        claims: Edges::default(),
        places: Edges::default(),
        zones: Arc::default(),
        running_since: clock::now(),
    });
    Ok(())
}
