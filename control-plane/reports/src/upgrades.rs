//! Judges the state of each FleetUpgrade.

use std::collections::BTreeMap;

use evenkeel_control_plane_common::cache::{fleet::Fleet, upgrades};
use evenkeel_shared::{
    pause::Pause,
    upgrade::FleetUpgrade,
    verdict::{self, Severity, Verdict},
};
use evenkeel_upgrade::{events::reason, plan::has_succeeded, summary::is_unchecked};
use serde::Serialize;

use super::{Reader, coverage::Coverage, status::Problem};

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

#[derive(Serialize)]
pub(super) struct UpgradeReport {
    #[serde(flatten)]
    verdict: Verdict,
    /// The coverage of each cluster's preflight.
    preflights: BTreeMap<String, Coverage>,
}

/// Returns the reports on the upgrades that a user may read, by UID.
pub(super) fn reports(reader: &Reader<'_>) -> BTreeMap<String, UpgradeReport> {
    let mut reports = BTreeMap::new();
    for upgrade in upgrades::all(&reader.reports.census.store) {
        if !reader.may("get", &upgrades::resource(), "", upgrade.name()) {
            continue;
        }
        let mut preflights = BTreeMap::new();
        for cluster in upgrade.status.iter().flat_map(|status| &status.clusters) {
            let coverage = if is_unchecked(cluster) {
                Coverage::Running
            } else {
                Coverage::Complete
            };
            preflights.insert(cluster.name.clone(), coverage);
        }
        let verdict = verdict(&reader.reports.clusters, &upgrade);
        reports.insert(
            upgrade.metadata.uid.unwrap_or_default(),
            UpgradeReport {
                verdict,
                preflights,
            },
        );
    }
    reports
}

/// Returns the names of the paused clusters of an upgrade. Any of them holds all of it.
pub(super) fn stopped_clusters<'a>(fleet: &Fleet, upgrade: &'a FleetUpgrade) -> Vec<&'a str> {
    let clusters = upgrade.status.iter().flat_map(|status| &status.clusters);
    let is_stopped = |name: &&str| fleet.get(name).is_some_and(|cluster| cluster.is_stopped());
    clusters
        .map(|cluster| cluster.name.as_str())
        .filter(is_stopped)
        .collect()
}

pub(super) fn verdict(fleet: &Fleet, upgrade: &FleetUpgrade) -> Verdict {
    let Some(status) = &upgrade.status else {
        return Verdict::new(
            Severity::Notice,
            "Progressing",
            "The upgrade is being planned.",
        );
    };
    if has_succeeded(upgrade) {
        return Verdict::new(Severity::Good, "Succeeded", &status.message);
    }
    if let Some(fault) = fault(upgrade) {
        return fault;
    }
    if let Some(name) = stopped_clusters(fleet, upgrade).first() {
        let stops = fleet.stops_of_hosted(name);
        return Verdict::of_pause(&Pause::Stop(stops), name);
    }
    Verdict::new(Severity::Notice, reason(status), &status.message)
}

pub(super) fn problem(reader: &Reader<'_>, upgrade: &FleetUpgrade) -> Option<Problem> {
    let verdict = verdict(&reader.reports.clusters, upgrade);
    // The stop is a problem of its own.
    if !verdict.severity.needs_attention() || verdict.state == verdict::PAUSED {
        return None;
    }
    Some(Problem::of(FleetUpgrade::KIND, upgrade.name(), verdict))
}

/// Returns the state that lasts until a person acts, if there is one.
fn fault(upgrade: &FleetUpgrade) -> Option<Verdict> {
    let name = upgrade.name();
    let status = upgrade.status.as_ref()?;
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
    let severity = if reason(status) == "Failed" {
        Severity::Critical
    } else {
        Severity::Warning
    };
    Some(Verdict::new(severity, state, &status.message).next_step(next_step))
}
