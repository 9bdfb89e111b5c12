//! Writes the reason and the message of the Scheduled condition.

use std::sync::Arc;

use evenkeel_placement::{
    decision::{
        offers::{Limit, Shortfall},
        reason,
    },
    fleet::ClusterView,
};
use evenkeel_render::text::join_truncated;
use evenkeel_shared::{binding::ResourceBindingSpec, taint};
use jiff::Timestamp;

use super::{moves::describe_held, shortages::describe_shortages};
use crate::{
    causes::Cause,
    input::Snapshot,
    memory::TrackedBinding,
    objects::{
        binding::{self, has, is_placed_in, target},
        quota,
    },
    observe::{
        Facts,
        capacity::has_room,
        imported,
        intent::Source,
        policy::{given_tolerations, is_allowed, open_clusters},
    },
    place::{
        Placed,
        preemption::{Nomination, RENEWAL_SECONDS},
    },
    wait::Wait,
};

/// The reason of the Scheduled condition while the policy that claims the template cannot be decoded.
const UNREADABLE_POLICY: &str = "PolicyUnreadable";

pub(super) const NO_FAILOVER: &str = "It does not fail over: give its policy a failover, or start the control plane with --failover.";

impl<K> Nomination<K> {
    /// Says in the preemptor's decision what it waits for.
    pub fn announce(&self, placed: &mut Placed) {
        let mut names: Vec<_> = self
            .names
            .iter()
            .map(|(victim, cluster)| format!("{victim} in {cluster}"))
            .collect();
        names.sort();
        let wait = if names.is_empty() {
            "It waits for terminating pods to free their resources.".to_owned()
        } else {
            format!("It preempts {}.", join_truncated(names))
        };
        placed.problem = Some(format!("No cluster has the free capacity for it. {wait}"));
        let message = &mut placed.goal.solution.decision.message;
        *message = format!("{message} {wait}");
        placed.goal.causes.requeue.within([RENEWAL_SECONDS]);
    }
}

/// Completes the solver's decision with all else that has shaped it.
pub(crate) fn describe(facts: Facts<'_>, placed: &mut Placed) {
    placed.problem = super::unplaced::describe(facts, placed);
    let snapshot = facts.snapshot;
    let binding = &placed.binding;
    let goal = &placed.goal;
    let (mut reason, mut message) = match &goal.source {
        Source::Policy => (placed.decision().reason, describe_solution(facts, placed)),
        Source::Dependents => (
            reason::SUCCESS,
            "Propagated with the workloads that depend on it.".to_owned(),
        ),
        Source::Unclaimed => (
            reason::SUCCESS,
            "No policy claims the template; its last placement is kept.".to_owned(),
        ),
        Source::UndecodablePolicy(policy) => (
            UNREADABLE_POLICY,
            format!("Failed to decode policy {policy}; the placement is kept."),
        ),
        Source::Imported(awaited) => (imported::AWAITING_TAKEOVER, awaited.clone()),
        Source::Finished => (
            reason::SUCCESS,
            format!(
                "The {} has finished and is not scheduled again.{}",
                facts.info.kind,
                describe_missed(snapshot, binding)
            ),
        ),
    };
    if goal.causes.lacks_failover {
        message = format!("{message} {NO_FAILOVER}");
    }
    for held @ (due, obstacle) in &goal.causes.held {
        message.extend(describe_held(held, &binding.spec).map(|(sentence, _)| sentence));
        if let (Cause::Taint { .. } | Cause::Failing(_), Wait::NoRoom(why, _)) =
            (&due.cause, obstacle)
        {
            reason = why;
        }
    }
    if reason == reason::UNSCHEDULABLE && snapshot.has_unproven_requirements() {
        message += " The requests and node constraints are those of the stable revision, until a rollout has proven the template's. Without \
            the rollout strategy, all clusters would get the template at once.";
    }
    if goal.source == Source::Policy
        && let Some(class) = facts.snapshot.preemption.denied_class.as_ref()
    {
        message = format!(
            "{message} The priority is 0, because no PlacementRestriction gives PriorityClass {class} to the namespace."
        );
    }
    if let Some(why) = &goal.quota.refusal {
        (reason, message) = (
            quota::QUOTA_EXCEEDED,
            format!("{why}. The change is blocked until it fits."),
        );
    }
    if let Some((clusters, why)) = &goal.quota.autoscaled_beyond {
        let clusters = join_truncated(clusters.clone());
        message = format!(
            "{message} The autoscaler in {clusters} exceeds a quota, and only staticAssignments can stop it. {why}."
        );
    }
    let decision = &mut placed.goal.solution.decision;
    (decision.scheduled, decision.reason, decision.message) =
        (reason == reason::SUCCESS, reason, message);
    // A victim waits for capacity, which is looked at again.
    if reason == reason::NO_CLUSTER_FIT && !placed.goal.causes.memory.preempted.is_empty() {
        decision.reason = reason::UNSCHEDULABLE;
    }
}

