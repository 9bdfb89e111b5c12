//! Turns a placed binding and its Works into a plan, with the status of the binding and of the template.

use evenkeel_placement::decision::Decision;
use evenkeel_shared::{
    binding::{AggregatedStatusItem, ResourceBinding, ResourceBindingStatus},
    condition, job, well_known,
};
use jiff::Timestamp;
use serde_json::Value;

use super::{Action, Placed, Plan, Snapshot, find_cluster, step, works::WorksPlan};
use crate::{
    aggregate::aggregate,
    events,
    failover::{
        eviction::{self, AdjustedDecision},
        graceful_eviction,
    },
    jobs, status,
};

/// Starts a plan, without writes, from a decision and its eviction events.
fn plan_for_decision(adjusted: AdjustedDecision) -> (Plan, Decision) {
    let plan = Plan {
        steps: Vec::new(),
        evictions: adjusted.events,
        outcome: Some(adjusted.decision.reason),
        scheduling_event: None,
        problem_events: Vec::new(),
        expired: false,
        requeue_after: adjusted.requeue_after,
        started: adjusted.started,
        gated: adjusted.gated,
    };
    (plan, adjusted.decision)
}

/// Plans the update of a changed binding. Works and status follow in the next reconcile.
pub(super) fn update_binding(
    Placed {
        binding, adjusted, ..
    }: Placed,
) -> Plan {
    let (mut plan, _) = plan_for_decision(adjusted);
    plan.steps.push(step(
        Action::UpdateBinding(binding),
        "the template, its policy or the fleet changed",
    ));
    // Held evictions are reported together with the status update.
    plan.evictions
        .retain(|adjusted| adjusted.transition != eviction::Transition::Held);
    plan
}

/// Plans the Work writes of an unchanged binding, and the status updates of the binding and the template.
pub(super) fn aggregate_status(
    snapshot: &Snapshot<'_>,
    object: &Value,
    current: &ResourceBinding,
    adjusted: AdjustedDecision,
    works: WorksPlan,
    now: Timestamp,
) -> Plan {
    let (mut plan, decision) = plan_for_decision(adjusted);
    let WorksPlan {
        mut steps,
        delivery,
        requeue_after: next,
    } = works;
    let ttl = jobs::time_to_live(object, now);
    if ttl.is_some_and(|left| left <= 0) {
        return Plan {
            expired: true,
            ..Plan::default()
        };
    }
    plan.requeue_after = plan.requeue_after.into_iter().chain(next).chain(ttl).min();
    let items = status::reports(
        snapshot
            .works
            .iter()
            .map(|(cluster, work)| (cluster.as_str(), work)),
        &delivery.outdated,
        |name| find_cluster(snapshot.fleet, name),
    );
    // Clusters that are being evicted from are left out, so that their replicas do not count twice.
    let leaving = graceful_eviction::clusters_keeping_work(&current.spec).collect::<Vec<_>>();
    let counted = |item: &AggregatedStatusItem| {
        let cluster = &item.cluster_name;
        delivery.job.kept.contains(cluster)
            || (delivery.targets.contains(cluster) && !leaving.contains(&cluster.as_str()))
    };
    let staying = items.iter().filter(|item| counted(item)).cloned();
    let mut staying = staying.collect::<Vec<_>>();
    if job::is_job(object) {
        let has_work = |cluster: &String| items.iter().any(|item| item.cluster_name == *cluster);
        let is_undelivered = delivery.job.unassigned > 0 || !delivery.targets.iter().all(has_work);
        jobs::complete_reports(&mut staying, current, is_undelivered);
    }
    if let Some(status) = aggregate(
        object,
        &status::for_aggregation(&staying, &current.spec),
        now,
    ) {
        let mut object = object.clone();
        object["status"] = status;
        steps.push(step(
            Action::UpdateTemplateStatus(object),
            "the status of a member object changed",
        ));
    }
    let before = current.status.as_ref();
    let problems = status::Problems::of(&snapshot.works, &delivery, |name| {
        find_cluster(snapshot.fleet, name)
    });
    let status = status::render(current, &decision, items, &delivery, &problems, now);
    plan.problem_events = events::problem_events(before, &status, &problems);
    // A held eviction is reported when the condition's message changes, not on every reconcile.
    let scheduled_message = |status: Option<&ResourceBindingStatus>| {
        let scheduled = condition::find(&status?.conditions, well_known::SCHEDULED)?;
        Some(scheduled.message.clone())
    };
    if scheduled_message(before) == scheduled_message(Some(&status)) {
        plan.evictions
            .retain(|adjusted| adjusted.transition != eviction::Transition::Held);
    }
    if snapshot.claim.is_some() {
        plan.scheduling_event = events::scheduling_event(before, &decision);
    }
    if before != Some(&status) {
        let mut binding = current.clone();
        binding.status = Some(status);
        steps.push(step(
            Action::UpdateBindingStatus(binding),
            "the decision or the status of a Work changed",
        ));
    }
    plan.steps = steps;
    plan
}
