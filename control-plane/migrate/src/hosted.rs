//! Converts the statuses of HostedClusters.

use evenkeel_shared::hosted::{GROUP, safety::UnfinishedPart};
use evenkeel_store::Resource;
use evenkeel_upgrade::hosted::{Hosted, follows_from};
use serde_json::{Value, json};

use crate::{
    MigrationError,
    objects::{Objects, items, items_mut},
};

pub(crate) async fn convert(objects: &Objects<'_>) -> Result<(), MigrationError> {
    let convert = |cluster: &mut Value| {
        if cluster["status"].is_object() {
            record_revision(cluster);
            rename_causes(cluster);
            rename_calls(cluster);
            record_failed_part(cluster);
        }
    };
    objects
        .convert_all(Resource::new(GROUP, "hostedclusters"), convert)
        .await
}

/// Releases up to 0.2.0 had no `lastRevision`. Without it, the next write would hide that the object comes from a backup.
fn record_revision(cluster: &mut Value) {
    if cluster["status"]["lastRevision"].is_null() {
        cluster["status"]["lastRevision"] = cluster["metadata"]["resourceVersion"].clone();
    }
}

/// 0.2.0 had a cause of its own for a value that it was adopting from the cloud.
fn rename_causes(cluster: &mut Value) {
    for stale in items_mut(cluster, "/status/staleValues") {
        if stale["cause"] == "Adopting" {
            stale["cause"] = "ChangedInCloud".into();
        }
    }
}

/// 0.1.0 changed the addresses that may reach an EKS cluster in a call of its own.
fn rename_calls(cluster: &mut Value) {
    let rename = |operation: &mut Value| {
        if operation["request"]["call"] == "publicAccessSources" {
            operation["request"]["call"] = "endpointAccess".into();
        }
    };
    items_mut(cluster, "/status/failedOperations").for_each(rename);
    cluster
        .pointer_mut("/status/operation")
        .into_iter()
        .for_each(rename);
}

/// Releases up to 0.3.0 did not record which part had failed. AKS shows the new version even then, so the step of an upgrade would count
/// as done before the cloud has been read again.
fn record_failed_part(cluster: &mut Value) {
    let Some(hosted) = Hosted::of(cluster) else {
        return;
    };
    let Some(edit) = &hosted.edit else {
        return;
    };
    let has_failed = hosted.failures.iter().any(|failure| {
        follows_from(&failure.operation, edit) && !edit.earlier_failures.contains(&failure.token)
    });
    if !hosted.is_unhealthy
        || !has_failed
        || items(&cluster["status"]["unfinished"]).next().is_some()
    {
        return;
    }
    let mut parts = hosted.pools.iter().chain([&hosted.control_plane]);
    if let Some(part) = parts.find(|part| part.name == edit.pool) {
        cluster["status"]["unfinished"] = json!([UnfinishedPart {
            pool: part.name.clone(),
            requested: part.requested.clone(),
            running: part.running.clone(),
            failed: true,
        }]);
    }
}
