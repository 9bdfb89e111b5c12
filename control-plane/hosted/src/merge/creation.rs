//! The base after the creation of a cluster or a pool.
//!
//! What a request has created must enter the base, however the operation ends. Otherwise it would look like an addition in the console,
//! and would be written back into a spec that has dropped it meanwhile.

use evenkeel_shared::hosted::{ConflictPolicy, Provider};
use serde_json::{Value, json};

use super::{MergeInput, merge};
use crate::capacity;

/// Returns the base of a cluster whose creation from `config` has succeeded: all that the request carried.
pub(crate) fn as_requested(provider: Provider, config: &Value) -> Value {
    let unsent: &[&str] = match provider {
        Provider::Eks => &["nodeGroups", "ebsCSIDriver"],
        Provider::Aks => &[
            "monitoring",
            "logAnalyticsWorkspaceGroup",
            "logAnalyticsWorkspaceName",
        ],
        Provider::Gke if config["autopilotConfig"]["enabled"] == true => &["clusterAddons"],
        Provider::Gke => &[],
    };
    let mut base = config.as_object().cloned().unwrap_or_default();
    base.retain(|field, _| !unsent.contains(&field.as_str()));
    base.into()
}

/// Returns the base of a cluster that may have got only a part of `config`: the cloud's values for the leaves of that config.
pub(crate) fn as_found(provider: Provider, config: &Value, upstream: &Value) -> Value {
    let input = MergeInput {
        provider,
        desired: config,
        upstream,
        synced: &Value::Null,
        policy: &ConflictPolicy::Hold,
        allow_last_pool: false,
        is_current: true,
    };
    merge(&input, Some(""), &[], &[]).synced
}

/// Returns the base of a retained cluster that is taken back: what it has at that moment, so that later console edits are kept. Pools
/// and authorized networks that `config` lacks count as removed from it, and are not adopted.
pub(crate) fn as_retained(provider: Provider, config: &Value, upstream: &Value) -> Value {
    let (key, mut base) = (
        provider.pool_name_field(),
        as_found(provider, config, upstream),
    );
    let found = base[provider.pools_field()].take();
    let pool = |name: &str| {
        let mut pools = found.as_array().into_iter().flatten();
        (pools.find(|pool| pool[key] == name).cloned()).unwrap_or_else(|| json!({key: name}))
    };
    base[provider.pools_field()] = capacity::pools(provider, upstream)
        .map(|(name, _)| pool(name))
        .collect();
    let networks = &upstream["masterAuthorizedNetworks"]["cidrBlocks"];
    if !networks.is_null() {
        base["masterAuthorizedNetworks"]["cidrBlocks"] = networks.clone();
    }
    base
}
