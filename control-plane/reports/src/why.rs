//! Gives the numbers and the labels behind a placement.

use std::{collections::BTreeMap, sync::Arc};

use evenkeel_explain::copies::ClusterReport;
use evenkeel_placement::{affinity, fleet::ClusterView};
use evenkeel_planner::report::mismatch::Mismatch;
use evenkeel_shared::{
    binding::ResourceBinding,
    explanation::{ClusterGroup, ExplanationStatus},
    placement::{ClusterAffinity, ReplicaSchedulingType},
    state::WorkloadState,
};

use crate::census::Summary;

/// The most groups into which one is split. A label may have another value in every cluster.
const MAX_SPLIT: usize = 20;

/// Adds to each chosen cluster what has decided its share, and says of each cluster outside the affinity what it lacks.
pub(super) fn add_details(
    status: &mut ExplanationStatus,
    binding: &ResourceBinding,
    view: impl Fn(&str) -> Option<Arc<ClusterView>>,
) {
    for one in status.clusters.iter_mut().filter(|one| one.replicas > 0) {
        let basis = view(&one.name).and_then(|view| basis(binding, &view, one.room));
        let basis = basis.map_or_default(|basis| format!(", {basis}"));
        let (reason, problem) = one.reason.split_at(
            one.reason
                .find("; pods not running")
                .unwrap_or(one.reason.len()),
        );
        one.reason = format!(
            "{reason} ({} of {} replicas{basis}){problem}",
            one.replicas, binding.spec.replicas
        );
    }
    let Some(affinity) = deciding_affinity(binding, status.scheduled == Some(true)) else {
        return;
    };
    let split = |group: ClusterGroup| {
        let mut parts = BTreeMap::<_, Vec<_>>::new();
        for name in &group.names {
            let why = view(name).and_then(|view| {
                let mismatch = Mismatch::of(affinity, &view)?;
                let mut terms = binding
                    .spec
                    .placement
                    .iter()
                    .flat_map(|one| &one.cluster_affinities);
                Some(
                    match terms.find(|term| affinity::matches(&term.affinity, &view)) {
                        Some(term) => format!(
                            "is in the affinity {}, which is not the one in use",
                            term.affinity_name
                        ),
                        None => mismatch.to_string(),
                    },
                )
            });
            parts.entry(why).or_default().push(name.clone());
        }
        if parts.len() > MAX_SPLIT || usize::try_from(group.count) != Ok(group.names.len()) {
            return vec![group];
        }
        let part = |(why, names): (Option<String>, Vec<String>)| ClusterGroup {
            reason: why.unwrap_or_else(|| group.reason.clone()),
            count: i64::try_from(names.len()).unwrap_or(i64::MAX),
            names,
        };
        parts.into_iter().map(part).collect()
    };
    status.others = (std::mem::take(&mut status.others)
        .into_iter()
        .flat_map(split))
    .collect();
}

/// Puts what is wrong into the summary, and into the reason of each cluster that it concerns.
pub(super) fn add_state(
    status: &mut ExplanationStatus,
    summary: &Summary,
    reports: &[ClusterReport],
) {
    // The groups say that better.
    status.summary.truncate(
        status
            .summary
            .find(" Not chosen: ")
            .unwrap_or(status.summary.len()),
    );
    if matches!(
        summary.state,
        WorkloadState::Unplaced | WorkloadState::QuotaExceeded
    ) {
        status.summary.clone_from(&summary.message);
    } else if !status.summary.contains(&summary.message) {
        status.summary = format!("{} {}", status.summary, summary.message);
    }
    for one in &mut status.clusters {
        let Ok(at) = reports.binary_search_by(|report| report.name.cmp(&one.name)) else {
            continue;
        };
        let ClusterReport {
            ready,
            wanted,
            message,
            ..
        } = &reports[at];
        if let Some((ready, wanted)) = ready.zip(*wanted).filter(|(ready, wanted)| ready < wanted) {
            one.reason = format!("{}; {ready} of {wanted} pods are Ready", one.reason);
        }
        if !message.is_empty() && !one.reason.contains("; pods not running") {
            one.reason = format!("{}. {message}", one.reason);
        }
    }
}

fn basis(binding: &ResourceBinding, cluster: &ClusterView, room: Option<i64>) -> Option<String> {
    let strategy = binding
        .spec
        .placement
        .as_ref()?
        .replica_scheduling
        .as_ref()?;
    if strategy.replica_scheduling_type == Some(ReplicaSchedulingType::Duplicated) {
        return None;
    }
    let rules = (strategy
        .weight_preference
        .iter()
        .filter(|one| one.dynamic_weight.is_none()))
    .flat_map(|one| &one.static_weight_list);
    let weight = (rules.filter(|rule| affinity::matches(&rule.target_cluster, cluster)))
        .map(|rule| rule.weight)
        .max();
    (weight.map(|weight| format!("weight {weight}")))
        .or(room.map(|room| format!("capacity for {room}")))
}

/// Returns the affinity that was tried last, unless it overflows into further clusters.
fn deciding_affinity(binding: &ResourceBinding, is_scheduled: bool) -> Option<&ClusterAffinity> {
    let placement = binding.spec.placement.as_ref()?;
    let observed = binding
        .status
        .as_ref()
        .map(|status| &status.scheduler_observed_affinity_name);
    let term = (placement.cluster_affinities.iter())
        .rfind(|term| !is_scheduled || Some(&term.affinity_name) == observed);
    let term = term.filter(|term| term.overflow_affinities.is_empty());
    (term.map(|term| &term.affinity)).or(placement.cluster_affinity.as_ref())
}
