//! The `cordon` and `uncordon` commands.

use std::error::Error;

use clap::Args;
use evenkeel_shared::{
    moves::{DRAIN_FORCE, DRAIN_LEAVE_DATA},
    upgrade::TAINTS_ANNOTATION,
    well_known::{NO_EXECUTE, NO_SCHEDULE, TAINT_DRAIN, TAINT_UNSCHEDULABLE},
};
use http::{Method, StatusCode};
use serde_json::{Value, json};

use super::remote::{
    AdminClient, AdminClientError, CLUSTERS, Connection, REQUEST_TIMEOUT, cluster_name,
};

/// The key, the effect and the value of a taint.
pub(super) type Taint = (&'static str, &'static str, Option<&'static str>);
pub(super) const CORDON: Taint = (TAINT_UNSCHEDULABLE, NO_SCHEDULE, None);
pub(super) const DRAIN: Taint = (TAINT_DRAIN, NO_EXECUTE, None);
pub(super) const CONFIRMED_DRAIN: Taint = (TAINT_DRAIN, NO_EXECUTE, Some(DRAIN_LEAVE_DATA));
pub(super) const FORCED_DRAIN: Taint = (TAINT_DRAIN, NO_EXECUTE, Some(DRAIN_FORCE));
pub(super) const MAX_CONFLICTS: usize = 20;

#[derive(Debug, Args)]
pub struct ClusterFlags {
    /// The name of the cluster
    #[arg(value_name = "CLUSTER", value_parser = cluster_name)]
    pub cluster: String,
    #[command(flatten)]
    pub data: Connection,
}

/// Returns the taints of a Cluster after a change. A taint that it has already keeps its time.
fn changed_taints(cluster: &Value, add: &[Taint], remove: &[Taint]) -> Vec<Value> {
    let is = |taint: &Value, (key, effect, _): &Taint| {
        taint["key"] == *key && taint["effect"] == *effect
    };
    let mut taints = cluster["spec"]["taints"]
        .as_array()
        .cloned()
        .unwrap_or_default();
    taints.retain(|taint| !remove.iter().any(|removed| is(taint, removed)));
    for added @ (key, effect, value) in add {
        if !taints.iter().any(|taint| is(taint, added)) {
            taints.push(json!({"key": key, "effect": effect}));
        }
        if let Some((taint, value)) = taints.iter_mut().find(|taint| is(taint, added)).zip(*value) {
            taint["value"] = value.into();
        }
    }
    taints
}

/// Adds and removes taints, keeps all others, and returns whether the Cluster changed.
pub(super) async fn change_taints(
    client: &AdminClient,
    cluster: &str,
    add: &[Taint],
    remove: &[Taint],
) -> Result<bool, AdminClientError> {
    let (path, mut conflicts) = (format!("{CLUSTERS}/{cluster}"), 0);
    loop {
        let object = client.get(&path).await?;
        let after = changed_taints(&object, add, remove);
        // A taint that the user asks for outlasts a FleetUpgrade that has added it.
        let of_upgrade = object["metadata"]["annotations"][TAINTS_ANNOTATION].as_str();
        let left = of_upgrade.map(|keys| {
            keys.split(',')
                .filter(|key| add.iter().all(|(added, ..)| added != key))
                .collect::<Vec<_>>()
                .join(",")
        });
        if after == changed_taints(&object, &[], &[]) && left.as_deref() == of_upgrade {
            return Ok(false);
        }
        let metadata = json!({"resourceVersion": object["metadata"]["resourceVersion"], "annotations": {TAINTS_ANNOTATION: left}});
        let patch = json!({"metadata": metadata, "spec": {"taints": after}});
        match client
            .call(Method::PATCH, &path, Some(&patch), REQUEST_TIMEOUT)
            .await
        {
            Err(AdminClientError::Rejected {
                code: StatusCode::CONFLICT,
                ..
            }) if conflicts < MAX_CONFLICTS => conflicts += 1,
            patched => return patched.map(|_| true),
        }
    }
}

pub(crate) async fn cordon(
    ClusterFlags { cluster, data }: &ClusterFlags,
) -> Result<String, Box<dyn Error>> {
    let is_changed = change_taints(&data.open().await?, cluster, &[CORDON], &[]).await?;
    Ok(format!(
        "cluster/{cluster} {}cordoned",
        if is_changed { "" } else { "already " }
    ))
}

pub(crate) async fn uncordon(
    ClusterFlags { cluster, data }: &ClusterFlags,
) -> Result<String, Box<dyn Error>> {
    let client = data.open().await?;
    let is_changed = change_taints(&client, cluster, &[], &[CORDON, DRAIN]).await?;
    Ok(format!(
        "cluster/{cluster} {}uncordoned",
        if is_changed { "" } else { "already " }
    ))
}
