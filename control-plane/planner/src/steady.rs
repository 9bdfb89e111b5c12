//! Steady templates.
//!
//! A template is steady if it is placed, its Works are current, and no rule reads the progress that its members report. Such a report
//! changes only the status, which [`plan_reports`] computes without scheduling or rendering.

use std::collections::BTreeSet;

use evenkeel_placement::decision::{Decision, FilterCounts, reason};
use evenkeel_render::template::TemplateInfo;
use evenkeel_shared::{
    condition,
    delivery::IN_SYNC,
    moves::MOVING,
    state::WorkloadState,
    well_known::{APPLIED, DEGRADED, INTERPRETED, READY, SCHEDULED},
    work::Health,
};
use jiff::Timestamp;
use serde_json::Value;

use crate::{
    deliver::volumes,
    input::Snapshot,
    memory::{TrackedBinding, TrackedWork},
    objects::binding,
    observe::{Facts, data, policy::application_failover, reports::reported_status},
    output::{Action, Plan},
    report::{Progress, conditions::Delivery},
    revise::paused,
};

/// Returns the binding as the writes of a plan leave it, if the template is steady then. The next plan is empty in that case.
pub fn binding_after<'a>(snapshot: &'a Snapshot<'_>, plan: &'a Plan) -> Option<&'a TrackedBinding> {
    let (template, mut binding) = snapshot.template.zip(snapshot.binding.as_ref())?;
    let mut clusters: BTreeSet<&str> = snapshot.works.keys().map(String::as_str).collect();
    for step in &plan.steps {
        match &step.action {
            Action::CreateWork { cluster, .. } => {
                clusters.insert(cluster);
            }
            Action::UpdateBindingStatus(updated) => binding = updated,
            Action::UpdateTemplateStatus(_) => {}
            _ => return None,
        }
    }
    let rollout = &snapshot.rollout;
    let is_steady = plan.outcome.is_some()
        && plan.requeue_after.is_none()
        && !plan.gated
        && snapshot.quotas.quotas.is_empty()
        && snapshot.rejected.is_empty()
        && snapshot.lacking.is_empty()
        && rollout.own.stored.is_none()
        && rollout.dependents.is_empty()
        && !snapshot.order.has_dependents
        && snapshot.order.prerequisites.is_empty()
        && !binding.spec.runs_to_completion
        && !paused::is_paused(template)
        && !volumes::may_delete_claims(template, &snapshot.overrides)
        && ignores_progress(binding)
        && is_untroubled(binding)
        && clusters == binding::targets(&binding.spec)
        && snapshot.works.values().all(reports_only_progress);
    is_steady.then_some(binding)
}

/// Plans the status of a steady template. Returns `None` if a report needs the whole planner.
///
/// It reads the snapshot's template, interpreter, binding, Works, fleet and `status_aggregation`. Of a manifest it reads only the type
/// and the replicas.
pub fn plan_reports(snapshot: &Snapshot<'_>, now: Timestamp) -> Option<Plan> {
    let (template, current) = snapshot.template.zip(snapshot.binding.as_ref())?;
    let status = current.status.as_ref()?;
    let info = TemplateInfo::of(template);
    let targets = binding::targets(&current.spec);
    let is_unchanged = !info.terminating
        && binding::is_bound_to(current, &info)
        && current.metadata.deletion_timestamp.is_none()
        && current.metadata.generation == Some(status.scheduler_observed_generation)
        && snapshot.works.keys().eq(&targets)
        && snapshot.works.iter().all(|(cluster, work)| {
            // The end of a custom resource may be the first sign that it is a job.
            let status = reported_status(work).unwrap_or(&Value::Null);
            reports_only_progress(work)
                && data::is_remembered(template, current, cluster, work)
                && snapshot.interpreter.job_phase(template, status).is_none()
        });
    if !is_unchanged {
        return None;
    }
    let decision = Decision {
        clusters: Vec::new(),
        scheduled: true,
        reason: reason::SUCCESS,
        message: condition::find(&status.conditions, SCHEDULED)?
            .message
            .clone(),
        affinity_name: status.scheduler_observed_affinity_name.clone(),
        tally: FilterCounts::default(),
        account: None,
    };
    let delivery = Delivery {
        targets: targets.into_iter().map(str::to_owned).collect(),
        ..Delivery::default()
    };
    let mut plan = Plan {
        outcome: Some(decision.reason),
        ..Plan::default()
    };
    let progress = Progress {
        delivery,
        ..Progress::default()
    };
    crate::report::status::update(
        Facts::new(snapshot, template, &info, now),
        current,
        &decision,
        progress,
        &mut plan,
    );
    binding_after(snapshot, &plan).is_some().then_some(plan)
}

