//! The `approve` command for a FleetUpgrade or an AgentUpgrade.

use std::error::Error;

use evenkeel_shared::{
    agent_upgrade::AgentUpgrade,
    rollout::{ClusterRolloutApproval, RolloutApprovalSpec},
    upgrade::{ApprovedKind, FleetUpgrade, FleetUpgradeStatus},
};
use evenkeel_upgrade::events::reason;
use http::Method;
use serde::Deserialize as _;
use serde_json::json;

use super::{
    approve::{ApproveFlags, confirm},
    remote::{AdminClient, REQUEST_TIMEOUT, cluster_name},
    reports::text,
};

pub(super) struct UpgradeKind {
    kind: ApprovedKind,
    api_version: &'static str,
    singular: &'static str,
    /// The field of the spec that says what the clusters are to run.
    target: &'static str,
    /// What to know before an approval.
    caution: &'static str,
}

static KINDS: [UpgradeKind; 2] = [
    UpgradeKind {
        kind: ApprovedKind::FleetUpgrade,
        api_version: FleetUpgrade::API_VERSION,
        singular: "fleetupgrade",
        target: "kubernetesVersion",
        caution: "Evenkeel cannot undo an upgrade. ",
    },
    UpgradeKind {
        kind: ApprovedKind::AgentUpgrade,
        api_version: AgentUpgrade::API_VERSION,
        singular: "agentupgrade",
        target: "image",
        caution: "",
    },
];

/// Returns the kind and the name in an argument such as `fleetupgrade/NAME`.
pub(super) fn named(argument: &str) -> Option<(&'static UpgradeKind, &str)> {
    let (resource, name) = argument.split_once('/')?;
    let resource = resource.split('.').next()?.to_lowercase();
    let singular = resource.strip_suffix('s').unwrap_or(&resource);
    Some((KINDS.iter().find(|kind| kind.singular == singular)?, name))
}

/// Shows the plan, and approves a stage.
pub(super) async fn run(
    client: &AdminClient,
    upgrades: &UpgradeKind,
    name: &str,
    flags: &ApproveFlags,
    rejects: bool,
) -> Result<String, Box<dyn Error>> {
    let UpgradeKind {
        kind,
        api_version,
        singular,
        target,
        caution,
    } = upgrades;
    if rejects {
        return Err(format!(
            "an upgrade cannot be rolled back; pause or delete the {kind} instead"
        )
        .into());
    }
    if flags.revision.is_some() {
        return Err(format!("--revision: {singular}/{name} has no revisions").into());
    }
    let path = format!("/apis/{api_version}/{singular}s/{}", cluster_name(name)?);
    let upgrade = client.get(&path).await?;
    let status = Option::<FleetUpgradeStatus>::deserialize(&upgrade["status"])?.unwrap_or_default();
    let waiting = (reason(&status) == "NeedsApproval").then(|| status.stage.clone());
    let stage = (flags.stage.clone().or(waiting))
        .ok_or_else(|| text::plain(&format!("no stage of {singular}/{name} waits for an approval. {} Name a later stage with --stage", status.message)))?;
    let title = format!(
        "{kind} {name} to {}",
        upgrade["spec"][target].as_str().unwrap_or_default()
    );
    crate::terminal::page(&format!("{}\n", text::upgrade(title, &status)))?;
    if flags.stage.is_none() && !flags.yes {
        let question = format!("{caution}Approve stage {stage} of {singular}/{name}?");
        confirm(
            &question,
            &format!("confirm this plan with --stage {stage}"),
        )?;
    }
    let spec = RolloutApprovalSpec {
        rollout_name: name.to_owned(),
        stage: stage.clone(),
        rollout_kind: Some(kind.clone()),
        ..RolloutApprovalSpec::default()
    };
    let approval = json!(ClusterRolloutApproval::new(name, spec));
    let path = format!(
        "/apis/{}/clusterrolloutapprovals",
        ClusterRolloutApproval::API_VERSION
    );
    client
        .call(Method::POST, &path, Some(&approval), REQUEST_TIMEOUT)
        .await?;
    Ok(format!("{singular}/{name} approved for stage {stage}"))
}
