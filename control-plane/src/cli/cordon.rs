//! The `cordon` and `uncordon` commands.

use std::error::Error;

use clap::Args;
use evenkeel_shared::well_known::{NO_EXECUTE, NO_SCHEDULE, TAINT_DRAIN, TAINT_UNSCHEDULABLE};
use http::{Method, StatusCode};
use serde_json::{Value, json};

use super::remote::{
    AdminClient, AdminClientError, CLUSTERS, Connection, REQUEST_TIMEOUT, cluster_name,
};

/// The key and the effect of a taint.
type Taint = (&'static str, &'static str);
pub(super) const CORDON: Taint = (TAINT_UNSCHEDULABLE, NO_SCHEDULE);
pub(super) const DRAIN: Taint = (TAINT_DRAIN, NO_EXECUTE);
const MAX_CONFLICTS: usize = 20;

#[derive(Debug, Args)]
pub struct ClusterFlags {
    /// The name of the cluster
    #[arg(value_name = "CLUSTER", value_parser = cluster_name)]
    pub cluster: String,
    #[command(flatten)]
    pub data: Connection,
}

/// Adds and removes taints, keeps all others, and returns whether the Cluster changed.
pub(super) async fn change_taints(
    client: &AdminClient,
    cluster: &str,
    add: &[Taint],
    remove: &[Taint],
) -> Result<bool, AdminClientError> {
    let (path, mut conflicts) = (format!("{CLUSTERS}/{cluster}"), 0);
    let is = |taint: &Value, (key, effect): Taint| taint["key"] == key && taint["effect"] == effect;
    loop {
        let object = client.get(&path).await?;
        let before = object["spec"]["taints"]
            .as_array()
            .cloned()
            .unwrap_or_default();
        let kept = before
            .iter()
            .filter(|taint| !remove.iter().any(|removed| is(taint, *removed)))
            .cloned();
        let added = add
            .iter()
            .filter(|added| !before.iter().any(|taint| is(taint, **added)));
        let after: Vec<_> = kept
            .chain(added.map(|(key, effect)| json!({"key": key, "effect": effect})))
            .collect();
        if after == before {
            return Ok(false);
        }
        let patch = json!({"metadata": {"resourceVersion": object["metadata"]["resourceVersion"]}, "spec": {"taints": after}});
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

pub async fn cordon(
    ClusterFlags { cluster, data }: &ClusterFlags,
) -> Result<String, Box<dyn Error>> {
    let is_changed = change_taints(&data.open().await?, cluster, &[CORDON], &[]).await?;
    Ok(format!(
        "cluster/{cluster} {}cordoned",
        if is_changed { "" } else { "already " }
    ))
}

pub async fn uncordon(
    ClusterFlags { cluster, data }: &ClusterFlags,
) -> Result<String, Box<dyn Error>> {
    let is_changed = change_taints(&data.open().await?, cluster, &[], &[CORDON, DRAIN]).await?;
    Ok(format!(
        "cluster/{cluster} {}uncordoned",
        if is_changed { "" } else { "already " }
    ))
}
