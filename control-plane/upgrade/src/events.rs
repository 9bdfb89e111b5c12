//! The Events that follow from a change of an upgrade's status.

use evenkeel_shared::upgrade::{
    ClusterUpgrade, FleetUpgradeStatus, UpgradePhase as Phase, UpgradeState as State,
};

use crate::stages::describe;

#[derive(Debug)]
pub struct UpgradeEvent {
    pub reason: &'static str,
    /// The stage or the cluster that the Event is about.
    pub subject: String,
    pub message: String,
    pub is_warning: bool,
}

/// Returns the reason of an upgrade's condition `Ready`.
pub fn reason(status: &FleetUpgradeStatus) -> &str {
    status.conditions.first().map_or("", |ready| &ready.reason)
}

fn of_cluster(
    before: Option<&ClusterUpgrade>,
    cluster: &ClusterUpgrade,
) -> Option<(&'static str, String, bool)> {
    let (name, described) = (&cluster.name, describe([cluster].into_iter())?);
    if cluster.start_time.is_some() && before.is_none_or(|before| before.start_time.is_none()) {
        let confirmed = cluster
            .blocks
            .iter()
            .map(|block| format!(" The failed check {} is confirmed.", block.id));
        let steps = if cluster.steps.is_empty() {
            "its agent takes the image".to_owned()
        } else {
            cluster.steps.join(", ")
        };
        return Some((
            "ClusterUpgradeStarted",
            format!(
                "Cluster {name} starts: {steps}.{}",
                confirmed.collect::<Vec<_>>().concat()
            ),
            false,
        ));
    }
    let is_blocked = |one: &ClusterUpgrade| one.blocks.iter().any(|block| !block.confirmed);
    if cluster.state == Some(State::Upgrading)
        && is_blocked(cluster)
        && !before.is_some_and(is_blocked)
    {
        return Some((
            "ClusterUpgradeBlocked",
            format!("Cluster {described} is blocked."),
            true,
        ));
    }
    Some(
        match cluster
            .state
            .as_ref()
            .filter(|_| before.is_none_or(|before| before.state != cluster.state))?
        {
            State::Blocked => (
                "ClusterUpgradeBlocked",
                format!("Cluster {described} is blocked."),
                true,
            ),
            State::Failed => (
                "ClusterUpgradeFailed",
                format!("Cluster {described} has failed."),
                true,
            ),
            State::Skipped => (
                "ClusterUpgradeSkipped",
                format!("Cluster {described} is skipped."),
                true,
            ),
            State::Upgraded => (
                "ClusterUpgraded",
                format!("Cluster {name} has passed at {}.", cluster.version),
                false,
            ),
            _ => return None,
        },
    )
}

pub fn between(before: &FleetUpgradeStatus, after: &FleetUpgradeStatus) -> Vec<UpgradeEvent> {
    let mut events = Vec::new();
    let mut record = |subject: &str, (reason, message, is_warning)| {
        events.push(UpgradeEvent {
            reason,
            subject: subject.to_owned(),
            message,
            is_warning,
        });
    };
    for stage in &after.stages {
        let (name, known) = (
            &stage.name,
            before.stages.iter().find(|one| one.name == stage.name),
        );
        if known.is_none() {
            let approval = after
                .approvals
                .iter()
                .find(|approval| approval.stage == *name);
            let approver = approval.map(|approval| format!(", approved by {}", approval.user));
            record(
                name,
                (
                    "UpgradeStageStarted",
                    format!(
                        "The upgrade enters stage {name}{}.",
                        approver.unwrap_or_default()
                    ),
                    false,
                ),
            );
        }
        if stage.end_time.is_some() && known.is_none_or(|known| known.end_time.is_none()) {
            record(
                name,
                (
                    "UpgradeStagePassed",
                    format!("The upgrade has passed stage {name}."),
                    false,
                ),
            );
        }
    }
    for cluster in &after.clusters {
        if let Some(event) = of_cluster(
            before.clusters.iter().find(|one| one.name == cluster.name),
            cluster,
        ) {
            record(&cluster.name, event);
        }
    }
    let is_drained = after.clusters.iter().any(|cluster| cluster.drained);
    let change = match reason(after) {
        _ if (reason(before), &before.stage) == (reason(after), &after.stage) => None,
        "NeedsApproval" => Some(("UpgradeAwaitingApproval", false)),
        "WaitingForOwner" => Some(("UpgradeAwaitingOwner", false)),
        "WaitingForWindow" => Some(("UpgradeAwaitingWindow", is_drained)),
        "Stalled" => Some(("UpgradeStalled", true)),
        "Paused" | "Failed" => Some(("UpgradePaused", true)),
        "Succeeded" => Some(("UpgradeSucceeded", false)),
        "Superseded" => Some(("UpgradeSuperseded", false)),
        _ => (before.phase == Some(Phase::Paused)).then_some(("UpgradeResumed", false)),
    };
    if let Some((reason, is_warning)) = change {
        record(&after.stage, (reason, after.message.clone(), is_warning));
    }
    events
}
