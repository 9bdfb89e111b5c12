//! Judges the state of each AgentUpgrade.

use evenkeel_control_plane_common::cache::upgrades;
use evenkeel_shared::{
    agent_upgrade::AgentUpgrade,
    upgrade::UpgradeState,
    verdict::{Severity, Verdict},
};
use evenkeel_upgrade::{agents::has_ended, events::reason, summary};

use super::{
    Reader,
    status::{Named, Problem, Status},
    upgrades::NEEDS_APPROVAL,
};

pub(super) fn verdict(upgrade: &AgentUpgrade) -> Verdict {
    let Some(status) = &upgrade.status else {
        return Verdict::new(
            Severity::Notice,
            "Progressing",
            "The upgrade is being planned.",
        );
    };
    let name = upgrade.name();
    let strategy = &upgrade.spec.rollout_strategy_name;
    let warning = |state: &str| Verdict::new(Severity::Warning, state, &status.message);
    let retry = "Remove the cause, and run kubectl evenkeel upgrade-agents again, or with the earlier image to go back";
    match reason(status) {
        ended @ ("Succeeded" | "Superseded") => {
            Verdict::new(Severity::Good, ended, &status.message)
        }
        "Failed" => {
            Verdict::new(Severity::Critical, "UpgradeFailed", &status.message).next_step(retry)
        }
        "NeedsApproval" => warning(NEEDS_APPROVAL)
            .next_step(format!("kubectl evenkeel approve agentupgrade/{name}")),
        "Paused" => warning("UpgradePaused")
            .next_step("Set spec.paused to false, or delete the AgentUpgrade"),
        "StrategyMissing" => {
            warning("UpgradeBlocked").next_step(format!("Create the RolloutStrategy {strategy}"))
        }
        "Stalled" => warning("UpgradeStalled").next_step(format!(
            "Give the stage a window in the RolloutStrategy {strategy}"
        )),
        waiting => {
            match summary::clusters_in(status, &[UpgradeState::Blocked, UpgradeState::Failed]) {
                Some(clusters) => {
                    let message = format!("These clusters cannot take the image: {clusters}.");
                    let next_step = format!(
                        "kubectl get agentupgrade {name} -o yaml has the cause for each cluster. Remove it, or delete the AgentUpgrade"
                    );
                    Verdict::new(Severity::Warning, "UpgradeBlocked", &message).next_step(next_step)
                }
                None => Verdict::new(Severity::Notice, waiting, &status.message),
            }
        }
    }
}

/// Adds the upgrades that have not ended and that the user may read to a status: as problems, or else as notes.
pub(super) fn add_to(status: &mut Status, reader: &Reader<'_>) {
    for upgrade in upgrades::of_agents(&reader.reports.census.store) {
        if has_ended(&upgrade)
            || !reader.may("get", &upgrades::agent_resource(), "", upgrade.name())
        {
            continue;
        }
        let verdict = verdict(&upgrade);
        if verdict.severity.needs_attention() {
            status
                .problems
                .push(Problem::of(AgentUpgrade::KIND, upgrade.name(), verdict));
        } else {
            status.agent_upgrades.push(Named {
                name: upgrade.name().to_owned(),
                verdict,
            });
        }
    }
}
