//! Describes moves: why they begin, what they wait for, and how they end.

use std::fmt;

use evenkeel_render::text::join_truncated;
use evenkeel_shared::{
    binding::{GracefulEvictionTask, ResourceBindingSpec},
    moves::CLAIMS_DETACHED,
};

use super::{problem, waits::describe_replacement};
use crate::{
    causes::{Cause, Due},
    deliver::volumes::Detached,
    input::failover::{PLACEMENT_REASON, SPREAD_REASON, STUCK_REASON},
    objects::binding,
    observe::{
        Facts,
        policy::{format_taint, is_out_of_service},
        tasks,
    },
    output::{EndReason, EvictionEvent, RebalanceStage, TemplateEvent, Transition},
    pace::{Pace, Step, departures::Dropped},
    place::{
        Goal,
        skew::{SkewEvent, SkewStep},
    },
    wait::Wait,
};

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Placement => f.write_str("the placement changed"),
            Self::Recovered => f.write_str("the cause of the eviction has ended"),
            Self::Return(_) => f.write_str("the drain has ended"),
            Self::Preempted(preemptor) => write!(f, "preempted by {preemptor}"),
            Self::Taint { taints, .. } => write!(
                f,
                "untolerated taint(s) {}",
                taints
                    .iter()
                    .map(format_taint)
                    .collect::<Vec<_>>()
                    .join(", ")
            ),
            Self::Failing(toleration) => write!(
                f,
                "unhealthy for longer than its toleration of {toleration}s"
            ),
            Self::Unfit(count) | Self::Stuck(count) => {
                write!(f, "{count} replica(s) cannot run there")
            }
        }
    }
}

impl fmt::Display for Dropped<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let order = if self.is_purged {
            ", and purgeMode Directly deletes the old object first"
        } else {
            ""
        };
        write!(f, "the placement changed{order}")?;
        self.missing_state
            .map_or(Ok(()), |error| write!(f, "; {error}"))
    }
}

/// Returns a sentence for each copy that waits to go or to shrink, and for each replacement that cannot come.
pub(super) fn describe(kind: &str, pace: &Pace<'_>) -> Vec<String> {
    let blocked = pace
        .blocked
        .iter()
        .map(|(target, why)| describe_replacement(&target.name, why));
    let waits = pace
        .waits
        .iter()
        .map(|(cluster, wait)| format!("The {kind} in {cluster} {wait}."));
    let frozen = pace
        .waits
        .iter()
        .filter(|(name, _)| {
            pace.targets.contains(name)
                && matches!(pace.steps.get(name), Some(Step::Hold | Step::Stop))
        })
        .map(|(name, _)| format!("The {kind} in {name} is not updated meanwhile."));
    let shrinking = pace.handover.clusters.iter().map(|(name, (kept, _))| {
        format!("The {kind} in {name} keeps {kept} replicas until those of the other clusters are available.")
    });
    waits
        .chain(blocked)
        .chain(frozen)
        .chain(shrinking)
        .collect()
}

/// Says what the moves wait for. A replacement that cannot come is the cause of the other waits.
pub(super) fn summary(pace: &Pace<'_>) -> Option<String> {
    if let Some((target, why)) = pace.blocked.first() {
        return Some(describe_replacement(&target.name, why));
    }
    let waits = pace
        .waits
        .iter()
        .map(|(cluster, wait)| (cluster.to_string(), wait.to_string()));
    let shrinking = pace
        .handover
        .clusters
        .keys()
        .map(|name| (name.clone(), Wait::Handover.to_string()));
    let waits: Vec<_> = waits.chain(shrinking).collect();
    problem::describe(
        waits
            .iter()
            .map(|(cluster, what)| (cluster.as_str(), problem::Cause::Waits(what))),
    )
}

/// Returns the sentence and the event of a move that does not begin.
pub(super) fn describe_held(
    (due, obstacle): &(Due, Wait),
    spec: &ResourceBindingSpec,
) -> Option<(String, EvictionEvent)> {
    let Due { cluster, cause, .. } = due;
    let event = |transition, reason: &str, message| EvictionEvent {
        cluster: cluster.clone(),
        transition,
        reason: reason.to_owned(),
        message,
    };
    if *obstacle == Wait::Data {
        let message = format!("{cause}; it {obstacle}");
        let sentence = format!(" In {cluster} ({cause}), it {obstacle}.");
        let reason = due
            .eviction(spec)
            .map_or(PLACEMENT_REASON, |eviction| eviction.reason);
        return Some((sentence, event(Transition::Held, reason, message)));
    }
    Some(if let Cause::Stuck(count) | Cause::Unfit(count) = cause {
        let why = format!(
            "{count} replica(s) cannot run in {cluster}, and no other cluster can take them"
        );
        (
            format!(" {why}."),
            event(
                Transition::Rebalance(RebalanceStage::Held),
                STUCK_REASON,
                why,
            ),
        )
    } else {
        let held = event(
            Transition::Held,
            due.eviction(spec)?.reason,
            format!("{cause}; blocked: {obstacle}"),
        );
        (
            format!(" Eviction from {cluster} ({cause}) is blocked: {obstacle}."),
            held,
        )
    })
}

