//! Decides whether a preemptor needs capacity.
//!
//! It does if replicas find no cluster, or if a member finds no node for its pods and the estimate agrees. If pods stay pending although
//! the estimate has room for them, they lack something else, and evicting for them again would be in vain.

use evenkeel_placement::{
    capacity::estimate::{Bounds, Estimator},
    decision::{offers::Limit, reason},
};
use evenkeel_shared::{
    binding::{ResourceBindingSpec, TargetCluster},
    capacity::PREEMPTIBLE_ANNOTATION,
};

use super::{ChangeLimit, Placed, solver::Solver};
use crate::{
    causes::{Cause, Due},
    input::find_cluster,
    memory::{TrackedBinding, TrackedWork, moves::MoveMemory},
    objects::binding::{self, has},
    observe::{
        Facts, capacity,
        copy::CopyView,
        intent::Source,
        overflow::overflow,
        policy::is_closed,
        reports::{has_failing_pod, has_unproven_pods, reported_status, unschedulable},
        single_writer::awaits_fence,
    },
    wait::Wait,
};

/// What is known about the pods in the members.
#[derive(Clone, Copy)]
pub enum Reports<'a> {
    /// Agents report them.
    Real,
    /// A simulation has to predict the further pending ones. This is the preemptor's real binding.
    Simulated(Option<&'a TrackedBinding>),
}

/// Returns whether victims could help a workload at all.
pub(super) fn can_be_helped(facts: Facts<'_>, placed: &Placed) -> bool {
    facts.snapshot.preemption.may_preempt
        && placed.goal.source == Source::Policy
        && placed.hold == ChangeLimit::Nothing
        && binding::annotation(&placed.binding, PREEMPTIBLE_ANNOTATION).is_some()
        && placed
            .goal
            .solution
            .shortfall
            .is_none_or(|short| ![Limit::Postponed, Limit::NoCluster].contains(&short.limit))
}

/// Returns whether all replicas of a placed template have, or will get, the capacity that they need. Without `counts_surge`, the extra
/// pods of an update need none.
pub(super) fn is_served(
    facts: Facts<'_>,
    placed: &Placed,
    reports: Reports<'_>,
    counts_surge: bool,
) -> bool {
    let snapshot = facts.snapshot;
    let spec = &placed.binding.spec;
    let causes = &placed.goal.causes;
    let is_open = |target: &&TargetCluster| {
        facts
            .observed
            .cluster(&target.name)
            .is_some_and(|view| !is_closed(spec, view))
    };
    let open: i64 = spec
        .clusters
        .iter()
        .filter(is_open)
        .map(|target| i64::from(target.replicas))
        .sum();
    // The pods of a failing application may only lack a node, so they can preempt where they are if the policy allows no other cluster.
    let lacks_room = |(due, obstacle): &(Due, Wait)| match (&due.cause, obstacle) {
        (Cause::Taint { .. } | Cause::Failing(_), Wait::NoRoom(reason, _)) => {
            *reason == reason::UNSCHEDULABLE
        }
        _ => false,
    };
    let is_placed = placed.goal.solution.shortfall.is_none() && !causes.held.iter().any(lacks_room);
    if placed.hold != ChangeLimit::Nothing
        || !(is_placed || (binding::is_divided(spec) && open >= spec.replicas.into()))
    {
        return false;
    }
    if let Reports::Simulated(stored) = reports {
        // A replacement that waits for a fence has no pods that could lack a node.
        if awaits_fence(snapshot, &placed.binding) {
            return true;
        }
        if overflow(snapshot, stored, &placed.binding)
            .keys()
            .any(|name| facts.holds.in_cluster(spec, name).is_none())
        {
            return false;
        }
        // Changed pods replace those that are pending.
        if stored.is_none_or(|stored| stored.spec.replica_requirements != spec.replica_requirements)
        {
            return true;
        }
    }
    let bounds = capacity::bounds(snapshot);
    spec.clusters
        .iter()
        .all(|target @ TargetCluster { name, .. }| {
            // Stuck replicas that only wait for the eviction gate may find another cluster.
            let may_move = causes.gated
                && causes
                    .memory
                    .stuck
                    .get(name)
                    .is_some_and(|stuck| !stuck.is_held);
            may_move
                || is_in_vain(facts, spec, name)
                || facts.holds.in_cluster(spec, name).is_some()
                || pending_pods_fit((facts, &bounds), spec, target, counts_surge) != Some(false)
        })
}

