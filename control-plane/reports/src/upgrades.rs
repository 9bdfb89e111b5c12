//! The FleetUpgrades that have not ended, and which of them need attention.

use evenkeel_control_plane_common::cache::upgrades;
use evenkeel_shared::upgrade::FleetUpgrade;
use evenkeel_upgrade::{events::reason, plan::has_succeeded};

use super::{
    Reader,
    status::{Problem, Severity},
};

pub const NEEDS_APPROVAL: &str = "UpgradeNeedsApproval";

/// Returns the unfinished upgrades that a user may read, without what only the controller needs.
pub(super) fn unfinished(reader: &Reader<'_>) -> Vec<FleetUpgrade> {
    let mut all = upgrades::all(&reader.reports.census.store);
    all.retain(|upgrade| {
        !has_succeeded(upgrade) && reader.may("get", &upgrades::resource(), "", upgrade.name())
    });
    for upgrade in &mut all {
        (
            upgrade.metadata.annotations,
            upgrade.metadata.managed_fields,
        ) = (None, None);
        (upgrade
            .status
            .iter_mut()
            .flat_map(|status| &mut status.clusters))
        .for_each(|cluster| cluster.workloads.clear());
    }
    all
}

pub(super) fn problem(upgrade: &FleetUpgrade) -> Option<Problem> {
    let (name, status) = (upgrade.name(), upgrade.status.as_ref()?);
    let confirm = format!(
        "kubectl get fleetupgrade {name} -o yaml shows the failed preflight checks. Remove their causes, or add their IDs to spec.confirmedBlocks"
    );
    let (state, next_step) = match reason(status) {
        "NeedsApproval" => (
            NEEDS_APPROVAL,
            format!("kubectl evenkeel approve fleetupgrade/{name}"),
        ),
        "Blocked"
            if status
                .clusters
                .iter()
                .all(|cluster| cluster.blocks.is_empty()) =>
        {
            (
                "UpgradeBlocked",
                "Label another cluster for the stage, or delete the FleetUpgrade".to_owned(),
            )
        }
        "Blocked" => ("UpgradeBlocked", confirm),
        "Failed" => ("UpgradeFailed", confirm),
        "Paused" => (
            "UpgradePaused",
            "Set spec.paused to false, or delete the FleetUpgrade".to_owned(),
        ),
        "WaitingForOwner" => (
            "UpgradeWaitsForOwner",
            "Upgrade the cluster and its nodes with the tool that manages them".to_owned(),
        ),
        "Stalled" => {
            let stalled = (status
                .clusters
                .iter()
                .filter(|one| !one.next_step.is_empty()))
            .max_by_key(|one| (one.start_time.is_some(), one.stage == status.stage));
            let window = || {
                format!(
                    "Give the stage a window in the RolloutStrategy {}",
                    upgrade.spec.rollout_strategy_name
                )
            };
            (
                "UpgradeStalled",
                stalled.map_or_else(window, |one| one.next_step.clone()),
            )
        }
        "StrategyMissing" => (
            "UpgradeBlocked",
            format!(
                "Create the RolloutStrategy {}",
                upgrade.spec.rollout_strategy_name
            ),
        ),
        _ => return None,
    };
    Some(Problem {
        severity: if reason(status) == "Failed" {
            Severity::Critical
        } else {
            Severity::Warning
        },
        kind: FleetUpgrade::KIND.to_owned(),
        name: name.to_owned(),
        state: state.to_owned(),
        message: status.message.clone(),
        next_step,
        ..Problem::default()
    })
}
