//! Remembers that a removed cluster had a narrowed agent, so that the manifest with which it rejoins does not widen it.

use std::sync::Arc;

use evenkeel_api::{
    kind::Kind,
    loopback::{Client, Preconditions},
    status::StatusError,
};
use evenkeel_control_plane_identity::registration::agent_manifest::Narrowing;
use evenkeel_shared::names::CLUSTER_NAMESPACE;
use evenkeel_store::Object;
use http::StatusCode;
use serde_json::{Value, json};

/// Writes the record of a Cluster that is about to go, or deletes an earlier one if its agent is not narrowed.
pub(crate) async fn remember(
    client: &Client,
    config_maps: &Arc<Kind>,
    cluster: &Object,
) -> Result<(), StatusError> {
    let name = Narrowing::record_name(cluster.key.name());
    let cluster: Value = serde_json::from_slice(&cluster.json).unwrap_or_default();
    // A Cluster that no agent has registered says nothing about the member.
    if cluster["spec"]["id"].is_null() {
        return Ok(());
    }
    let narrowing = Narrowing::of_cluster(&cluster);
    if narrowing != Narrowing::default() {
        let record = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": narrowing.record()});
        return client
            .apply(config_maps, Some(CLUSTER_NAMESPACE), record, None, true)
            .await
            .map(drop);
    }
    match client
        .delete(
            config_maps,
            Some(CLUSTER_NAMESPACE),
            &name,
            &Preconditions::default(),
        )
        .await
    {
        Err(error) if error.code != StatusCode::NOT_FOUND => Err(error),
        _ => Ok(()),
    }
}
