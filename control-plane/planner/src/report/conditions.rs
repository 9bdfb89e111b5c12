//! Computes the status of a binding from its Works.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_interpreter::Report;
use evenkeel_interpreter::jobs::abridged_status;
use evenkeel_placement::{decision::Decision, fleet::ClusterView};
use evenkeel_render::{text::join_truncated, work};
use evenkeel_shared::{
    binding::{AggregatedStatusItem, ResourceBindingStatus},
    condition,
    json::limits::Extent,
    moves::MOVING,
    well_known,
    work::Health,
};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};

use super::problem::{self, Cause};
use crate::{
    memory::{TrackedBinding, TrackedWork},
    observe::jobs::Assignment,
};

/// The `appliedMessage` of a cluster that is not Ready.
const STALE: &str = "stale: the cluster is not Ready; showing its last reported status";
/// The `appliedMessage` of a Work without a reported status.
const WAITING: &str = "waiting for the agent to report a status";
/// The `appliedMessage` of a Work whose last report describes an earlier manifest.
pub(crate) const OUTDATED: &str = "the agent has not applied the latest change yet";
/// Replaces [`OUTDATED`] and [`WAITING`] while dispatching to the cluster is suspended.
pub(crate) const SUSPENDED: &str = "dispatching is suspended, so the latest change is not applied";
const MAX_MOVING_SENTENCES: usize = 20;

/// A binding holds the reports of all its clusters, so one cluster must not make it too large to store. A larger status is left
/// out, and a longer message is cut.
const MAX_STATUS_BYTES: usize = 256 << 10;
const MAX_MESSAGE_BYTES: usize = 8 << 10;

/// The state of a binding's Works, as the planner knows it.
#[derive(Clone, Debug, Default)]
pub struct Delivery {
    /// The clusters that are to have a Work.
    pub targets: BTreeSet<String>,
    /// The clusters whose Work does not hold the current manifest yet.
    pub outdated: BTreeSet<String>,
    /// Why a Work cannot be rendered or written, by cluster.
    pub errors: BTreeMap<String, String>,
    /// The clusters whose Work keeps an earlier manifest because of a quota. Their reports still count.
    pub held: BTreeSet<String>,
    /// The clusters that a staged rollout keeps at an earlier revision. Their reports still count.
    pub staged: BTreeSet<String>,
    pub job: Assignment,
}

/// The problems in the clusters of a binding.
#[derive(Clone, Debug, Default)]
pub struct Problems {
    /// Whether a delivery has failed, as opposed to being in progress.
    pub has_failure: bool,
    /// Why agents could not apply their current Works, by cluster.
    pub rejected: BTreeMap<String, String>,
    /// The clusters whose Works are suspended.
    pub suspended: BTreeSet<String>,
    /// The `Degraded` conditions of the Works in Ready clusters, by cluster.
    pub degraded: Vec<(String, Condition)>,
    /// The reason and the message of `Interpreted=False`.
    pub interpreter: Option<(&'static str, String)>,
}

impl Problems {
    pub fn of<'a>(
        works: &BTreeMap<String, TrackedWork>,
        delivery: &Delivery,
        cluster: impl Fn(&str) -> Option<&'a ClusterView>,
    ) -> Self {
        let mut problems = Self {
            has_failure: !delivery.errors.is_empty() || delivery.job.unassigned > 0,
            ..Self::default()
        };
        for (name, work) in works {
            if work.spec.suspend_dispatching {
                problems.suspended.insert(name.clone());
            }
            if work.metadata.deletion_timestamp.is_some() || delivery.outdated.contains(name) {
                continue;
            }
            let applied = work.current_condition(well_known::APPLIED);
            if let Some(failed) = applied.filter(|applied| applied.status != "True") {
                problems.has_failure = true;
                problems
                    .rejected
                    .insert(name.clone(), failed.message.clone());
            }
            if let Some(failed) = work.current_condition(well_known::INTERPRETED) {
                let message =
                    &failed.message[..failed.message.floor_char_boundary(MAX_MESSAGE_BYTES)];
                problems.interpreter.get_or_insert_with(|| {
                    (
                        well_known::REASON_SCRIPT_FAILED,
                        format!("In {name}: {message}"),
                    )
                });
            }
            if let Some(degraded) = work.current_condition(well_known::DEGRADED)
                && degraded.status == "True"
                && cluster(name).is_some_and(|cluster| cluster.ready)
            {
                problems.degraded.push((name.clone(), degraded.clone()));
            }
        }
        problems
    }

    /// Returns a sentence about the pods that do not run, if there are any.
    pub fn degraded_message(&self) -> Option<String> {
        problem::describe(
            self.degraded
                .iter()
                .map(|(cluster, condition)| (cluster.as_str(), Cause::of_pods(condition))),
        )
    }
}

