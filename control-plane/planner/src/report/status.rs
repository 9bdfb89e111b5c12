//! Computes the status of a binding from the reports of its Works.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_interpreter::{Interpreter, builtin};
use evenkeel_placement::{
    claim::{is_wildcard, selects_kind},
    decision::Decision,
};
use evenkeel_render::{
    template::{TemplateInfo, group_of},
    text,
};
use evenkeel_shared::{
    binding::{AggregatedStatusItem, BindingWait, ResourceBindingStatus},
    condition,
    delivery::IN_SYNC,
    moves::MoveStep,
    state::WorkloadState,
    well_known,
};
use serde_json::Value;

use super::{Progress, conditions, events, in_sync, state};
use crate::{
    input::{Snapshot, find_cluster},
    memory::{TrackedBinding, TrackedWork},
    objects::{binding, quota},
    observe::{Facts, jobs},
    output::{Action, Plan, Transition, step},
};

/// Returns an item for each copy that is being deleted. What its pods use stays as long as that item. A cluster that is not Ready
/// counts only until its eviction ends, or if its deletion was blocked.
fn purging(
    snapshot: &Snapshot<'_>,
    binding: &TrackedBinding,
    targets: &BTreeSet<String>,
) -> impl Iterator<Item = AggregatedStatusItem> {
    snapshot
        .works
        .iter()
        .filter(|(cluster, work)| {
            !targets.contains(*cluster) && work.metadata.deletion_timestamp.is_some()
        })
        .filter(|(cluster, work)| {
            find_cluster(snapshot.fleet, cluster).is_some_and(|view| view.ready)
                || work.current_condition(IN_SYNC).is_some()
                || binding
                    .spec
                    .graceful_eviction_tasks
                    .iter()
                    .any(|task| task.from_cluster == **cluster)
        })
        .map(|(cluster, _)| AggregatedStatusItem {
            cluster_name: cluster.clone(),
            applied_message: "the copy is being deleted".to_owned(),
            ..AggregatedStatusItem::default()
        })
}

/// Adds the status updates of an unchanged binding and of its template to a plan.
pub(crate) fn update(
    facts: Facts<'_>,
    current: &TrackedBinding,
    decision: &Decision,
    mut progress: Progress,
    plan: &mut Plan,
) {
    let snapshot = facts.snapshot;
    let object = facts.object;
    let info = facts.info;
    let observed = facts.observed;
    let now = observed.now;
    let before = current.status.as_ref();
    plan.requeue_after = plan
        .requeue_after
        .into_iter()
        .chain(jobs::time_to_live(facts))
        .min();
    // A Work that this plan creates is reported at once, which saves a write of the status.
    progress
        .created
        .retain(|cluster, _| !progress.delivery.errors.contains_key(cluster) && !info.is_job);
    let items = items(snapshot, current, &progress);
    let (write, error) = super::template::update(facts, current, &items, &progress);
    plan.steps.extend(write);
    let failure = info
        .error
        .as_ref()
        .or(error.as_ref())
        .map(|error| (well_known::REASON_SCRIPT_FAILED, error.to_string()));
    let delivery = &progress.delivery;
    let mut problems =
        conditions::Problems::of(&snapshot.works, delivery, |name| observed.cluster(name));
    // A Work that this plan creates is not among them yet.
    let suspended = delivery
        .targets
        .iter()
        .filter(|name| crate::objects::binding::is_suspended(&current.spec, name));
    problems.suspended.extend(suspended.cloned());
    problems.interpreter = failure
        .or(problems.interpreter)
        .or_else(|| uninterpreted(snapshot, object, info, current))
        .or_else(|| super::whole_numbers::warning(facts, current));
    let mut status = conditions::render(current, decision, items, delivery, &problems, now);
    status.job_phase = jobs::phase(facts, &status.aggregated_status);
    let standing =
        before.filter(|before| progress.is_untried && is_standing(before, current, decision));
    if let Some(before) = standing {
        let find = |kind| condition::find(&before.conditions, kind);
        if let Some(scheduled) = find(well_known::SCHEDULED) {
            let own = status.conditions.iter_mut();
            own.filter(|condition| condition.type_ == well_known::SCHEDULED)
                .for_each(|condition| condition.clone_from(scheduled));
        }
        status
            .last_scheduled_time
            .clone_from(&before.last_scheduled_time);
        let unplaced = find(well_known::READY)
            .filter(|condition| condition.reason == WorkloadState::Unplaced.to_string());
        progress.unplaced = unplaced
            .map(|condition| condition.message.clone())
            .or(progress.unplaced);
    }
    status.waits = progress.listed_waits;
    if let Some(before) = standing {
        // Why an eviction waits is known again only once it has been tried.
        let is_eviction = |wait: &BindingWait| wait.step == Some(MoveStep::Eviction);
        status.waits.retain(|wait| !is_eviction(wait));
        status.waits.extend(
            before
                .waits
                .iter()
                .filter(|wait| is_eviction(wait))
                .cloned(),
        );
    }
    conditions::set_moving(&mut status, progress.moving, now);
    conditions::name_earlier_selectors(
        &mut status,
        delivery,
        &problems,
        &progress.earlier_selectors,
    );
    plan.problem_events
        .splice(..0, events::problem_events(before, &status, &problems));
    plan.problem_events.extend(in_sync::update(
        &mut status,
        &snapshot.works,
        &BTreeMap::new(),
        now,
    ));
    let is_undispatched = |(name, work): (&String, &TrackedWork)| {
        work.spec.suspend_dispatching && !work.is_applied() || progress.frozen.contains(name)
    };
    let facts = state::Facts {
        delivery,
        problems: &problems,
        rollout: progress.rollout.state,
        held: progress.held,
        lacking: progress.lacking,
        rejected: snapshot.rejected.get("").cloned(),
        unplaced: progress.unplaced,
        waits: progress.waits,
        is_finished: facts.has_finished(),
        is_ready: &|name| observed.is_ready(name),
        suspended: snapshot
            .works
            .iter()
            .filter(|(name, work)| {
                is_undispatched((name, work)) && delivery.targets.contains(*name)
            })
            .map(|(name, _)| name.clone())
            .collect(),
    };
    state::update(&mut status, facts, now);
    // A held eviction is reported when the condition's message changes, not on every reconcile.
    if before.and_then(scheduled_message) == scheduled_message(&status) {
        plan.evictions
            .retain(|event| event.transition != Transition::Held);
    }
    if snapshot.claim.is_some() && standing.is_none() {
        plan.scheduling_event = events::scheduling_event(before, decision);
    }
    if before != Some(&status) {
        // Only the status is written, and the stored one may be too large to copy for nothing.
        let mut binding = TrackedBinding::default();
        binding.metadata.clone_from(&current.metadata);
        binding.spec.clone_from(&current.spec);
        binding.memory.clone_from(&current.memory);
        binding.status = Some(status);
        plan.steps.push(step(
            Action::UpdateBindingStatus(binding),
            "the decision or the status of a Work changed",
        ));
    }
}

