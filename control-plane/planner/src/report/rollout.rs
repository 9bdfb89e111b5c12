//! Words the status and the events of a staged rollout.

use evenkeel_render::text::{join_truncated, listed};
use evenkeel_shared::{
    rollout::{RevisionObject, RolloutPhase, StagedRolloutStatus},
    state::WorkloadState,
};
use evenkeel_stages::sequence::describe_window;

use crate::{
    memory::rollout::{Blame, Failure},
    observe::Facts,
    output::{PlannedAction, RolloutEvent, TemplateEvent},
    revise::rollout::{
        Advanced, Outcome,
        notes::{Named, Neighbour, Note},
        rejected::Withheld,
        write_rollout,
    },
};

/// The creation of a strategy wakes only the templates that have a rollout, so the others look for it this often.
const STRATEGY_CHECK_SECONDS: i64 = 5;

/// The reasons of the Events of rollouts.
pub const EVENT_REASONS: [&str; 10] = [
    "RolloutStarted",
    "RolloutUnstaged",
    "RolloutAwaitingApproval",
    "RolloutStageStarted",
    "RolloutStagePassed",
    "RolloutClusterFailed",
    "RolloutPaused",
    "RolloutResumed",
    "RolloutRolledBack",
    "RolloutSucceeded",
];

/// What a rollout adds to a plan, and to the status of its template.
#[derive(Default)]
pub(crate) struct RolloutPlan {
    pub steps: Vec<PlannedAction>,
    pub events: Vec<RolloutEvent>,
    pub requeue_after: Option<i64>,
    /// Whether the latest revision has yet to pass a stage.
    pub is_unfinished: bool,
    /// Why the latest revision failed.
    pub failure: Option<String>,
    /// What the rollout makes of the template's state, with a message.
    pub state: Option<(WorkloadState, String)>,
}

impl RolloutPlan {
    pub(crate) fn of(facts: Facts<'_>, outcome: Outcome<'_>) -> Self {
        match outcome {
            Outcome::None => Self::default(),
            Outcome::AwaitsStrategy(name) => Self {
                requeue_after: Some(STRATEGY_CHECK_SECONDS),
                is_unfinished: true,
                state: Some((
                    WorkloadState::RolloutPaused,
                    format!("The first revision waits for RolloutStrategy {name} to be created."),
                )),
                ..Self::default()
            },
            Outcome::Advanced(next) => Self::advanced(facts, *next),
        }
    }

    fn advanced(facts: Facts<'_>, mut next: Advanced) -> Self {
        let own = &facts.snapshot.rollout.own;
        let before = own.status_of(&facts.info.uid);
        let status = next.rollout.status.get_or_insert_default();
        let message = next
            .state
            .as_ref()
            .map_or_else(String::new, |note| note.sentence(status.revision));
        // These waits are recorded when they begin.
        let begun = next
            .state
            .iter()
            .filter(|note| {
                matches!(
                    note,
                    Note::AwaitsApproval(_)
                        | Note::FollowsRollback { .. }
                        | Note::PreflightRejected(_)
                )
            })
            .filter(|_| status.message != message);
        let events = next
            .notes
            .iter()
            .chain(begun)
            .filter_map(|note| note.event(status.revision))
            .collect();
        status.message = message;
        let has_succeeded =
            |status: &StagedRolloutStatus| status.phase == Some(RolloutPhase::Succeeded);
        // The template shows a failure only once it is stored, so that the Warning header on reads of the template has it too.
        let stored = before.filter(|before| before.revision == status.revision);
        let failure = if status.has_failed() {
            stored
                .filter(|status| status.has_failed())
                .map(|_| status.message.clone())
        } else {
            next.withheld
                .as_ref()
                .filter(|withheld| {
                    withheld.has_template && stored.is_some() && has_succeeded(status)
                })
                .map(Withheld::sentence)
        };
        let set_back = || {
            format!(
                "A dependency has an earlier content than the revision in {}.",
                list(&next.set_back)
            )
        };
        Self {
            is_unfinished: !(has_succeeded(status) && before.is_none_or(has_succeeded)),
            failure,
            state: state(status, next.obstacle)
                .or_else(|| Some((WorkloadState::RolledBack, next.withheld?.sentence())))
                .or_else(|| {
                    (!next.set_back.is_empty()).then(|| (WorkloadState::OutOfSync, set_back()))
                }),
            requeue_after: next.requeue_after,
            events,
            steps: Vec::from_iter(
                (own.stored.as_ref() != Some(&next.rollout))
                    .then(|| write_rollout(next.rollout, next.snapshots)),
            ),
        }
    }
}