/// Returns one `aggregatedStatus` item for each Work that is not terminating, sorted by cluster.
///
/// The item of a cluster that is not Ready has the last reported status, health Unknown, and the [`STALE`] message.
pub(crate) fn reports<'a>(
    works: impl IntoIterator<Item = (&'a str, &'a TrackedWork)>,
    outdated: &BTreeSet<String>,
    cluster: impl Fn(&str) -> Option<&'a ClusterView>,
) -> Vec<AggregatedStatusItem> {
    let mut items = works
        .into_iter()
        .filter(|(_, work)| work.metadata.deletion_timestamp.is_none())
        .map(|(name, work)| {
            let mut item = item(name, work, outdated.contains(name));
            if !cluster(name).is_some_and(|cluster| cluster.ready) {
                item.health = Some(Health::Unknown);
                // Without a report, nothing can be stale.
                item.stale = has_reported(work) || work.spec.suspend_dispatching;
                if item.stale && item.applied_message.is_empty() {
                    STALE.clone_into(&mut item.applied_message);
                } else if item.stale {
                    item.applied_message = format!("{} ({STALE})", item.applied_message);
                }
            }
            item
        })
        .collect::<Vec<_>>();
    items.sort_by(|a, b| a.cluster_name.cmp(&b.cluster_name));
    items
}

fn has_reported(work: &TrackedWork) -> bool {
    let status = work.status.as_ref();
    status.is_some_and(|status| condition::find(&status.conditions, well_known::APPLIED).is_some())
}

/// `applied` and `health` describe the current manifest only. `status` is that of the member's object, whatever its manifest.
fn item(cluster: &str, work: &TrackedWork, is_outdated: bool) -> AggregatedStatusItem {
    let status = work.status.as_ref();
    let reported = status.and_then(|status| status.manifest_statuses.first());
    let mut item = AggregatedStatusItem {
        cluster_name: cluster.to_owned(),
        status: reported
            .and_then(|reported| reported.status.as_ref())
            .filter(|status| Extent::of(status).bytes <= MAX_STATUS_BYTES)
            .cloned(),
        health: Some(Health::Unknown),
        job_phase: work::job_phase(work),
        ..AggregatedStatusItem::default()
    };
    // A Workflow lists every step, and its template has to show the phase all the same.
    if item.status.is_none() && item.job_phase.is_some() {
        item.status = reported.and_then(|reported| reported.status.as_ref().map(abridged_status));
    }

    let message = match work
        .current_condition(well_known::APPLIED)
        .filter(|_| !is_outdated)
    {
        Some(applied) if applied.status == "True" => {
            item.applied = true;
            item.health = reported
                .and_then(|reported| reported.health.clone())
                .or(item.health);
            ""
        }
        Some(applied) => &applied.message,
        None if work.spec.suspend_dispatching => SUSPENDED,
        None if has_reported(work) => OUTDATED,
        None => WAITING,
    };
    message[..message.floor_char_boundary(MAX_MESSAGE_BYTES)].clone_into(&mut item.applied_message);
    item
}

/// Returns the reports from which the interpreter aggregates the template's status.
pub(crate) fn for_aggregation(
    items: Vec<AggregatedStatusItem>,
    works: &BTreeMap<String, TrackedWork>,
    delivery: &Delivery,
) -> Vec<Report> {
    let report = |item: AggregatedStatusItem| Report {
        is_stale: item.stale,
        is_behind: delivery.staged.contains(&item.cluster_name),
        desired_replicas: works
            .get(&item.cluster_name)
            .and_then(|work| work::replicas(work)),
        item,
    };
    items.into_iter().map(report).collect()
}

