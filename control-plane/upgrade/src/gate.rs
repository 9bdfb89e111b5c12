//! Whether a step of an upgrade may start. The hosted sync asks again before each request, which may come long after the edit.

use evenkeel_shared::upgrade::{
    BlockType, ClusterUpgrade, FleetUpgrade, UpgradePhase, UpgradeState as State, minor,
};
use evenkeel_stages::{sequence::describe_window, strategy::Strategy};
use jiff::Timestamp;

use crate::{blocks, hosted::Hosted, steps::Step};

/// Returns the stored entry of a cluster.
pub(crate) fn entry<'a>(upgrade: &'a FleetUpgrade, cluster: &str) -> Option<&'a ClusterUpgrade> {
    upgrade
        .status
        .as_ref()?
        .clusters
        .iter()
        .find(|one| one.name == cluster)
}

pub(crate) fn next_step(upgrade: &FleetUpgrade, cluster: &str, hosted: &Hosted) -> Option<Step> {
    let lowest_supported = entry(upgrade, cluster).and_then(|entry| entry.lowest_supported);
    hosted
        .steps(minor(&upgrade.spec.kubernetes_version)?, lowest_supported)?
        .into_iter()
        .next()
}

/// Returns whether a user has confirmed a finding of a cluster's cloud.
pub fn overrides_findings(upgrade: &FleetUpgrade, cluster: &str) -> bool {
    (entry(upgrade, cluster)
        .iter()
        .flat_map(|entry| &entry.blocks))
    .any(|block| block.confirmed && block.type_ == Some(BlockType::CloudFinding))
}

/// Returns why no cloud operation of an upgrade may start in a cluster now, or `None` if one may.
pub fn closed(
    upgrade: &FleetUpgrade,
    strategy: Option<&Strategy>,
    (cluster, hosted): (&str, &Hosted),
    now: Timestamp,
) -> Option<String> {
    let waits = |what: &str| Some(format!("FleetUpgrade {} {what}", upgrade.name()));
    let is_paused = upgrade.spec.paused
        || (upgrade.status.as_ref())
            .is_some_and(|status| status.phase == Some(UpgradePhase::Paused));
    if is_paused || upgrade.metadata.deletion_timestamp.is_some() {
        return waits("is paused");
    }
    let Some(entry) = entry(upgrade, cluster).filter(|entry| entry.state == Some(State::Upgrading))
    else {
        return waits("is not upgrading the cluster");
    };
    if blocks::apply_confirmations(
        &mut blocks::of_operations(cluster, hosted, upgrade),
        upgrade,
    ) {
        return waits("waits for a confirmation");
    }
    match strategy.and_then(|strategy| {
        strategy
            .stages
            .iter()
            .find(|stage| stage.name == entry.stage)
    }) {
        None => waits("waits for its RolloutStrategy"),
        Some(stage) if !stage.windows().is_open(now) => {
            waits(&format!("waits for {}", describe_window(stage, now)))
        }
        Some(_)
            if next_step(upgrade, cluster, hosted)
                .is_none_or(|step| step.to_string() != entry.cleared_step) =>
        {
            waits("has not cleared the step")
        }
        Some(_) => None,
    }
}
