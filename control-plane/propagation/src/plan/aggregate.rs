//! Turns a placed binding and its Works into a plan, with the status of the binding and of the template.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_interpreter::{Aggregation, Interpreter, builtin};
use evenkeel_placement::{
    claim::{is_wildcard, selects_kind},
    decision::Decision,
};
use evenkeel_shared::{
    binding::{AggregatedStatusItem, ResourceBinding, ResourceBindingStatus},
    condition,
    delivery::IN_SYNC,
    job,
    moves::WORST_READY,
    policy::PurgeMode,
    policy::StatusAggregation,
    well_known,
    work::Work,
};
use jiff::Timestamp;
use serde_json::Value;

use super::{Action, Placed, Plan, Snapshot, find_cluster, mark_template, step, works::WorksPlan};
use crate::{
    binding, events,
    failover::{
        eviction::{self, AdjustedDecision},
        graceful_eviction,
    },
    in_sync, jobs, quota,
    render_inputs::RenderInputs,
    rollout::RolloutPlan,
    state, status,
    template::{TemplateInfo, group_of},
};

/// Starts a plan, without writes, from a decision and its eviction events.
fn plan_for_decision(adjusted: AdjustedDecision) -> (Plan, Decision) {
    let plan = Plan {
        steps: Vec::new(),
        evictions: adjusted.events,
        outcome: Some(adjusted.decision.reason),
        scheduling_event: None,
        problem_events: Vec::new(),
        rollout_events: Vec::new(),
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

/// Returns an item for each copy that is being deleted. What its pods use stays as long as that item. A cluster that is not Ready
/// counts only until its eviction ends, or if its deletion was blocked.
fn purging(
    snapshot: &Snapshot<'_>,
    binding: &ResourceBinding,
    targets: &BTreeSet<String>,
) -> impl Iterator<Item = AggregatedStatusItem> {
    (snapshot.works.iter())
        .filter(|(cluster, work)| {
            !targets.contains(*cluster) && work.metadata.deletion_timestamp.is_some()
        })
        .filter(|(cluster, work)| {
            find_cluster(snapshot.fleet, cluster).is_some_and(|view| view.ready)
                || work.current_condition(IN_SYNC).is_some()
                || (binding.spec.graceful_eviction_tasks.iter())
                    .any(|task| task.from_cluster == **cluster)
        })
        .map(|(cluster, _)| AggregatedStatusItem {
            cluster_name: cluster.clone(),
            applied_message: "the copy is being deleted".to_owned(),
            ..AggregatedStatusItem::default()
        })
}

/// Joins the writes to the Works and to the rollout of an unchanged binding with the status updates of the binding and the template.
pub(super) fn aggregate_status(
    snapshot: &Snapshot<'_>,
    (object, info): (&Value, &TemplateInfo),
    current: &ResourceBinding,
    adjusted: AdjustedDecision,
    (works, mut rollout): (WorksPlan, RolloutPlan),
    now: Timestamp,
) -> Plan {
    let (mut plan, decision) = plan_for_decision(adjusted);
    let WorksPlan {
        mut steps,
        mut created,
        delivery,
        events: detached,
        moving,
        earlier_selectors,
        requeue_after: next,
    } = works;
    let ttl = jobs::time_to_live(object, now);
    steps.append(&mut rollout.steps);
    let rollout_state = rollout.state.take();
    plan.rollout_events = std::mem::take(&mut rollout.events);
    plan.requeue_after = [plan.requeue_after, next, ttl, rollout.requeue_after]
        .into_iter()
        .flatten()
        .min();
    // A Work that this plan creates is reported at once, which saves a write of the status.
    created.retain(|cluster, _| !delivery.errors.contains_key(cluster) && !job::is_job(object));
    let unreported = [false, true].map(|is_suspended| {
        let mut work = Work::default();
        work.spec.suspend_dispatching = is_suspended;
        work
    });
    let new = created.keys().map(|cluster| {
        let is_suspended = binding::is_suspended(&current.spec, cluster);
        (cluster, &unreported[usize::from(is_suspended)])
    });
    let mut items = status::reports(
        (snapshot.works.iter().chain(new)).map(|(cluster, work)| (cluster.as_str(), work)),
        &delivery.outdated,
        |name| find_cluster(snapshot.fleet, name),
    );
    items.extend(purging(snapshot, current, &delivery.targets));
    items.sort_by(|a, b| a.cluster_name.cmp(&b.cluster_name));
    // Clusters that are being evicted from are left out, so that their replicas do not count twice.
    let leaving = graceful_eviction::clusters_keeping_work(&current.spec).collect::<Vec<_>>();
    let counted = |item: &AggregatedStatusItem| {
        let cluster = &item.cluster_name;
        delivery.job.kept.contains(cluster)
            || (delivery.targets.contains(cluster) && !leaving.contains(&cluster.as_str()))
    };
    let staying = items.iter().filter(|item| counted(item)).cloned();
    let mut staying = staying.collect::<Vec<_>>();
    let has_work = |cluster: &String| items.iter().any(|item| item.cluster_name == *cluster);
    let is_purging = (current.spec.graceful_eviction_tasks.iter())
        .any(|task| task.purge_mode == Some(PurgeMode::Directly));
    if job::is_job(object) {
        let is_undelivered = delivery.job.unassigned > 0 || !delivery.targets.iter().all(has_work);
        jobs::complete_reports(&mut staying, current, is_undelivered);
    } else {
        // A cluster whose Work cannot be created must not be left out of a status that says "ready".
        let blocked = delivery
            .errors
            .keys()
            .chain(&delivery.held)
            .chain(&delivery.staged)
            .chain(delivery.targets.iter().filter(|_| is_purging))
            .filter(|cluster| !has_work(cluster));
        staying.extend(blocked.collect::<BTreeSet<_>>().into_iter().map(|cluster| {
            AggregatedStatusItem {
                cluster_name: cluster.clone(),
                applied_message: delivery.errors.get(cluster).cloned().unwrap_or_default(),
                ..AggregatedStatusItem::default()
            }
        }));
    }
    let mode = binding::status_aggregation(current).or_else(|| snapshot.status_aggregation.clone());
    let is_ready =
        |cluster: &str| find_cluster(snapshot.fleet, cluster).is_some_and(|view| view.ready);
    let omits_unready = mode
        .as_ref()
        .is_some_and(|mode| mode.as_str() == WORST_READY)
        && !job::is_job(object)
        && staying.iter().any(|item| is_ready(&item.cluster_name));
    let is_shown = |cluster: &str| !omits_unready || is_ready(cluster);
    staying.retain(|item| is_shown(&item.cluster_name));
    let is_held = delivery
        .held
        .iter()
        .chain(&delivery.staged)
        .any(|cluster| is_shown(cluster));
    let mut reports = status::for_aggregation(staying, &snapshot.works, &delivery);
    for report in &mut reports {
        if let Some(replicas) = created.get(&report.item.cluster_name) {
            report.desired_replicas = *replicas;
        }
        // No cluster gets more replicas until the old pods have ended, and those are missing.
        let share = is_purging
            .then(|| binding::share(&current.spec.clusters, &report.item.cluster_name).into());
        if share > report.desired_replicas.max(Some(0)) && !job::is_job(object) {
            (report.desired_replicas, report.item.health) = (share, None);
        }
    }
    let aggregated = snapshot.interpreter.aggregate_status(
        object,
        reports,
        &aggregation(current, mode, is_held, rollout),
    );
    let failure = info
        .error
        .as_ref()
        .or(aggregated.as_ref().err())
        .map(ToString::to_string);
    // Both writes are conditional on the template's version, so one plan makes only one.
    steps.extend(match aggregated {
        Ok(Some(status)) => {
            let mut object = object.clone();
            RenderInputs::detach(&mut object);
            object["status"] = status;
            Some(step(
                Action::UpdateTemplateStatus(object),
                "the status of a member object changed",
            ))
        }
        _ => mark_template(object, current),
    });
    let before = current.status.as_ref();
    let mut problems = status::Problems::of(&snapshot.works, &delivery, |name| {
        find_cluster(snapshot.fleet, name)
    });
    let failure = failure.map(|message| (well_known::REASON_SCRIPT_FAILED, message));
    problems.interpreter = failure
        .or(problems.interpreter)
        .or_else(|| uninterpreted(snapshot, object, info, current));
    let mut status = status::render(current, &decision, items, &delivery, &problems, now);
    status::set_moving(&mut status, moving, now);
    status::name_earlier_selectors(&mut status, &delivery, &earlier_selectors);
    plan.problem_events = events::problem_events(before, &status, &problems);
    plan.problem_events.extend(detached);
    plan.problem_events.extend(in_sync::update(
        &mut status,
        &snapshot.works,
        &BTreeMap::new(),
        now,
    ));
    let facts = state::Facts {
        delivery: &delivery,
        problems: &problems,
        rollout: rollout_state,
        is_finished: jobs::is_finished(object),
        is_ready: &is_ready,
    };
    state::update(&mut status, facts, now);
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
        let binding = ResourceBinding {
            metadata: current.metadata.clone(),
            spec: current.spec.clone(),
            status: Some(status),
        };
        steps.push(step(
            Action::UpdateBindingStatus(binding),
            "the decision or the status of a Work changed",
        ));
    }
    plan.steps = steps;
    plan
}

fn aggregation(
    binding: &ResourceBinding,
    mode: Option<StatusAggregation>,
    is_held: bool,
    rollout: RolloutPlan,
) -> Aggregation {
    let (replicas, clusters) = (binding.spec.replicas, &binding.spec.clusters);
    let assigned = binding::total(clusters);
    let is_worst =
        mode.is_some_and(|mode| mode == StatusAggregation::Worst || mode.as_str() == WORST_READY);
    let runs_all = assigned == i64::from(replicas)
        || clusters.iter().all(|target| target.replicas == replicas);
    Aggregation {
        is_duplicated: assigned > replicas.into(),
        worst_of: (is_worst && replicas > 0 && runs_all).then_some(replicas.into()),
        is_held: is_held || rollout.is_unfinished,
        is_rolling_out: rollout.is_unfinished,
        rollout_failure: rollout.failure,
    }
}

/// Returns the reason and the message if the policy asks for something that the interpreter cannot do for the template.
fn uninterpreted(
    snapshot: &Snapshot<'_>,
    object: &Value,
    info: &TemplateInfo,
    binding: &ResourceBinding,
) -> Option<(&'static str, String)> {
    if !snapshot.ignored_dependencies.is_empty() {
        let ignored = status::join_truncated(snapshot.ignored_dependencies.clone());
        return Some((
            "DependencyIgnored",
            format!("These dependencies are not propagated: {ignored}"),
        ));
    }
    let policy = &snapshot.claim.as_ref()?.spec;
    let can_divide = snapshot.interpreter.can_divide(object);
    // A wildcard selects many kinds that are no workloads.
    let mut selectors = policy.resource_selectors.iter();
    let is_named = selectors
        .any(|one| !is_wildcard(one) && selects_kind(one, group_of(&info.api_version), &info.kind));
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
        && binding::divides(&policy.placement)
        && binding.spec.clusters.len() > 1
        && !(can_divide && info.replicas.is_some())
        && is_workload();
    is_undivided.then(|| {
        let cause = if can_divide { "the object does not set its replicas".to_owned() } else { crate::template::unknown_replicas(&info.kind) };
        ("ReplicasUnknown", format!("The policy divides replicas, but each cluster gets the whole object, because {cause}."))
    })
}
