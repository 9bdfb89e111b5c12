//! Describes the outcome of a simulation in the Warnings of a dry run.

use std::collections::BTreeMap;

use evenkeel_planner::input::preemption::PREEMPTED;
use evenkeel_render::{
    template::is_volume,
    text::{full_name, join_truncated},
};
use evenkeel_shared::{moves::REPLACEMENT_BLOCKED, simulation::SimulatedWorkload};

/// The maximum number of lines, apart from the one that counts the others.
const MAX_LINES: usize = 20;

/// Returns what cannot be placed, what is deleted in members, and what moves, in that order.
pub fn warnings(workloads: &[SimulatedWorkload]) -> Vec<String> {
    let mut lines: Vec<_> = [unplaced, deleted, moved]
        .iter()
        .flat_map(|line| {
            workloads
                .iter()
                .filter_map(move |workload| Some((workload, line(workload)?)))
        })
        .collect();
    let more = lines.len().saturating_sub(MAX_LINES);
    lines.truncate(MAX_LINES);
    let lines = lines.into_iter().map(|(workload, line)| {
        let resource = &workload.resource;
        format!(
            "{} {} {line}",
            resource.kind,
            full_name(&resource.namespace, &resource.name)
        )
        .replace(char::is_control, " ")
    });
    lines
        .chain(
            (more > 0).then(|| {
                format!("{more} more changes are not shown; a PlacementSimulation lists all")
            }),
        )
        .collect()
}

fn unplaced(workload: &SimulatedWorkload) -> Option<String> {
    let SimulatedWorkload {
        unplaced_replicas,
        reason,
        message,
        ..
    } = workload;
    match unplaced_replicas {
        0 if reason.is_empty() => None,
        0 if reason == PREEMPTED => Some(format!("would be preempted: {message}")),
        count if reason == PREEMPTED => Some(format!(
            "would be preempted, and {count} replica(s) would wait: {message}"
        )),
        0 if reason == REPLACEMENT_BLOCKED => Some(format!("would wait to move: {message}")),
        0 => Some(format!("would not be placed as its policy asks: {message}")),
        count => Some(format!(
            "would have {count} replica(s) that cannot be placed: {message}"
        )),
    }
}

/// Returns the replicas before and after, by cluster. `None` means that the cluster does not have the template.
fn by_cluster(workload: &SimulatedWorkload) -> BTreeMap<&str, [Option<i32>; 2]> {
    let mut clusters = BTreeMap::<&str, [Option<i32>; 2]>::new();
    for (side, targets) in [&workload.before, &workload.after].into_iter().enumerate() {
        for target in targets {
            clusters.entry(&target.name).or_default()[side] = Some(target.replicas);
        }
    }
    clusters
}

fn deleted(workload: &SimulatedWorkload) -> Option<String> {
    let left = by_cluster(workload)
        .into_iter()
        .filter(|(_, [_, after])| after.is_none());
    let left: Vec<_> = left.map(|(cluster, _)| cluster.to_owned()).collect();
    let fate = if is_volume(&workload.resource.api_version, &workload.resource.kind) {
        "left behind"
    } else {
        "deleted"
    };
    if left.is_empty() {
        return None;
    }

    Some(format!("would be {fate} in {}", join_truncated(left)))
}

fn moved(workload: &SimulatedWorkload) -> Option<String> {
    let changes =
        by_cluster(workload)
            .into_iter()
            .filter_map(|(cluster, replicas)| match replicas {
                [None, Some(0)] => Some(format!("{cluster} (new)")),
                [None, Some(after)] => Some(format!("{cluster} (new, {after} replica(s))")),
                [Some(before), Some(after)] if before != after => {
                    Some(format!("{cluster} (from {before} to {after} replica(s))"))
                }
                _ => None,
            });
    let changes: Vec<_> = changes.collect();
    if changes.is_empty() {
        return None;
    }

    Some(format!("would be placed in {}", join_truncated(changes)))
}