/// Returns whether the stored `Scheduled` condition stands until a move has been tried: the binding is the same, and has no new problem.
fn is_standing(
    before: &ResourceBindingStatus,
    current: &TrackedBinding,
    decision: &Decision,
) -> bool {
    let scheduled = condition::find(&before.conditions, well_known::SCHEDULED);
    Some(before.scheduler_observed_generation) == current.metadata.generation
        && scheduled.is_some_and(|condition| decision.scheduled || condition.status == "False")
}

/// Returns the binding's item for each cluster that has a Work, or gets one.
fn items(
    snapshot: &Snapshot<'_>,
    current: &TrackedBinding,
    Progress {
        delivery, created, ..
    }: &Progress,
) -> Vec<AggregatedStatusItem> {
    let unreported = [false, true].map(|is_suspended| {
        let mut work = TrackedWork::default();
        work.spec.suspend_dispatching = is_suspended;
        work
    });
    let new = created.keys().map(|cluster| {
        (
            cluster,
            &unreported[usize::from(binding::is_suspended(&current.spec, cluster))],
        )
    });
    let works = snapshot
        .works
        .iter()
        .chain(new)
        .map(|(cluster, work)| (cluster.as_str(), work));
    let mut items = conditions::reports(works, &delivery.outdated, |name| {
        find_cluster(snapshot.fleet, name)
    });
    items.extend(purging(snapshot, current, &delivery.targets));
    items.sort_by(|a, b| a.cluster_name.cmp(&b.cluster_name));
    items
}

/// Returns the reason and the message if the policy asks for something that the interpreter cannot do for the template.
fn uninterpreted(
    snapshot: &Snapshot<'_>,
    object: &Value,
    info: &TemplateInfo,
    binding: &TrackedBinding,
) -> Option<(&'static str, String)> {
    if !snapshot.ignored_dependencies.is_empty() {
        let ignored = text::join_truncated(snapshot.ignored_dependencies.clone());
        return Some((
            "DependencyIgnored",
            format!("These dependencies are not propagated: {ignored}"),
        ));
    }
    let policy = &snapshot.claim.as_ref()?.spec;
    let can_divide = snapshot.interpreter.can_divide(object);
    // A wildcard selects many kinds that are no workloads.
    let mut selectors = policy.resource_selectors.iter();
    let is_named = selectors.any(|selector| {
        !is_wildcard(selector) && selects_kind(selector, group_of(&info.api_version), &info.kind)
    });
    let is_workload = || {
        is_named
            || can_divide
            || object["spec"]["replicas"].is_number()
            || Interpreter::pod_template(object).is_some()
    };
    let is_kept_whole = info.replicas.is_some_and(|count| count > 0)
        && !binding::is_assigned(binding)
        && !quota::is_held(binding);
    if is_kept_whole && builtin::kind(object).is_none() && !binding.spec.clusters.is_empty() {
        let message = "Each cluster keeps the whole object, because dividing its replicas would delete it from a cluster. They are \
            divided once the object or the policy's placement is edited.";
        return Some(("DivisionPending", message.to_owned()));
    }
    let is_undivided = builtin::kind(object).is_none()
        && !info.is_job
        && binding::divides(&policy.placement)
        && binding.spec.clusters.len() > 1
        && !(can_divide && info.replicas.is_some())
        && is_workload();
    if !is_undivided {
        return None;
    }
    let cause = if can_divide {
        "the object does not set its replicas".to_owned()
    } else {
        evenkeel_render::template::unknown_replicas(&info.kind)
    };
    Some((
        "ReplicasUnknown",
        format!(
            "The policy divides replicas, but each cluster gets the whole object, because {cause}."
        ),
    ))
}

fn scheduled_message(status: &ResourceBindingStatus) -> Option<&String> {
    Some(&condition::find(&status.conditions, well_known::SCHEDULED)?.message)
}
