//! Turns a placed binding and its Works into a plan, with the status of the binding and of the template.

use evenkeel_placement::decision::Decision;
use evenkeel_shared::{
    binding::{AggregatedStatusItem, ResourceBinding, ResourceBindingStatus},
    condition, job, well_known,
};
use jiff::Timestamp;
use serde_json::Value;

use super::{Action, Placed, Plan, Snapshot, find, step, works::Works};
use crate::{
    aggregate::aggregate,
    events,
    failover::{
        eviction::{self, Moved},
        graceful_eviction,
    },
    jobs, status,
};

/// Starts a plan, without writes, from a decision and its eviction events.
fn decided(moved: Moved) -> (Plan, Decision) {
    let plan = Plan {
        steps: Vec::new(),
        moves: moved.moves,
        outcome: Some(moved.decision.reason),
        news: None,
        notices: Vec::new(),
        expired: false,
        next: moved.next,
        begun: moved.begun,
        gated: moved.gated,
    };
    (plan, moved.decision)
}

/// Plans the update of a changed binding. Works and status follow in the next reconcile.
pub(super) fn update_binding(Placed { binding, moved }: Placed) -> Plan {
    let (mut plan, _) = decided(moved);
    plan.steps.push(step(
        Action::UpdateBinding(binding),
        "the template, its policy or the fleet changed",
    ));
    // Held evictions are reported together with the status update.
    plan.moves
        .retain(|moved| moved.what != eviction::What::Held);
    plan
}

/// Plans the Work writes of an unchanged binding, and the status updates of the binding and the template.
pub(super) fn aggregate_status(
    snapshot: &Snapshot<'_>,
    object: &Value,
    standing: &ResourceBinding,
    moved: Moved,
    works: Works,
    now: Timestamp,
) -> Plan {
    let (mut plan, decision) = decided(moved);
    let Works {
        mut steps,
        delivery,
        next,
    } = works;
    let ttl = jobs::time_to_live(object, now);
    if ttl.is_some_and(|left| left <= 0) {
        return Plan {
            expired: true,
            ..Plan::default()
        };
    }
    plan.next = plan.next.into_iter().chain(next).chain(ttl).min();
    let items = status::reports(
        snapshot
            .works
            .iter()
            .map(|(cluster, work)| (cluster.as_str(), work)),
        &delivery.outdated,
        |name| find(snapshot.fleet, name),
    );
    // Clusters that are being evicted from are left out, so that their replicas do not count twice.
    let leaving = graceful_eviction::keeping(&standing.spec).collect::<Vec<_>>();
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
        jobs::complete_reports(&mut staying, standing, is_undelivered);
    }
    if let Some(status) = aggregate(object, &status::countable(&staying, &standing.spec), now) {
        let mut object = object.clone();
        object["status"] = status;
        steps.push(step(
            Action::UpdateTemplateStatus(object),
            "the status of a member object changed",
        ));
    }
    let before = standing.status.as_ref();
    let problems = status::Problems::of(&snapshot.works, &delivery, |name| {
        find(snapshot.fleet, name)
    });
    let status = status::render(standing, &decision, items, &delivery, &problems, now);
    plan.notices = events::notices(before, &status, &problems);
    // A held eviction is reported when the condition's message changes, not on every reconcile.
    let said = |status: Option<&ResourceBindingStatus>| {
        let scheduled = condition::find(&status?.conditions, well_known::SCHEDULED)?;
        Some(scheduled.message.clone())
    };
    if said(before) == said(Some(&status)) {
        plan.moves
            .retain(|moved| moved.what != eviction::What::Held);
    }
    if snapshot.claim.is_some() {
        plan.news = events::of(before, &decision);
    }
    if before != Some(&status) {
        let mut binding = standing.clone();
        binding.status = Some(status);
        steps.push(step(
            Action::UpdateBindingStatus(binding),
            "the decision or the status of a Work changed",
        ));
    }
    plan.steps = steps;
    plan
}
