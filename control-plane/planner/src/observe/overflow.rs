//! Predicts which of the replicas that a binding assigns will not run. The scheduler does not look at capacity for duplicated workloads,
//! for static weights, or when only the pods change.

use std::{collections::BTreeMap, sync::Arc};

use evenkeel_placement::capacity::{ReplicaRequests, estimate::Estimator};
use evenkeel_shared::capacity::QuotaReport;

use super::{
    capacity::{self, seen_replicas, with_placement},
    copy::CopyView,
    reports::{located_pods, unschedulable},
};
use crate::{
    input::{Snapshot, find_cluster},
    memory::TrackedBinding,
    objects::binding::share,
};

/// Returns the replicas that do not fit, for each cluster that gets added or changed ones.
pub fn overflow(
    snapshot: &Snapshot<'_>,
    stored: Option<&TrackedBinding>,
    next: &TrackedBinding,
) -> BTreeMap<String, i32> {
    let old = stored.and_then(|stored| stored.spec.replica_requirements.as_ref());
    let is_changed = old != next.spec.replica_requirements.as_ref();
    let had = |cluster: &str| stored.map_or(0, |stored| share(&stored.spec.clusters, cluster));
    if next.spec.replicas == 0 {
        return BTreeMap::new();
    }
    let bounds = capacity::bounds(snapshot);
    let mut others = snapshot.others.clone();
    let ran = stored.map_or_default(seen_replicas);
    with_placement(next, |placement| {
        let copies = || {
            placement.copies.iter().filter(|copy| {
                // A victim's pods have been taken off their nodes.
                let has_returned = copy.seen == 0 && ran.get(copy.cluster) > Some(&0);
                is_changed || has_returned || copy.replicas > had(copy.cluster).into()
            })
        };
        // Changed pods replace those that run.
        for copy in copies().filter(|copy| is_changed && copy.seen > 0) {
            let taken = Arc::make_mut(&mut others.taken)
                .entry(copy.cluster.into())
                .or_default();
            taken.add_in(placement.namespace, &ReplicaRequests::new(old), -copy.seen);
        }
        others.unreported.clear();
        let mut estimator = Estimator::new(&next.spec, &bounds, Some(&others));
        let overflowing = copies().filter_map(|copy| {
            let cluster = find_cluster(snapshot.fleet, copy.cluster)
                .filter(|cluster| cluster.ready && cluster.resources.is_some())?;
            let running =
                located(snapshot, copy.cluster).map_or(copy.seen, |pods| pods.min(copy.seen));
            let kept = if is_changed { 0 } else { running };
            // Pods that have started since the last report count against a static assignment all the same.
            let most = if snapshot.others.unreported.contains_key(copy.cluster) {
                estimator.admitted_by(&assignments(snapshot, copy.cluster))
            } else {
                None
            };
            let additional = estimator
                .additional(cluster, (kept, kept), true)
                .min(most.map_or(i64::MAX, |most| (most - kept).max(0)));
            let excess = copy.replicas - kept - additional;
            Some((
                copy.cluster.to_owned(),
                i32::try_from(excess).ok().filter(|excess| *excess > 0)?,
            ))
        });
        overflowing.collect()
    })
}

/// Returns the static assignments of a cluster, as if nothing were used.
fn assignments(snapshot: &Snapshot<'_>, cluster: &str) -> Vec<QuotaReport> {
    snapshot
        .quotas
        .quotas
        .iter()
        .flat_map(|quota| &quota.spec.static_assignments)
        .filter(|assignment| assignment.cluster_name == cluster)
        .map(|assignment| QuotaReport {
            free: assignment.hard.clone(),
            ..QuotaReport::default()
        })
        .collect()
}

/// Returns how many of a template's pods have a node in a cluster, if another finds none.
fn located(snapshot: &Snapshot<'_>, cluster: &str) -> Option<i64> {
    let work = snapshot.works.get(cluster)?;
    unschedulable(work)?;
    let in_cells = located_pods(work);
    let reported = find_cluster(snapshot.fleet, cluster)?
        .node_capacity()
        .and_then(|nodes| nodes.occupants().find(|(name, _)| *name == work.name()))
        .map_or(0, |(_, pods)| pods);
    Some(in_cells.max(reported).max(CopyView::of(work, true).serving))
}

/// Takes the pending pods out of the status of a preemptor's binding, so that they reserve what its victims have freed.
pub fn forget_pending(snapshot: &mut Snapshot<'_>) {
    let mut binding = snapshot.binding.take();
    let statuses = binding.iter_mut().flat_map(|binding| &mut binding.status);
    for item in statuses.flat_map(|status| &mut status.aggregated_status) {
        let (Some(pods), Some(status)) = (located(snapshot, &item.cluster_name), &mut item.status)
        else {
            continue;
        };
        for field in ["replicas", "active"] {
            if status[field].as_i64() > Some(pods) {
                status[field] = pods.into();
            }
        }
    }
    snapshot.binding = binding;
}
