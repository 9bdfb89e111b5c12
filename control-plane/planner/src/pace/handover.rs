//! Hands replicas over between clusters that both keep a workload. The binding has the final shares, and a source's Work asks for more
//! until the other clusters serve theirs.

use std::collections::BTreeMap;

use evenkeel_shared::{binding::TargetCluster, condition, policy::PurgeMode};
use jiff::Timestamp;

use super::floor::{Floor, lacking};
use crate::{
    input::failover::FailoverRules, objects::binding, observe::policy::purge_mode, output::Requeue,
};

/// The clusters that temporarily run more replicas than the binding assigns to them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Handover {
    /// The temporary replica count and the start of the handover, by cluster.
    pub clusters: BTreeMap<String, (i32, Timestamp)>,
    /// The seconds after which to reconcile again.
    pub requeue_after: Option<i64>,
}

/// Returns the replicas that clusters keep for now, although the binding scales them down.
///
/// 1. Together they keep as many as do not serve in the other target clusters, or have no cluster. None keeps more than it has.
/// 2. A cluster that is not known to serve more than its share keeps any only in a move, and only until the eviction timeout.
/// 3. Duplicated workloads, Jobs and policies with `purgeMode: Directly` have no handover.
pub(crate) fn plan(floor: &Floor<'_, '_>, rules: FailoverRules) -> Handover {
    let &Floor { spec, observed, .. } = floor;
    let mut handover = Handover::default();
    let mut requeue = Requeue::default();
    let unplaced = i64::from(spec.replicas) - binding::total(&spec.clusters);
    let size = |target: &TargetCluster| observed.desired_replicas(&target.name).unwrap_or(0);
    let is_source = |target: &&TargetCluster| {
        size(target) > target.replicas.into() && size(target) > (floor.due)(target)
    };
    if unplaced < 0 || spec.runs_to_completion || purge_mode(spec) == PurgeMode::Directly {
        return handover;
    }
    let (mut sources, others): (Vec<_>, Vec<_>) = spec.clusters.iter().partition(is_source);
    if sources.is_empty() {
        return handover;
    }
    let known_surplus = |target: &TargetCluster| {
        (observed.available(&target.name) - i64::from(target.replicas)).max(0)
    };
    sources.sort_by_key(|target| known_surplus(target) == 0);
    // A cluster that shrinks too counts as last reported, or no workload could be scaled down right after a start.
    let behind = |target: &TargetCluster| {
        if target.replicas == 0 {
            0
        } else {
            lacking(
                observed,
                &target.name,
                observed.copy(&target.name),
                target.replicas.into(),
            )
        }
    };
    let mut missing = unplaced
        + others
            .iter()
            .map(|target| floor.lacking_in(&target.name))
            .sum::<i64>()
        + sources.iter().map(|target| behind(target)).sum::<i64>();
    let is_move = others
        .iter()
        .any(|target| size(target) < (floor.due)(target));
    let now = condition::whole_second(observed.now);
    for target @ TargetCluster { name, replicas, .. } in sources {
        let begun = observed
            .work(name)
            .and_then(|work| work.memory.handover_since);
        let may_serve = observed.is_ready(name)
            && observed
                .copy(name)
                .is_some_and(|copy| !copy.is_fresh || copy.serving > (*replicas).into());
        let kept = (missing - behind(target)).min(size(target) - i64::from(*replicas));
        let since = begun.map_or(now, |since| since.min(now));
        let remaining = rules.timeout - (now.as_second() - since.as_second());
        if kept > 0 && (may_serve || (remaining > 0 && (is_move || begun.is_some()))) {
            missing -= kept.min(known_surplus(target));
            requeue.within([remaining]);
            handover.clusters.insert(
                name.clone(),
                (
                    replicas.saturating_add(kept.try_into().unwrap_or(i32::MAX)),
                    since,
                ),
            );
        }
    }
    // No watch event marks the moment when the reports of these clusters start to count.
    let waited_for = spec
        .clusters
        .iter()
        .take_while(|_| !handover.clusters.is_empty());
    requeue.within(
        waited_for.filter_map(|target| observed.recently_ready.remaining_seconds(&target.name)),
    );
    Handover {
        requeue_after: requeue.0,
        ..handover
    }
}
