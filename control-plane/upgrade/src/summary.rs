//! Sums an upgrade up in its phase, its message and its condition `Ready`, and words its plan.

use evenkeel_shared::{
    condition,
    upgrade::{ClusterUpgrade, FleetUpgradeStatus, UpgradePhase as Phase, UpgradeState as State},
    well_known::READY,
};
use evenkeel_stages::{
    sequence::{Staged as _, Wait, describe_window},
    strategy::Stage,
};
use jiff::Timestamp;

use crate::{
    join_truncated,
    plan::{DISRUPTED, Planner, WAITING, is, is_done},
    stages::describe,
    wait,
};

/// Returns whether a cluster's first preflight has yet to end. Until then, a lack of blocks says nothing.
pub fn is_unchecked(cluster: &ClusterUpgrade) -> bool {
    is(cluster, &WAITING) && !cluster.steps.is_empty() && cluster.first_check_time.is_none()
}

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
    let mut subject = name.clone();
    if !version.is_empty() || !cluster.provider.is_empty() {
        subject = format!(
            "{name} ({})",
            format!("{} {version}", cluster.provider).trim()
        );
    }
    let mut parts = vec![format!("Stage {stage}: {subject} is {state}")];
    parts.extend(cluster.drained.then(|| "it is kept drained".to_owned()));
    parts.extend((!message.is_empty()).then(|| message.trim_end_matches('.').to_owned()));
    parts.extend(is_unchecked(cluster).then(|| "it has not been checked yet".to_owned()));
    let steps = if steps.is_empty() {
        String::new()
    } else {
        format!(" Steps: {}.", steps.join(", "))
    };
    let blocks = cluster.blocks.iter().map(|block| {
        format!(
            "  Failed check {}{}: {}",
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
    lines
        .extend((more > 0).then(|| format!("The status of the upgrade has {more} more clusters.")));
    lines
}

/// Names the first clusters that are in one of some states, each with its cause.
pub fn clusters_in(status: &FleetUpgradeStatus, states: &[State]) -> Option<String> {
    describe(status.clusters.iter().filter(|cluster| is(cluster, states)))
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

/// Sets the message of an upgrade, and its condition `Ready`.
pub(crate) fn set_outcome(
    status: &mut FleetUpgradeStatus,
    reason: &str,
    message: String,
    now: Timestamp,
) {
    let is_ready = if reason == "Succeeded" {
        "True"
    } else {
        "False"
    };
    let mut ready = condition::new(READY, is_ready, reason, &message, now);
    ready.observed_generation = Some(status.observed_generation);
    condition::set(&mut status.conditions, ready);
    status.message = message;
}

/// The reason of an upgrade's condition `Ready`, and its message.
pub(crate) type Outcome = (&'static str, String);

pub(crate) fn await_strategy(name: &str) -> Outcome {
    (
        "StrategyMissing",
        format!("Waiting for RolloutStrategy {name} to be created."),
    )
}

pub(crate) fn await_approval(stage: &Stage) -> Outcome {
    (
        "NeedsApproval",
        format!("Waiting for the approval of stage {}.", stage.name),
    )
}

pub(crate) fn await_window(stage: &Stage, now: Timestamp) -> Outcome {
    let will_open = stage.windows().next_opening(now).is_some();
    let reason = if will_open {
        "WaitingForWindow"
    } else {
        "Stalled"
    };
    (
        reason,
        format!("Waiting for {}.", describe_window(stage, now)),
    )
}

impl Planner<'_> {
    /// Sets the phase, the message and the condition. `wait` is what the stages wait for, if they were looked at.
    pub(crate) fn summarize(&mut self, wait: Option<(&Stage, Wait<String>)>) {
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
            status.stage = wait.map_or_default(|(stage, _)| stage.name.clone());
        }
        set_outcome(status, reason, message, self.inputs.now);
    }

    /// Returns the reason of the condition, and the message.
    fn explain(&self, wait: Option<&(&Stage, Wait<String>)>) -> (&'static str, String) {
        let spec = &self.inputs.upgrade.spec;
        let Some(left) = describe(
            (self.status.clusters.iter())
                .filter(|cluster| !is_done(cluster) || self.waits.contains_key(&cluster.name)),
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
        let started = (self.status.clusters.iter()).filter(|one| one.start_time.is_some());
        if let Some(needed) = self.needs_person(started) {
            return needed;
        }
        let now = self.inputs.now;
        match wait {
            None if self.inputs.strategy.is_none() => await_strategy(&spec.rollout_strategy_name),
            None => self.explain_clusters(
                None,
                format!("These clusters have yet to catch up: {left}."),
            ),
            Some((stage, Wait::Approval)) => await_approval(stage),
            Some((stage, Wait::Window)) => await_window(stage, now),
            Some((stage, Wait::Clusters(_)))
                if !stage.windows().is_open(now) && self.has_pending(stage) =>
            {
                await_window(stage, now)
            }
            Some((stage, Wait::Clusters(why))) => self.explain_clusters(Some(stage), why.clone()),
        }
    }

    /// Returns the reason and the message if any of some clusters needs attention.
    fn needs_person<'c>(
        &self,
        clusters: impl Iterator<Item = &'c ClusterUpgrade>,
    ) -> Option<(&'static str, String)> {
        let clusters: Vec<_> = clusters.collect();
        let waits_for_owner =
            |one: &ClusterUpgrade| matches!(self.waits.get(&one.name), Some(wait::Wait::Owner(_)));
        let is_blocked = |one: &ClusterUpgrade| one.blocks.iter().any(|block| !block.confirmed);
        let of = |reason, applies: &dyn Fn(&ClusterUpgrade) -> bool| {
            Some((
                reason,
                format!(
                    "Waiting for {}.",
                    describe(clusters.iter().copied().filter(|one| applies(one)))?
                ),
            ))
        };
        of("Blocked", &|one| is_blocked(one) && !waits_for_owner(one))
            .or_else(|| of("Stalled", &|one| !one.next_step.is_empty()))
            .or_else(|| of("WaitingForOwner", &waits_for_owner))
    }

    /// Explains the wait for the clusters of a stage, or of the whole upgrade. Those that have not started matter once no other goes on.
    fn explain_clusters(&self, stage: Option<&Stage>, message: String) -> (&'static str, String) {
        let clusters = (self.status.clusters.iter())
            .filter(|cluster| stage.is_none_or(|stage| stage.name == cluster.stage));
        let is_next = |one: &ClusterUpgrade| {
            one.next_step.is_empty() && self.waits.get(&one.name) == Some(&wait::Wait::Check)
        };
        let reason = if clusters
            .clone()
            .any(|one| is(one, &DISRUPTED) || is_next(one))
        {
            "Progressing"
        } else if let Some((reason, _)) =
            self.needs_person(clusters.clone()).filter(|(reason, _)| {
                *reason == "Blocked" || !clusters.clone().any(|one| is(one, &[State::Soaking]))
            })
        {
            reason
        } else if clusters.clone().all(is_done)
            && stage.is_some_and(|stage| self.lost_prover(stage).is_some())
        {
            "Blocked"
        } else {
            "Progressing"
        };
        (reason, message)
    }
}