pub(crate) fn task_event(task: &GracefulEvictionTask, transition: Transition) -> EvictionEvent {
    EvictionEvent {
        cluster: task.from_cluster.clone(),
        transition,
        reason: task.reason.clone(),
        message: task.message.clone(),
    }
}

pub(super) fn events(facts: Facts<'_>, goal: &Goal, pace: &Pace<'_>) -> Vec<EvictionEvent> {
    let spec = &pace.binding.spec;
    let stored = facts.snapshot.binding.as_ref();
    let observed = facts.observed;
    let ended = pace.ended.iter().map(|(task, reason)| {
        let mut event = task_event(task, Transition::Ended(*reason));
        let from = &task.from_cluster;
        if *reason == EndReason::Purged
            && observed.works.contains_key(from)
            && !observed.cluster(from).is_some_and(is_out_of_service)
        {
            event.message += "; the cluster is unreachable, so the old pods may still run";
        }
        event
    });
    let is_new = |task: &&GracefulEvictionTask| {
        task.reason != STUCK_REASON
            && stored.is_none_or(|stored| tasks::of(&stored.spec, &task.from_cluster).is_none())
    };
    let started = spec
        .graceful_eviction_tasks
        .iter()
        .chain(pace.ended.iter().map(|(task, _)| *task))
        .filter(is_new)
        .map(|task| task_event(task, Transition::Started));
    let stuck = goal
        .causes
        .due
        .iter()
        .filter(|due| matches!(due.cause, Cause::Stuck(_) | Cause::Unfit(_)))
        .map(|Due { cluster, .. }| {
            let moved = binding::share(facts.stored_clusters(), cluster)
                - binding::share(&spec.clusters, cluster);
            let transition = Transition::Rebalance(RebalanceStage::Started);
            let message = format!("{moved} replica(s) move, because they cannot run in {cluster}");
            EvictionEvent {
                cluster: cluster.clone(),
                transition,
                reason: STUCK_REASON.to_owned(),
                message,
            }
        });
    // Stuck replicas are reported once, when they are first held.
    let was_held = |due: &Due| {
        stored.is_some_and(|stored| {
            stored
                .memory
                .moves
                .stuck
                .get(&due.cluster)
                .is_some_and(|stuck| stuck.is_held)
        })
    };
    let held = goal
        .causes
        .held
        .iter()
        .filter(|(due, _)| !matches!(due.cause, Cause::Stuck(_)) || !was_held(due))
        .filter_map(|held| Some(describe_held(held, spec)?.1));
    let cancelled = goal
        .cancelled
        .iter()
        .map(|task| task_event(task, Transition::Cancelled));
    cancelled
        .chain(stuck)
        .chain(started)
        .chain(ended)
        .chain(held)
        .chain(goal.skew.iter().map(skew_event))
        .collect()
}

fn skew_event(SkewEvent { clusters, step }: &SkewEvent) -> EvictionEvent {
    let (stage, message) = match step {
        SkewStep::Started(violation) => (RebalanceStage::Started, violation.clone()),
        SkewStep::Done => (
            RebalanceStage::Done,
            "all new replicas are healthy".to_owned(),
        ),
        SkewStep::Superseded => (
            RebalanceStage::Cancelled,
            "the placement changed during the move".to_owned(),
        ),
        SkewStep::TargetsLost => (
            RebalanceStage::Cancelled,
            "no cluster that gains replicas is Ready".to_owned(),
        ),
        SkewStep::TimedOut => (
            RebalanceStage::Cancelled,
            "the new replicas did not become healthy in time".to_owned(),
        ),
        SkewStep::Ineffective(violation) => (
            RebalanceStage::Held,
            format!("{violation}; the last move did not improve the spread"),
        ),
        SkewStep::NoMove(violation) => (
            RebalanceStage::Held,
            format!("{violation}; found no move that improves the spread"),
        ),
    };
    EvictionEvent {
        cluster: clusters.join(", "),
        transition: Transition::Rebalance(stage),
        reason: SPREAD_REASON.to_owned(),
        message,
    }
}

pub(super) fn claims_event(Detached { cluster, claims }: &Detached) -> TemplateEvent {
    let claims = join_truncated(claims.clone());
    let message = format!(
        "The claims {claims} stay in cluster {cluster}, because their replicas move. Delete them there when their data is not needed."
    );
    TemplateEvent::warning(CLAIMS_DETACHED, &message)
}
