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

/// The plan that a decision makes by itself.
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

/// The binding changes: everything else waits until that is written.
pub(super) fn update_binding(Placed { binding, moved }: Placed) -> Plan {
    let (mut plan, _) = decided(moved);
    plan.steps.push(step(
        Action::UpdateBinding(binding),
        "the template, its policy or the fleet changed",
    ));
    // What stays where it is, is told with the status.
    plan.moves
        .retain(|moved| moved.what != eviction::What::Held);
    plan
}

/// The binding stays as it is: its Works follow it, and the status of the copies goes up to it and to the template.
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
    // The template's status is that of its placement: what is on its way out does not count twice.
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
            "the copies' status changed",
        ));
    }
    let before = standing.status.as_ref();
    let problems = status::Problems::of(&snapshot.works, &delivery, |name| {
        find(snapshot.fleet, name)
    });
    let status = status::render(standing, &decision, items, &delivery, &problems, now);
    plan.notices = events::notices(before, &status, &problems);
    // One that stays where it should not is told of when the reason changes, and not with every look.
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
            "the decision or the copies' status changed",
        ));
    }
    plan.steps = steps;
    plan
}