/// Returns whether the estimate has room for the pods that find no node in a cluster, or `None` if there are none. With
/// `counts_surge`, the extra pod of an update is among them.
fn pending_pods_fit(
    (Facts { snapshot, .. }, bounds): (Facts<'_>, &Bounds),
    spec: &ResourceBindingSpec,
    target: &TargetCluster,
    counts_surge: bool,
) -> Option<bool> {
    let work = snapshot.works.get(&target.name)?;
    let cluster = find_cluster(snapshot.fleet, &target.name).filter(|view| view.ready)?;
    unschedulable(work)?;
    let copy = CopyView::of(work, true);
    let status = reported_status(work)?;
    // The estimate is for the stable revision, and a rollout judges its new one itself. An update whose pods fail where they have a node
    // would not end with more capacity either.
    if has_unproven_pods(work, &copy, snapshot)
        && (snapshot.rollout.own.stored.is_some() || snapshot.works.values().any(has_failing_pod))
    {
        return None;
    }
    // A whole job without a node is stuck, and is placed anew with the victims that it needs.
    let (wanted, ready) = if spec.runs_to_completion {
        (
            status["active"].as_i64()?,
            status["ready"].as_i64().unwrap_or(0),
        )
    } else {
        (copy.wanted, copy.serving)
    };
    // The report of a very large cluster leaves pods out.
    let reported = cluster
        .node_capacity()?
        .occupants()
        .find(|(name, _)| *name == work.name())
        .map_or(0, |(_, pods)| pods);
    let located = reported.max(ready);
    let pending = (wanted.min(target.replicas.into()) - located)
        .max((counts_surge && copy.is_updating).into());
    let mut estimator = Estimator::new(spec, bounds, Some(&snapshot.others));
    // The estimate would take the pods that the report may lack for further ones, but those are among the pending ones. Only those
    // that are Ready already have taken capacity that the report shows as free.
    let unreported = snapshot.others.unreported.get(target.name.as_str());
    let seen = located + (unreported.copied().unwrap_or(0) - (located - reported)).max(0);
    (pending > 0).then(|| pending <= estimator.additional(cluster, (located, seen), false))
}

/// Returns whether the stored binding records that the same pods, which are still pending, once had room in a cluster.
fn is_in_vain(
    Facts { snapshot, .. }: Facts<'_>,
    spec: &ResourceBindingSpec,
    cluster: &str,
) -> bool {
    snapshot
        .works
        .get(cluster)
        .and_then(unschedulable)
        .is_some()
        && snapshot.binding.iter().any(|stored| {
            stored.spec.replica_requirements == spec.replica_requirements
                && stored.memory.moves.in_vain.contains_key(cluster)
        })
}

pub(super) fn record_in_vain(
    Solver { facts, bounds, .. }: &Solver<'_>,
    spec: &ResourceBindingSpec,
    memory: &mut MoveMemory,
) {
    let targets = spec
        .clusters
        .iter()
        .take_while(|_| facts.snapshot.preemption.may_preempt)
        .filter(|target| {
            is_in_vain(*facts, spec, &target.name)
                || pending_pods_fit((*facts, bounds), spec, target, true) == Some(true)
        });
    memory.in_vain = targets.map(|target| (target.name.clone(), true)).collect();
}

/// Returns whether a preemptor has pods that are yet to get their nodes in a cluster. Its victims would be evicted again if they returned.
pub fn awaits_nodes(binding: &TrackedBinding, cluster: &str, work: Option<&TrackedWork>) -> bool {
    let is_starting = |work: &TrackedWork| {
        let is_updating = CopyView::of(work, true).is_updating && !has_failing_pod(work);
        let is_pending =
            unschedulable(work).is_some() && !binding.memory.moves.in_vain.contains_key(cluster);
        is_updating || is_pending || !work.is_applied()
    };
    has(&binding.spec.clusters, cluster) && work.is_none_or(is_starting)
}