/// Returns the template's state as far as its rollout decides it. The message of a rollout that goes well is brief, because each change of
/// it is a write of the binding.
fn state(
    status: &StagedRolloutStatus,
    obstacle: Option<WorkloadState>,
) -> Option<(WorkloadState, String)> {
    let state = match (status.phase.as_ref()?, obstacle) {
        (RolloutPhase::RolledBack, _) => WorkloadState::RolledBack,
        (RolloutPhase::Paused, _) => WorkloadState::RolloutPaused,
        (_, Some(obstacle)) => obstacle,
        (RolloutPhase::Progressing, None) if status.stage.is_empty() => WorkloadState::RollingOut,
        (RolloutPhase::Progressing, None) => {
            let message = format!("Revision {} is in stage {}.", status.revision, status.stage);
            return Some((WorkloadState::RollingOut, message));
        }
        _ => return None,
    };
    Some((state, status.message.clone()))
}

/// Formats clusters as `a and b (why), c`, with each remark once.
fn list(clusters: &[Named]) -> String {
    let mut groups: Vec<(&str, Vec<&str>)> = Vec::new();
    for Named { cluster, remark } in clusters {
        match groups.iter_mut().find(|(known, _)| known == remark) {
            Some((_, names)) => names.push(cluster),
            None => groups.push((remark, vec![cluster])),
        }
    }
    let describe = |(remark, names)| match remark {
        "" => listed(names),
        why => format!("{} ({why})", listed(names)),
    };
    join_truncated(groups.into_iter().map(describe).collect())
}

fn names(objects: &[RevisionObject]) -> String {
    join_truncated(
        objects
            .iter()
            .map(|object| format!("{} {}", object.kind, object.name))
            .collect(),
    )
}

impl Withheld {
    fn sentence(&self) -> String {
        let objects = names(&self.objects);
        let revision = self.revision;
        format!(
            "The last edit of {objects} was rolled back, and stays out of revision {revision}. Edit it again to retry."
        )
    }
}

impl Neighbour {
    fn clause(&self) -> String {
        let Self {
            workload,
            object,
            nearer,
        } = self;
        let with = nearer
            .as_ref()
            .map(|other| format!(" with {} {}", other.kind, other.name));
        format!(
            "{} {}, which shares {} {}{}",
            workload.kind,
            workload.name,
            object.kind,
            object.name,
            with.unwrap_or_default()
        )
    }
}

impl Failure {
    pub fn sentence(&self) -> String {
        let Self {
            revision, stage, ..
        } = self;
        let outcome = self.rolled_back_to.map_or_else(
            || "is paused".to_owned(),
            |stable| format!("was rolled back to revision {stable}"),
        );
        match &self.blame {
            Blame::User(user) => format!(
                "Revision {revision} was rejected for stage {stage} by {user}, and {outcome}."
            ),
            Blame::Cluster(name, why) => format!(
                "Revision {revision} failed in stage {stage} and {outcome}, because in {name} {}.",
                why.trim_end_matches('.')
            ),
        }
    }
}