/// Adds to the solver's message what it could not see: the clusters that it was not offered, and what the others lack.
fn describe_solution(
    Facts { snapshot, now, .. }: Facts<'_>,
    Placed { binding, goal, .. }: &Placed,
) -> String {
    let spec = &binding.spec;
    let memory = &goal.causes.memory;
    let mut message = goal.solution.decision.message.clone();
    let Some(Shortfall { limit, replicas }) = goal.solution.shortfall else {
        return message;
    };
    let restricted = snapshot.restrictions.describe(snapshot.fleet, spec);
    if limit == Limit::NoCluster
        && goal.solution.decision.tally.rejected.is_empty()
        && !snapshot.fleet.is_empty()
    {
        message = format!("0/{} clusters are available.", snapshot.fleet.len());
    }
    if limit == Limit::Postponed {
        return message + &restricted;
    }
    let list = |text: &str, names: Vec<String>| {
        if names.is_empty() {
            String::new()
        } else {
            format!(" {text} {}.", join_truncated(names))
        }
    };
    let failed = memory
        .avoided(now)
        .map(|(name, _)| name.clone())
        .filter(|name| !has(&spec.clusters, name));
    message =
        message + &list("The workload has recently failed in", failed.collect()) + &restricted;
    message += &list(
        "These clusters match, but are tainted:",
        tainted(snapshot, spec),
    );
    if limit == Limit::Capacity || (limit == Limit::Skew && replicas > 0) {
        let near = snapshot
            .others
            .near
            .as_ref()
            .filter(|near| !near.is_empty());
        message += &list(
            "The workload's affinity group runs in",
            near.into_iter()
                .flatten()
                .map(ToString::to_string)
                .collect(),
        );
        // A cluster that only the skew keeps from growing lacks nothing.
        let is_full = |view: &ClusterView| {
            let share = binding::share(&spec.clusters, &view.name);
            limit == Limit::Capacity
                || !has_room(snapshot, spec, &target(&view.name, share.saturating_add(1)))
        };
        let open = open_clusters(snapshot, spec).filter(|view| {
            near.is_none_or(|near| near.contains(view.name.as_str())) && is_full(view)
        });
        message += &describe_shortages(snapshot, binding, open);
    }
    let causes: Vec<_> = memory
        .preempted
        .iter()
        .map(|(cluster, cause)| format!("{cause} in {cluster}"))
        .collect();
    if causes.is_empty() {
        message
    } else {
        format!("The workload was {}; {message}", join_truncated(causes))
    }
}

/// Names the clusters that only a taint keeps from being chosen.
fn tainted(snapshot: &Snapshot<'_>, spec: &ResourceBindingSpec) -> Vec<String> {
    let describe = |view: &Arc<ClusterView>| {
        if !is_allowed(snapshot, spec, view) {
            return None;
        }
        let taint = taint::first_untolerated(&view.taints, given_tolerations(spec))?;
        // A simulation dates its taints back to that time.
        let since = taint
            .time_added
            .as_ref()
            .filter(|added| added.0 != Timestamp::UNIX_EPOCH)
            .map(|added| format!(" since {}", added.0));
        Some(format!(
            "{} ({}{})",
            view.name,
            taint.key,
            since.unwrap_or_default()
        ))
    };
    snapshot.fleet.iter().filter_map(describe).collect()
}

/// Names the clusters in which a duplicated Job was to run, and that were not available before it finished in the others. The text
/// starts with a space.
fn describe_missed(snapshot: &Snapshot<'_>, binding: &TrackedBinding) -> String {
    let spec = &binding.spec;
    let everywhere = spec.placement.as_ref().filter(|placement| {
        !binding::divides(placement)
            && placement.spread_constraints.is_empty()
            && placement.cluster_affinities.is_empty()
    });
    let missed: Vec<_> = snapshot
        .fleet
        .iter()
        .filter(|view| everywhere.is_some_and(|placement| is_placed_in(placement, view)))
        .filter(|view| {
            snapshot.restrictions.forbidding(view, spec).is_none()
                && !snapshot.works.contains_key(&view.name)
        })
        .map(|view| view.name.clone())
        .collect();
    if missed.is_empty() {
        return String::new();
    }
    format!(
        " It did not run in {}, which could not take it before then.",
        join_truncated(missed)
    )
}