/// Returns the desired status of a binding.
pub(crate) fn render(
    binding: &TrackedBinding,
    decision: &Decision,
    items: Vec<AggregatedStatusItem>,
    delivery: &Delivery,
    problems: &Problems,
    now: Timestamp,
) -> ResourceBindingStatus {
    let mut status = binding.status.clone().unwrap_or_default();
    let generation = binding.metadata.generation.unwrap_or_default();

    let scheduled = condition::new(
        well_known::SCHEDULED,
        if decision.scheduled { "True" } else { "False" },
        decision.reason,
        &decision.message,
        now,
    );
    let changed = condition::set(&mut status.conditions, scheduled);
    if changed || status.scheduler_observed_generation != generation {
        status.last_scheduled_time = Some(Time(condition::whole_second(now)));
    }
    status.scheduler_observed_generation = generation;
    status
        .scheduler_observed_affinity_name
        .clone_from(&decision.affinity_name);

    let Delivery { targets, job, .. } = delivery;
    let applied = delivery.errors.is_empty()
        && delivery.held.is_empty()
        && delivery.staged.is_empty()
        && job.unassigned == 0
        && !(targets.is_empty() && job.idle.is_empty())
        && items.len() == targets.len()
        && items
            .iter()
            .all(|item| item.applied && targets.contains(&item.cluster_name));
    let mut success = "All works have been successfully applied".to_owned();
    for (clusters, remark) in [
        (&job.kept, "No cluster takes over the completions of"),
        (&job.idle, "No part of the Job is left to run in"),
    ] {
        if !clusters.is_empty() {
            success = format!(
                "{success}. {remark} {}",
                join_truncated(clusters.iter().cloned().collect())
            );
        }
    }
    if !job.kept.is_empty() {
        success += ", which keeps its part of the Job";
    }
    let fully_applied = if applied {
        condition::new(
            well_known::FULLY_APPLIED,
            "True",
            well_known::REASON_FULLY_APPLIED,
            &success,
            now,
        )
    } else {
        condition::new(
            well_known::FULLY_APPLIED,
            "False",
            well_known::REASON_NOT_FULLY_APPLIED,
            &missing(delivery, problems, &items, &BTreeMap::new()),
            now,
        )
    };
    condition::set(&mut status.conditions, fully_applied);
    match problems.degraded.first().zip(problems.degraded_message()) {
        Some(((_, first), message)) => {
            let degraded =
                condition::new(well_known::DEGRADED, "True", &first.reason, &message, now);
            condition::set(&mut status.conditions, degraded);
        }
        None => status
            .conditions
            .retain(|condition| condition.type_ != well_known::DEGRADED),
    }
    match &problems.interpreter {
        Some((reason, message)) => {
            condition::set(
                &mut status.conditions,
                condition::new(well_known::INTERPRETED, "False", reason, message, now),
            );
        }
        None => status
            .conditions
            .retain(|condition| condition.type_ != well_known::INTERPRETED),
    }
    status.aggregated_status = items;
    status
}

/// Sets the condition that says what each copy that is to go or to shrink waits for, or removes it if there is none.
pub(crate) fn set_moving(
    status: &mut ResourceBindingStatus,
    mut sentences: Vec<String>,
    now: Timestamp,
) {
    if sentences.is_empty() {
        return status
            .conditions
            .retain(|condition| condition.type_ != MOVING);
    }
    sentences.truncate(MAX_MOVING_SENTENCES);
    condition::set(
        &mut status.conditions,
        condition::new(MOVING, "True", "CopiesRemain", &sentences.join(" "), now),
    );
}

/// Names in `FullyApplied=False` the workloads for which a Service keeps an earlier selector. `selected` has them by cluster.
pub(crate) fn name_earlier_selectors(
    status: &mut ResourceBindingStatus,
    delivery: &Delivery,
    problems: &Problems,
    selected: &BTreeMap<String, String>,
) {
    let applied = status
        .conditions
        .iter_mut()
        .find(|condition| condition.type_ == well_known::FULLY_APPLIED);
    if let Some(applied) =
        applied.filter(|condition| condition.status == "False" && !selected.is_empty())
    {
        applied.message = missing(delivery, problems, &status.aggregated_status, selected);
    }
}

/// Returns the message of `FullyApplied=False`, which names the first few clusters that lack the manifest, with the cause.
fn missing(
    delivery: &Delivery,
    problems: &Problems,
    items: &[AggregatedStatusItem],
    selected: &BTreeMap<String, String>,
) -> String {
    let Delivery {
        targets,
        errors,
        job,
        ..
    } = delivery;
    if job.unassigned > 0 {
        return format!(
            "No cluster runs {} of the Job's completions, because the shares of running Jobs cannot change; \
             add a cluster to the placement",
            job.unassigned
        );
    }
    if targets.is_empty() {
        return "Not scheduled to any cluster".into();
    }
    let items: BTreeMap<_, _> = items
        .iter()
        .rev()
        .map(|item| (&item.cluster_name, item))
        .collect();
    let missing = targets.iter().filter_map(|target| {
        let is_staged = delivery.staged.contains(target);
        let cause = match items.get(target) {
            _ if errors.contains_key(target) => Cause::Unsent(&errors[target]),
            _ if delivery.held.contains(target) => Cause::Quota,
            None if is_staged => Cause::NotReached,
            None => Cause::Unapplied,
            Some(item) if !item.applied => match problems.rejected.get(target) {
                Some(message) => Cause::of_apply(message),
                None if problems.suspended.contains(target) => Cause::Suspended,
                None => Cause::Unapplied,
            },
            Some(_) if selected.contains_key(target) => Cause::EarlierSelector(&selected[target]),
            Some(_) if is_staged => Cause::EarlierRevision,
            Some(_) => return None,
        };
        Some((target.as_str(), cause))
    });
    problem::describe(missing)
        .unwrap_or_else(|| "Works of former clusters are still being removed".into())
}
