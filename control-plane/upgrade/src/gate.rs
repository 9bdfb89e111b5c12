//! Whether a step of an upgrade may start. The hosted sync asks again before each request, which may come long after the edit.

use evenkeel_shared::upgrade::{
    ClusterUpgrade, FleetUpgrade, UpgradePhase, UpgradeState as State, minor,
};
use evenkeel_stages::{sequence::describe_window, strategy::Strategy};
use jiff::Timestamp;

use crate::{blocks, fleet::Member, hosted::Hosted};

/// Returns the stored entry of a cluster.
pub fn entry<'a>(upgrade: &'a FleetUpgrade, cluster: &str) -> Option<&'a ClusterUpgrade> {
    upgrade
        .status
        .as_ref()?
        .clusters
        .iter()
        .find(|one| one.name == cluster)
}

/// Returns why a cluster has not shown that it survived its last step, or `None` if the next may follow. Ready alone lags by the grace period.
pub fn unproven(member: &Member) -> Option<String> {
    if !member.view.ready {
        return Some("it is not Ready".to_owned());
    }
    let is_behind = minor(&member.version) < minor(&member.hosted.as_ref()?.version);
    is_behind.then(|| format!("its agent still reports {}", member.version))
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
        Some(_) => None,
    }
}