/// Returns whether no rule of a binding's policy, and nothing that is under way, waits for its replicas.
fn ignores_progress(binding: &TrackedBinding) -> bool {
    let spec = &binding.spec;
    let spreads = spec.placement.as_ref().is_some_and(|placement| {
        !placement.topology_spread_constraints.is_empty()
            || placement.inherit_topology_spread_constraints
    });
    !spreads
        && spec.graceful_eviction_tasks.is_empty()
        && application_failover(spec).is_none()
        && binding::rollout_strategy(binding).is_none()
        && binding.memory.moves == crate::memory::moves::MoveMemory::default()
}

/// Returns whether a binding is scheduled, and its status shows no problem but a cluster that is not Ready.
fn is_untroubled(binding: &TrackedBinding) -> bool {
    let conditions = binding
        .status
        .as_ref()
        .map_or(&[][..], |status| &status.conditions);
    let reason_of =
        |type_| condition::find(conditions, type_).map(|condition| condition.reason.as_str());
    reason_of(SCHEDULED) == Some(reason::SUCCESS)
        && [MOVING, DEGRADED, IN_SYNC, INTERPRETED]
            .into_iter()
            .all(|type_| reason_of(type_).is_none())
        && reason_of(READY).is_some_and(|state| {
            matches!(
                WorkloadState::of_binding(state, false),
                WorkloadState::Healthy
                    | WorkloadState::Progressing
                    | WorkloadState::ClusterNotReady
            )
        })
}

/// Returns whether a Work stays, hands no replicas over, and reports neither a problem nor the places of its pods.
fn reports_only_progress(work: &TrackedWork) -> bool {
    work.metadata.deletion_timestamp.is_none()
        && work.memory.handover_since.is_none()
        && work.unreadable.is_none()
        && work.memory.held.is_none()
        && evenkeel_shared::pause::Confirmation::of(work).is_none()
        && work
            .status
            .as_ref()
            .is_none_or(|status| status.cells.is_empty())
        && News::of(work) != News::Problem
}

/// What the status of a Work tells.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum News {
    Progress,
    /// Its objects are as the Work asks.
    Final,
    Problem,
}

impl News {
    pub fn of(work: &TrackedWork) -> Self {
        let Some(status) = &work.status else {
            return Self::Progress;
        };
        let is_problem = |(type_, status): (&str, &str)| {
            [DEGRADED, IN_SYNC, INTERPRETED].contains(&type_)
                || (type_ == APPLIED && status != "True")
        };
        let objects = &status.manifest_statuses;
        if status
            .conditions
            .iter()
            .any(|condition| is_problem((&condition.type_, &condition.status)))
        {
            Self::Problem
        } else if !work.is_applied()
            || objects
                .iter()
                .any(|report| report.health == Some(Health::Unhealthy))
        {
            Self::Progress
        } else {
            Self::Final
        }
    }
}

/// Returns the number of Works whose final state is still to come once a plan is written.
pub fn awaited_reports(snapshot: &Snapshot<'_>, plan: &Plan) -> usize {
    let written = plan.steps.iter().filter_map(|step| match &step.action {
        Action::CreateWork { cluster, .. } | Action::UpdateWork { cluster, .. } => Some(cluster),
        _ => None,
    });
    let unfinished = snapshot
        .works
        .iter()
        .filter(|(_, work)| News::of(work) != News::Final);
    let clusters = unfinished.map(|(cluster, _)| cluster).chain(written);
    clusters.collect::<BTreeSet<_>>().len()
}
