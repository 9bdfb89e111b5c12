//! Decides whether a preemptor needs capacity.
//!
//! It does if replicas find no cluster, or if a member finds no node for its pods and the estimate agrees. If pods stay pending although
//! the estimate has room for them, they lack something else, and evicting for them again would be in vain.

use std::collections::BTreeMap;

use evenkeel_placement::{capacity::estimate::Estimator, decision::reason};
use evenkeel_shared::binding::{ResourceBinding, TargetCluster};

use super::search::Reports;
use crate::{
    binding,
    failover::{APPLICATION_REASON, copy::CopyView, eviction::Transition},
    plan::{
        Hold, Interpreted, Placed, Snapshot, find_cluster, impaired, replacement,
        scheduler::Scheduler, stuck,
    },
    simulation::overflow::overflow,
};

/// On the binding of a preemptor: the clusters in which its pods stay pending although they fit, as the keys of a JSON map.
const IN_VAIN_ANNOTATION: &str = "placement.evenkeel.io/preempts-in-vain";

/// Returns whether all replicas of a placed template have, or will get, the capacity that they need. If `placed` is a trial without
/// some victims, `real` is its binding with them. Without `counts_surge`, the extra pods of an update need none.
pub(super) fn is_served(
    snapshot: &Snapshot<'_>,
    template: &Interpreted<'_>,
    (placed, real): (&Placed, &ResourceBinding),
    reports: Reports<'_>,
    counts_surge: bool,
) -> bool {
    let (spec, Some(info)) = (&placed.binding.spec, template.info()) else {
        return true;
    };
    let is_open = |target: &&TargetCluster| {
        find_cluster(snapshot.fleet, &target.name)
            .is_some_and(|view| !impaired::is_closed(spec, view))
    };
    let open: i64 = spec
        .clusters
        .iter()
        .filter(is_open)
        .map(|target| i64::from(target.replicas))
        .sum();
    if placed.hold != Hold::Nothing
        || !(placed.decision().scheduled
            || cannot_fail_over(placed)
            || (binding::is_divided(spec) && open >= spec.replicas.into()))
    {
        return false;
    }
    if let Reports::Simulated(stored) = reports {
        // A replacement that waits for a fence has no pods that could lack a node.
        if replacement::fence(snapshot, &placed.binding).is_some() {
            return true;
        }
        let overflowing = overflow(snapshot, stored, &placed.binding);
        if (overflowing.keys()).any(|name| !binding::is_suspended(spec, name)) {
            return false;
        }
        // Changed pods replace those that are pending.
        if stored.is_none_or(|stored| stored.spec.replica_requirements != spec.replica_requirements)
        {
            return true;
        }
    }
    let (scheduler, in_vain) = (
        Scheduler::new(snapshot, info, Hold::Nothing, template.now),
        in_vain(snapshot, &placed.binding),
    );
    // Nothing is reserved for a move that is not due yet, so its victims would take their capacity back.
    let moves = |cluster: &str| match reports {
        Reports::Simulated(stored) => {
            stored.is_some_and(|stored| stuck::will_move(stored, cluster))
        }
        Reports::Real(_) => {
            stuck::will_move(&placed.binding, cluster)
                && (placed.starts_move() || stuck::will_move(real, cluster))
        }
    };
    // An update that no victim could help must not keep replicas without a cluster.
    let counts_surge = counts_surge
        && (!binding::is_divided(spec)
            || binding::total(&real.spec.clusters) >= real.spec.replicas.into());
    spec.clusters.iter().all(|target| {
        in_vain.contains_key(&target.name)
            || binding::is_suspended(spec, &target.name)
            || moves(&target.name)
            || pending_pods_fit(&scheduler, &placed.binding, target, counts_surge) != Some(false)
    })
}

/// Returns whether an application failover is on hold, because the policy allows no other cluster. The pods may be failing only for
/// lack of a node, so they can still preempt where they are.
pub(super) fn cannot_fail_over(placed: &Placed) -> bool {
    placed.decision().reason == reason::NO_CLUSTER_FIT
        && (placed.adjusted.events.iter())
            .any(|one| one.transition == Transition::Held && one.reason == APPLICATION_REASON)
}

/// Returns whether the estimate has room for the pods that find no node in a cluster, or `None` if there are none. With
/// `counts_surge`, the extra pod of an update is among them.
fn pending_pods_fit(
    scheduler: &Scheduler<'_>,
    binding: &ResourceBinding,
    target: &TargetCluster,
    counts_surge: bool,
) -> Option<bool> {
    let (snapshot, spec) = (scheduler.snapshot, &binding.spec);
    let work = snapshot.works.get(&target.name)?;
    let cluster = find_cluster(snapshot.fleet, &target.name).filter(|view| view.ready)?;
    stuck::unschedulable(work)?;
    let (copy, status) = (CopyView::of(work, true), stuck::reported_status(work)?);
    // The estimate is for the stable revision, and a rollout judges its new one itself. An update whose pods fail where they have a node
    // would not end with more capacity either.
    if stuck::has_unproven_pods(&copy, snapshot)
        && (binding::rollout_strategy(binding).is_some()
            || snapshot.works.values().any(stuck::has_failing_pod))
    {
        return None;
    }
    let (wanted, ready) = match spec.resource.kind.as_str() {
        "Job" => (
            status["active"].as_i64()?,
            status["ready"].as_i64().unwrap_or(0),
        ),
        _ => (copy.wanted, copy.serving),
    };
    // The report of a very large cluster leaves pods out.
    let reported = (cluster.node_capacity()?.occupants())
        .find(|(name, _)| *name == work.name())
        .map_or(0, |(_, pods)| pods);
    let located = reported.max(ready);
    let pending = (wanted.min(target.replicas.into()) - located)
        .max((counts_surge && copy.is_updating).into());
    let mut estimator = Estimator::new(spec, &scheduler.bounds, Some(&snapshot.others));
    // The estimate would take the pods that the report may lack for further ones, but those are among the pending ones. Only those
    // that are Ready already have taken capacity that the report shows as free.
    let unreported = snapshot.others.unreported.get(target.name.as_str());
    let seen = located + (unreported.copied().unwrap_or(0) - (located - reported)).max(0);
    (pending > 0).then(|| pending <= estimator.additional(cluster, (located, seen), false))
}

/// Returns the recorded clusters in which the same pods are still pending.
fn in_vain(snapshot: &Snapshot<'_>, binding: &ResourceBinding) -> BTreeMap<String, bool> {
    let stored = (snapshot.binding.as_ref())
        .filter(|stored| stored.spec.replica_requirements == binding.spec.replica_requirements);
    let mut clusters = stored
        .map(|stored| binding::read_json(stored, IN_VAIN_ANNOTATION))
        .unwrap_or_default();
    clusters.retain(|name, _| {
        snapshot
            .works
            .get(name)
            .and_then(stuck::unschedulable)
            .is_some()
    });
    clusters
}

/// Records the clusters in which preempting would be in vain.
pub(in crate::plan) fn record(binding: &mut ResourceBinding, scheduler: &Scheduler<'_>) {
    let mut clusters = BTreeMap::new();
    if scheduler.inputs.preemption.may_preempt {
        clusters = in_vain(scheduler.snapshot, binding);
        let fitting = (binding.spec.clusters.iter())
            .filter(|target| pending_pods_fit(scheduler, binding, target, true) == Some(true));
        clusters.extend(fitting.map(|target| (target.name.clone(), true)));
    }
    binding::write_json(binding, IN_VAIN_ANNOTATION, &clusters);
}
