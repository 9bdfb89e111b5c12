//! Computes the status and the claim marks of a template.

use std::collections::BTreeSet;

use evenkeel_interpreter::{Aggregation, builtin, script::ScriptError};
use evenkeel_shared::{binding::AggregatedStatusItem, policy::StatusAggregation};
use serde_json::Value;

use super::{Progress, conditions, rollout::RolloutPlan};
use crate::{
    memory::TrackedBinding,
    objects::binding::{self, clusters_keeping_work},
    observe::{Facts, jobs, tasks::is_direct},
    output::{Action, PlannedAction, step},
};

/// Returns the write of a template, and the error of a script that fails on its status. Both of its writes are conditional on its version, so
/// one plan makes only one.
pub(super) fn update(
    facts: Facts<'_>,
    current: &TrackedBinding,
    items: &[AggregatedStatusItem],
    progress: &Progress,
) -> (Option<PlannedAction>, Option<ScriptError>) {
    match aggregate(facts, current, items, progress) {
        Ok(Some(status)) => {
            let mut object = facts.object.clone();
            object["status"] = status;
            let action = Action::UpdateTemplateStatus(object);
            (
                Some(step(action, "the status of a member object changed")),
                None,
            )
        }
        other => (None, other.err()),
    }
}

/// Returns the template's next status, if that differs.
fn aggregate(
    facts: Facts<'_>,
    current: &TrackedBinding,
    items: &[AggregatedStatusItem],
    progress: &Progress,
) -> Result<Option<Value>, ScriptError> {
    let snapshot = facts.snapshot;
    let object = facts.object;
    let observed = facts.observed;
    let Progress {
        delivery,
        created,
        updated,
        kept,
        rollout,
        ..
    } = progress;
    let is_job = facts.info.is_job;
    // Clusters that are being evicted from are left out, so that their replicas do not count twice.
    let leaving: Vec<_> = clusters_keeping_work(&current.spec).collect();
    let counts = |name: &String| {
        delivery.job.kept.contains(name)
            || (delivery.targets.contains(name) && !leaving.contains(&name.as_str()))
    };
    let mut staying: Vec<_> = items
        .iter()
        .filter(|item| counts(&item.cluster_name))
        .cloned()
        .collect();
    let has_work = |cluster: &String| items.iter().any(|item| item.cluster_name == *cluster);
    let is_purging = current.spec.graceful_eviction_tasks.iter().any(is_direct);
    if is_job {
        jobs::prefer_first_runs(&mut staying, items, facts, &current.spec);
        jobs::complete_reports(
            &mut staying,
            current,
            delivery.job.unassigned > 0 || !delivery.targets.iter().all(has_work),
        );
    } else {
        // A cluster whose Work cannot be created must not be left out of a status that says "ready".
        let blocked = delivery
            .errors
            .keys()
            .chain(&delivery.held)
            .chain(&delivery.staged)
            .chain(delivery.targets.iter().filter(|_| is_purging));
        let blocked: BTreeSet<_> = blocked.filter(|cluster| !has_work(cluster)).collect();
        staying.extend(blocked.into_iter().map(|cluster| AggregatedStatusItem {
            cluster_name: cluster.clone(),
            applied_message: delivery.errors.get(cluster).cloned().unwrap_or_default(),
            ..AggregatedStatusItem::default()
        }));
    }
    let mode = binding::status_aggregation(current).or_else(|| snapshot.status_aggregation.clone());
    // The share of a divided workload is missing if its cluster is.
    let omits_unready = mode == Some(StatusAggregation::WorstReady)
        && !is_job
        && !has_shares(current)
        && staying
            .iter()
            .any(|item| observed.is_ready(&item.cluster_name));
    let is_shown = |cluster: &str| !omits_unready || observed.is_ready(cluster);
    staying.retain(|item| is_shown(&item.cluster_name));
    let is_held = delivery
        .held
        .iter()
        .chain(&delivery.staged)
        .any(|cluster| is_shown(cluster));
    let mut reports = conditions::for_aggregation(staying, &snapshot.works, delivery);
    for report in &mut reports {
        // The template's new count must not be compared with the shares of its last one.
        let cluster = &report.item.cluster_name;
        if let Some(replicas) = created.get(cluster).or(updated.get(cluster)) {
            report.desired_replicas = *replicas;
        }
        // A Work that is kept back does not grow, nor does any until the old pods have ended. What it lacks of its share is missing.
        if !is_job && (is_purging || kept.contains(cluster)) {
            let share = i64::from(binding::share(&current.spec.clusters, cluster));
            if share > report.desired_replicas.unwrap_or(0) {
                report.desired_replicas = Some(share);
                report.item.health = None;
            }
        }
    }
    let mut how = aggregation(object, current, mode, is_held, rollout);
    how.has_no_copy = snapshot.works.is_empty() && delivery.targets.is_empty();
    // In a move, the count that a cluster has is not its share, so only their sum says whether replicas are missing.
    if !how.is_duplicated && !progress.moving.is_empty() {
        how.worst_of = None;
    }
    snapshot.interpreter.aggregate_status(object, reports, &how)
}

/// Returns whether some cluster of a binding runs only a part of its replicas.
fn has_shares(binding: &TrackedBinding) -> bool {
    binding
        .spec
        .clusters
        .iter()
        .any(|target| target.replicas < binding.spec.replicas)
}

fn aggregation(
    template: &Value,
    binding: &TrackedBinding,
    mode: Option<StatusAggregation>,
    is_held: bool,
    rollout: &RolloutPlan,
) -> Aggregation {
    let replicas = binding.spec.replicas;
    let clusters = &binding.spec.clusters;
    let assigned = binding::total(clusters);
    let is_worst = mode.is_some_and(|mode| {
        matches!(
            mode,
            StatusAggregation::Worst | StatusAggregation::WorstReady
        )
    });
    let runs_all = assigned == i64::from(replicas)
        || clusters.iter().all(|target| target.replicas == replicas);
    // A template without a count of its own has the default of 1, whatever its clusters keep.
    let in_spec =
        builtin::replicas::replicas(template).map_or(replicas, |written| written.min(replicas));
    Aggregation {
        is_duplicated: assigned > replicas.into(),
        worst_of: (is_worst && replicas > 0 && runs_all).then_some(in_spec.into()),
        is_held: is_held || rollout.is_unfinished,
        is_rolling_out: rollout.is_unfinished,
        rollout_failure: rollout.failure.clone(),
        ..Aggregation::default()
    }
}
