//! Hands replicas over between clusters that both keep a workload. The source scales down only as replicas become available.
//!
//! The binding has the final replica counts. Until the handover ends, the source's Work asks for more, and an annotation records
//! since when. No other state is needed, because the Work holds the current count.

use std::collections::BTreeMap;

use evenkeel_shared::{
    binding::{ResourceBindingSpec, TargetCluster},
    condition,
    moves::raise_to,
    policy::PurgeMode,
    work::Work,
};
use jiff::Timestamp;

use super::{FailoverRules, observed::ObservedState, taint_eviction::purge_mode};
use crate::work;

/// On a Work: the time since which it asks for more replicas than the binding assigns to its cluster.
pub const ANNOTATION: &str = "placement.evenkeel.io/gives-up-since";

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
/// 1. Together they keep as many as are not yet available in the other target clusters, or have no cluster. None keeps more than it
///    has. A cluster that may be serving gives up replicas only for those that are known to serve in another.
/// 2. After the graceful eviction timeout, only a cluster that serves more than the binding assigns to it keeps any.
/// 3. Duplicated workloads, Jobs and policies with `purgeMode: Directly` have no handover.
///
/// `overridden` returns a cluster's replica count after override policies. Replicas that an override removes are not waited
/// for, and replicas that an override adds are not handed over.
pub fn handover(
    spec: &ResourceBindingSpec,
    observed: ObservedState<'_>,
    rules: FailoverRules,
    overridden: impl Fn(&TargetCluster) -> Option<i64>,
) -> Handover {
    let mut handover = Handover::default();
    let assigned: i64 = spec
        .clusters
        .iter()
        .map(|one| i64::from(one.replicas))
        .sum();
    let waits = assigned <= i64::from(spec.replicas)
        && spec.resource.kind != "Job"
        && purge_mode(spec) != PurgeMode::Directly;
    if !waits {
        return handover;
    }
    let current_replicas =
        |target: &TargetCluster| observed.desired_replicas(&target.name).unwrap_or(0);
    let scales_down = |target: &TargetCluster| {
        let current_replicas = current_replicas(target);
        current_replicas > i64::from(target.replicas)
            && overridden(target)
                .is_none_or(|override_replicas| current_replicas > override_replicas)
    };
    let (mut sources, others): (Vec<_>, Vec<_>) =
        spec.clusters.iter().partition(|target| scales_down(target));
    if sources.is_empty() {
        return handover;
    }
    let unavailable = |target: &&TargetCluster| {
        let share = i64::from(target.replicas);
        match lacking(observed, &target.name, share) {
            0 => 0,
            some => overridden(target)
                .map_or(some, |due| lacking(observed, &target.name, due.min(share))),
        }
    };
    let unplaced = i64::from(spec.replicas) - assigned;
    let mut missing = others.iter().map(unavailable).sum::<i64>() + unplaced;
    // A cluster that was taking replicas over is a source too once its share is lowered, although it still lacks them.
    let is_behind = |target: &&&TargetCluster| known_surplus(observed, target) == 0;
    let mut behind: i64 = sources.iter().filter(is_behind).map(unavailable).sum();
    // Replicas that do not serve stand in for none.
    sources.sort_by_key(|target| {
        (
            known_surplus(observed, target) == 0,
            !is_serving_surplus(observed, target),
        )
    });
    // Without an edit of the template, no user has asked for fewer replicas. A copy that was leaving may have missed earlier edits.
    let is_unedited = (spec.clusters.iter())
        .filter_map(|target| work::template_generation(observed.works.get(&target.name)?))
        .any(|generation| generation >= observed.generation);
    // The replicas that earlier sources keep, and that are not known to serve.
    let mut doubtful = 0;
    let now = condition::whole_second(observed.now);
    for target in sources {
        let since = observed.works.get(&target.name).and_then(since);
        let surplus = current_replicas(target) - i64::from(target.replicas);
        if (since.is_some() || is_unedited) && is_serving_surplus(observed, target) {
            let own = Some(&target).filter(is_behind).map_or(0, unavailable);
            let covered = (behind - own).min(surplus - missing).max(0);
            (missing, behind) = (missing + covered, behind - covered);
        }
        let since = since.unwrap_or(now).min(now);
        let remaining = rules.timeout - (now.as_second() - since.as_second());
        let mut kept = if is_serving_surplus(observed, target) {
            missing.min(surplus)
        } else {
            (missing - doubtful).min(surplus)
        };
        if kept <= 0 {
            continue;
        }
        let serving = kept.min(known_surplus(observed, target));
        (missing, doubtful) = (missing - serving, doubtful + kept - serving);
        if remaining > 0 {
            handover.requeue_after = Some(
                handover
                    .requeue_after
                    .map_or(remaining, |requeue_after| requeue_after.min(remaining)),
            );
        } else if !is_serving_surplus(observed, target) {
            // The annotation stays until the handover is complete, so that the timeout does not start again.
            kept = 0;
        }
        let kept = i32::try_from(kept).unwrap_or(i32::MAX);
        let replicas = target.replicas.saturating_add(kept);
        handover
            .clusters
            .insert(target.name.clone(), (replicas, since));
    }
    // No watch event marks the moment when the reports of these clusters start to count.
    let untrusted_for = (spec.clusters.iter())
        .filter_map(|one| observed.recently_ready.remaining_seconds(&one.name));
    if !handover.clusters.is_empty() {
        handover.requeue_after = untrusted_for.chain(handover.requeue_after).min();
    }
    handover
}

/// Returns the replicas of its share that a cluster is still to serve. What its autoscaler wants beyond that share replaces nothing,
/// unless a move has raised the count.
fn lacking(observed: ObservedState<'_>, cluster: &str, share: i64) -> i64 {
    let Some(mut copy) = observed.last_known(cluster) else {
        return share;
    };
    if observed.work(cluster).and_then(raise_to).is_none() {
        copy.wanted = copy.wanted.min(share.max(copy.assigned));
    }
    copy.lacking(share)
}

/// Returns by how many replicas a cluster is known to serve more than its share.
fn known_surplus(observed: ObservedState<'_>, target: &TargetCluster) -> i64 {
    (observed.available(&target.name) - i64::from(target.replicas)).max(0)
}

/// Returns whether a Ready cluster serves more than its share, or may be doing so.
fn is_serving_surplus(observed: ObservedState<'_>, target: &TargetCluster) -> bool {
    observed
        .cluster(&target.name)
        .is_some_and(|view| view.ready)
        && observed
            .copy(&target.name)
            .is_some_and(|copy| !copy.is_fresh || copy.serving > target.replicas.into())
}

fn since(work: &Work) -> Option<Timestamp> {
    let annotations = work.metadata.annotations.as_ref()?;
    annotations.get(ANNOTATION)?.parse().ok()
}

/// Sets the start of a handover on a Work, or removes it if `since` is `None`.
pub fn annotate(work: &mut Work, since: Option<Timestamp>) {
    let annotations = work.metadata.annotations.get_or_insert_default();
    match since {
        Some(since) => annotations.insert(ANNOTATION.to_owned(), since.to_string()),
        None => annotations.remove(ANNOTATION),
    };
}