impl Note {
    /// Words the note for the latest revision, whose number is `n`.
    pub(crate) fn sentence(&self, n: i64) -> String {
        match self {
            Self::StrategyCameLate => "The template changed before its policy's strategy took effect, so all clusters get that change at once.".to_owned(),
            Self::EqualsStable(stable) => format!("Revision {n} equals the stable revision {stable}, so it needs no stages."),
            Self::Started { changed, supersedes: None } => format!("Revision {n} changes {}.", names(changed)),
            Self::Started { changed, supersedes: Some(earlier) } => format!("Revision {n} changes {}. It supersedes revision {earlier}.", names(changed)),
            Self::Entered { stage, approver: None } => format!("Revision {n} enters stage {stage}."),
            Self::Entered { stage, approver: Some(user) } => format!("Revision {n} enters stage {stage}, approved by {user}."),
            Self::Passed(stage) => format!("Revision {n} has passed stage {stage}."),
            Self::HasNoReplica(stage) => format!("Revision {n} is not proven in stage {stage}, which has no replica."),
            Self::NoPodRan(stage) => format!("Revision {n} is not proven in stage {stage}, where no pod has run it. A partition, OnDelete or a schedule keeps pods from doing so."),
            Self::ClusterFailed(one) => format!("Revision {} is not healthy in cluster {} of stage {}: {}", one.revision, one.name, one.stage, one.message),
            Self::Failed(failure, pending) if pending.is_empty() => failure.sentence(),
            Self::Failed(failure, pending) => format!("{} The rollback is not complete in {}.", failure.sentence(), list(pending)),
            Self::HasFirstPods => format!("Revision {n} has its first pods, and is judged now."),
            Self::Resumed => format!("Revision {n} goes on, because what paused it has ended."),
            Self::Succeeded => format!("Revision {n} has passed all stages."),
            Self::FollowsRollback { neighbour, stable, except } => format!(
                "The rollout of {}, is rolled back. Until that goes on, revision {n} waits and its clusters return to revision {stable}{}{}.",
                neighbour.clause(),
                if except.is_empty() { "" } else { ", except " },
                list(except)
            ),
            Self::AwaitsStrategy(name) => format!("Changes wait for RolloutStrategy {name} to be created."),
            Self::AwaitsQuota => format!("Revision {n} has not started, because a quota blocks it."),
            Self::AwaitsApproval(stage) => format!("Waiting for the approval of revision {n} for stage {stage}."),
            Self::AwaitsWindow(stage, now) => format!("Waiting for {}.", describe_window(stage, *now)),
            Self::AwaitsReadyCluster(stage) => format!("Waiting for a cluster of stage {stage} that is Ready and not suspended."),
            Self::AwaitsEndOfDrain(stage) => format!("Waiting for the workload to return to stage {stage}, which a FleetUpgrade has drained."),
            Self::AwaitsEndOfMove(stage) => format!("Waiting for the move out of stage {stage} to end."),
            Self::AwaitsReturn(stage) => format!("Waiting for the workload to return to stage {stage}, which it left before the revision had passed. Place it there again, or edit the strategy."),
            Self::AwaitsHealth(clusters) => format!("Waiting for {} to become healthy.", list(clusters)),
            Self::AwaitsReports(clusters) => format!("Waiting for a current report from {}.", list(clusters)),
            Self::AwaitsPreflight(clusters) => format!("Waiting for the preflight in {}.", list(clusters)),
            Self::PreflightRejected(clusters) => format!("Revision {n} has not started, because its preflight is rejected in {}.", list(clusters)),
            Self::PreflightIncomplete(clusters) => format!("Revision {n} has had no preflight in {}.", list(clusters)),
            Self::AwaitsData(clusters) => format!("Waiting for the metrics of {}.", list(clusters)),
            Self::AwaitsMeasurement(clusters) => format!("Waiting for the checks to pass in {}.", list(clusters)),
            Self::AwaitsHeartbeat(clusters) => format!("Waiting for a heartbeat from {}.", list(clusters)),
            Self::AwaitsSoak(Some(end)) => format!("Waiting for the soak to end at {end}."),
            Self::AwaitsSoak(None) => "Waiting for the soak to end.".to_owned(),
            Self::AwaitsNeighbour(neighbour) => format!("Revision {n} has passed all stages, and waits for the rollout of {}.", neighbour.clause()),
            Self::CatchesUp(clusters) => format!("These clusters have yet to catch up: {}", list(clusters)),
            Self::TemplateDeleted => "The template is deleted. If it is created again within ten minutes, its changes pass the stages.".to_owned(),
        }
    }

    fn event(&self, revision: i64) -> Option<RolloutEvent> {
        let (reason, subject, is_warning) = match self {
            Self::StrategyCameLate => ("RolloutUnstaged", "", true),
            Self::PreflightIncomplete(_) => ("RolloutUnstaged", "/preflight", true),
            Self::HasNoReplica(stage) | Self::NoPodRan(stage) => {
                ("RolloutUnstaged", &**stage, true)
            }
            Self::EqualsStable(_) | Self::Started { .. } => ("RolloutStarted", "", false),
            Self::AwaitsApproval(stage) => ("RolloutAwaitingApproval", &**stage, false),
            Self::Entered { stage, .. } => ("RolloutStageStarted", &**stage, false),
            Self::Passed(stage) => ("RolloutStagePassed", &**stage, false),
            Self::ClusterFailed(cluster) => ("RolloutClusterFailed", &*cluster.name, true),
            Self::Failed(failure, _) if failure.rolled_back_to.is_some() => {
                ("RolloutRolledBack", "", true)
            }
            Self::Failed(..) | Self::FollowsRollback { .. } | Self::PreflightRejected(_) => {
                ("RolloutPaused", "", true)
            }
            Self::HasFirstPods => ("RolloutStarted", "/pods", false),
            Self::Resumed => ("RolloutResumed", "", false),
            Self::Succeeded => ("RolloutSucceeded", "", false),
            _ => return None,
        };
        let event = if is_warning {
            TemplateEvent::warning
        } else {
            TemplateEvent::normal
        };
        Some(RolloutEvent {
            event: event(reason, &self.sentence(revision)),
            key: format!("{reason}/{revision}/{subject}"),
        })
    }
}
