//! The `approve` command for a FleetUpgrade.

use std::error::Error;

use evenkeel_shared::{
    rollout::{ClusterRolloutApproval, RolloutApprovalSpec},
    upgrade::{ApprovedKind, FleetUpgrade, PLURAL},
};
use evenkeel_upgrade::events::reason;
use http::Method;
use serde_json::json;

use super::{
    approve::{ApproveFlags, confirm},
    remote::{AdminClient, REQUEST_TIMEOUT, cluster_name},
    reports::text,
};

/// Returns the name in an argument such as `fleetupgrade/NAME`.
pub(super) fn named(argument: &str) -> Option<&str> {
    let (kind, name) = argument.split_once('/')?;
    let kind = kind.split('.').next()?.to_lowercase();
    (kind == PLURAL || kind == FleetUpgrade::KIND.to_lowercase()).then_some(name)
}

/// Shows the plan, and approves a stage.
pub(super) async fn run(
    client: &AdminClient,
    name: &str,
    flags: &ApproveFlags,
    rejects: bool,
) -> Result<String, Box<dyn Error>> {
    if rejects {
        return Err(
            "an upgrade cannot be rolled back; pause or delete the FleetUpgrade instead".into(),
        );
    }
    if flags.revision.is_some() {
        return Err("--revision: a FleetUpgrade has no revisions".into());
    }
    let path = format!(
        "/apis/{}/{PLURAL}/{}",
        FleetUpgrade::API_VERSION,
        cluster_name(name)?
    );
    let upgrade: FleetUpgrade = serde_json::from_value(client.get(&path).await?)?;
    let status = upgrade.status.clone().unwrap_or_default();
    let waiting = (reason(&status) == "NeedsApproval").then(|| status.stage.clone());
    let stage = (flags.stage.clone().or(waiting))
        .ok_or_else(|| text::plain(&format!("no stage of fleetupgrade/{name} waits for an approval. {} Name a later stage with --stage", status.message)))?;
    crate::terminal::page(&format!("{}\n", text::upgrade(&upgrade)))?;
    if flags.stage.is_none() && !flags.yes {
        let question = format!(
            "Evenkeel cannot undo an upgrade. Approve stage {stage} of fleetupgrade/{name}?"
        );
        confirm(
            &question,
            &format!("confirm this plan with --stage {stage}"),
        )?;
    }
    let spec = RolloutApprovalSpec {
        rollout_name: name.to_owned(),
        stage: stage.clone(),
        rollout_kind: Some(ApprovedKind::FleetUpgrade),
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
    Ok(format!("fleetupgrade/{name} approved for stage {stage}"))
}
