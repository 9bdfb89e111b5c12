//! The `approve` command.

use std::error::Error;

use clap::Args;
use evenkeel_shared::rollout::{ClusterRolloutApproval, RolloutApproval, RolloutApprovalSpec};
use http::Method;
use serde_json::json;

use super::remote::{Connection, REQUEST_TIMEOUT, cluster_name};

#[derive(Debug, Args)]
pub struct ApproveFlags {
    /// The name of the rollout, as `kubectl get stagedrollouts` shows it
    #[arg(value_name = "ROLLOUT")]
    pub rollout: String,
    /// The namespace of the StagedRollout. Without it, the rollout is a ClusterStagedRollout
    #[arg(long, short, env = "EVENKEEL_ROLLOUT_NAMESPACE", value_name = "NAME", value_parser = cluster_name)]
    pub namespace: Option<String>,
    /// The revision to approve, which must be the latest
    #[arg(long, env = "EVENKEEL_ROLLOUT_REVISION", value_name = "NUMBER")]
    pub revision: i64,
    /// The stage that the revision may enter
    #[arg(long, env = "EVENKEEL_ROLLOUT_STAGE", value_name = "NAME")]
    pub stage: String,
    #[command(flatten)]
    pub data: Connection,
}

pub async fn run(
    ApproveFlags {
        rollout,
        namespace,
        revision,
        stage,
        data,
    }: &ApproveFlags,
) -> Result<String, Box<dyn Error>> {
    let spec = RolloutApprovalSpec {
        rollout_name: rollout.clone(),
        revision: *revision,
        stage: stage.clone(),
    };
    let (path, approval) = match namespace {
        Some(namespace) => (
            format!("namespaces/{namespace}/rolloutapprovals"),
            json!(RolloutApproval::new(rollout, spec)),
        ),
        None => (
            "clusterrolloutapprovals".to_owned(),
            json!(ClusterRolloutApproval::new(rollout, spec)),
        ),
    };
    let path = format!("/apis/{}/{path}", RolloutApproval::API_VERSION);
    match data
        .open()
        .await?
        .call(Method::POST, &path, Some(&approval), REQUEST_TIMEOUT)
        .await
    {
        Ok(_) => Ok(format!(
            "revision {revision} of {rollout} approved for stage {stage}"
        )),
        Err(error) if namespace.is_none() => {
            Err(format!("{error}; a StagedRollout needs --namespace").into())
        }
        Err(error) => Err(error.into()),
    }
}
