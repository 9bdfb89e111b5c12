//! Sums an upgrade up in its phase, its message and its condition `Ready`, and words its plan.

use evenkeel_shared::{
    condition,
    upgrade::{ClusterUpgrade, FleetUpgradeStatus, UpgradePhase as Phase, UpgradeState as State},
    well_known::READY,
};
use evenkeel_stages::{
    sequence::{Wait, describe_window},
    strategy::Stage,
};

use crate::{
    join_truncated,
    plan::{DISRUPTED, Planner, WAITING, is, is_done},
    stages::describe,
};

fn lines_of(cluster: &ClusterUpgrade) -> impl Iterator<Item = String> {
    let ClusterUpgrade {
        name,
        stage,
        version,
        message,
        steps,
        ..
    } = cluster;
    let state = cluster.state.as_ref().map_or("", State::as_str);
    let mut parts = vec![format!(
        "Stage {stage}: {name} ({}) is {state}",
        [&cluster.provider, version]
            .map(String::as_str)
            .join(" ")
            .trim()
    )];
    parts.extend(cluster.drained.then(|| "it is kept drained".to_owned()));
    parts.extend((!message.is_empty()).then(|| message.trim_end_matches('.').to_owned()));
    parts.extend(
        (is(cluster, &WAITING) && cluster.first_check_time.is_none())
            .then(|| "it has not been checked yet".to_owned()),
    );
    let steps = if steps.is_empty() {
        String::new()
    } else {
        format!(" Steps: {}.", steps.join(", "))
    };
    let blocks = cluster.blocks.iter().map(|block| {
        format!(
            "  Block {}{}: {}",
            block.id,
            if block.confirmed { " (confirmed)" } else { "" },
            block.message
        )
    });
    [format!("{}.{steps}", parts.join("; "))]
        .into_iter()
        .chain(blocks)
}

/// Returns what an upgrade waits for, and then the clusters in their order, with their steps and blocks. Of more than `limit`
/// clusters, those that need attention are listed.
pub fn of_plan(status: &FleetUpgradeStatus, limit: usize) -> Vec<String> {
    let mut listed: Vec<_> = status.clusters.iter().enumerate().collect();
    listed.sort_by_key(|(_, cluster)| (is_done(cluster), is(cluster, &[State::Pending])));
    listed.truncate(limit);
    listed.sort_by_key(|(index, _)| *index);
    let more = status.clusters.len() - listed.len();
    let mut lines = vec![status.message.clone()];
    lines.extend(
        listed
            .into_iter()
            .flat_map(|(_, cluster)| lines_of(cluster)),
    );
    lines.extend(
        (more > 0).then(|| format!("The status of the FleetUpgrade has {more} more clusters.")),
    );
    lines
}

/// Returns what the deletion of an upgrade leaves behind.
pub fn of_deletion(status: &FleetUpgradeStatus) -> Vec<String> {
    let sentence = |keep: &dyn Fn(&ClusterUpgrade) -> bool, text: &str| {
        let names = join_truncated(
            status
                .clusters
                .iter()
                .filter(|cluster| keep(cluster))
                .map(|cluster| &cluster.name),
        );
        (!names.is_empty()).then(|| format!("{text}: {names}"))
    };
    let half_way = |cluster: &ClusterUpgrade| {
        is(cluster, &[State::Upgrading, State::Failed]) && !cluster.steps.is_empty()
    };
    let warnings = [
        sentence(
            &half_way,
            "a running cloud operation ends by itself and no other follows, so these clusters may stay between versions",
        ),
        sentence(
            &|cluster| cluster.drained,
            "these clusters are uncordoned, once a running cloud operation has ended",
        ),
    ];
    warnings.into_iter().flatten().collect()
}

impl Planner<'_> {
    /// Sets the phase, the message and the condition. `wait` is what the stages wait for, if they were looked at.
    pub fn summarize(&mut self, wait: Option<(&Stage, Wait<String>)>) {
        let (reason, mut message) = self.explain(wait.as_ref());
        let (is_paused, is_complete) = (self.is_paused(), reason == "Succeeded");
        let drained: Vec<_> = (self.status.clusters.iter().filter(|one| one.drained))
            .map(|one| &one.name)
            .collect();
        if !drained.is_empty() && reason != "Progressing" {
            message = format!(
                "{message} These clusters stay drained, unless spec.evacuate is set to false: {}.",
                join_truncated(drained)
            );
        }
        let status = &mut self.status;
        status.phase = Some(match (is_complete, is_paused) {
            (true, _) => Phase::Succeeded,
            (false, true) => Phase::Paused,
            (false, false) => Phase::Progressing,
        });
        if is_complete || !is_paused {
            status.stage = wait
                .map(|(stage, _)| stage.name.clone())
                .unwrap_or_default();
        }
        let mut ready = condition::new(
            READY,
            if is_complete { "True" } else { "False" },
            reason,
            &message,
            self.inputs.now,
        );
        ready.observed_generation = Some(status.observed_generation);
        condition::set(&mut status.conditions, ready);
        status.message = message;
    }

    /// Returns the reason of the condition, and the message.
    fn explain(&self, wait: Option<&(&Stage, Wait<String>)>) -> (&'static str, String) {
        let spec = &self.inputs.upgrade.spec;
        let Some(left) = describe(
            self.status
                .clusters
                .iter()
                .filter(|cluster| !is_done(cluster)),
        ) else {
            let count = |state: State| self.in_state(&[state]).count();
            let [upgraded, unchanged, skipped] =
                [State::Upgraded, State::Unchanged, State::Skipped].map(count);
            return (
                "Succeeded",
                format!(
                    "The upgrade to {} has ended: {upgraded} cluster(s) upgraded, {unchanged} unchanged and {skipped} skipped.",
                    spec.kubernetes_version
                ),
            );
        };
        if let Some(failed) = describe(self.in_state(&[State::Failed])) {
            return (
                "Failed",
                format!("The upgrade is paused, because of {failed}."),
            );
        }
        if spec.paused {
            return ("Paused", "The upgrade is paused by spec.paused.".to_owned());
        }
        match wait {
            None if self.inputs.strategy.is_none() => (
                "StrategyMissing",
                format!(
                    "Waiting for RolloutStrategy {} to be created.",
                    spec.rollout_strategy_name
                ),
            ),
            None => (
                self.reason(None),
                format!("These clusters have yet to catch up: {left}."),
            ),
            Some((stage, Wait::Approval)) => (
                "NeedsApproval",
                format!("Waiting for the approval of stage {}.", stage.name),
            ),
            Some((stage, Wait::Window)) => (
                "WaitingForWindow",
                format!("Waiting for {}.", describe_window(stage, self.inputs.now)),
            ),
            Some((stage, Wait::Clusters(why))) => (self.reason(Some(stage)), why.clone()),
        }
    }

    /// Returns whether a person is needed for the clusters that a stage, or the whole upgrade, waits for.
    fn reason(&self, stage: Option<&Stage>) -> &'static str {
        let mut clusters = (self.status.clusters.iter())
            .filter(|cluster| stage.is_none_or(|stage| stage.name == cluster.stage));
        if self
            .in_state(&[State::Upgrading])
            .any(|cluster| cluster.provider.is_empty())
        {
            "WaitingForOwner"
        } else if !clusters.clone().any(|cluster| is(cluster, &DISRUPTED))
            && (clusters
                .clone()
                .any(|cluster| is(cluster, &[State::Blocked]))
                || (clusters.all(is_done)
                    && stage.is_some_and(|stage| self.lost_prover(stage).is_some())))
        {
            "Blocked"
        } else {
            "Progressing"
        }
    }
}
