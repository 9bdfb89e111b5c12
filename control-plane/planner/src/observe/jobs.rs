//! Makes a job run only once, and assigns the completions of a divided Job to clusters.
//!
//! 1. A finished job gets no new Work anywhere.
//! 2. The binding records the clusters in which a job has finished, so that the result outlives the Work and the cluster.
//!    Neither that cluster nor a replacement runs that part again.
//! 3. The completions of an existing Work never change: Kubernetes rejects that. A cluster that leaves the placement hands
//!    its unfinished share to the clusters that join. If none joins, it keeps its Work, unless it is preempted.
//! 4. If a part finishes while it moves, its replacement is withdrawn. Until then, a replacement that fails decides nothing.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_interpreter::{
    builtin::{self, batch_job},
    jobs::abridged_status,
};
use evenkeel_placement::division::completions;
use evenkeel_render::{
    template::TemplateInfo,
    work::{self, prune},
};
use evenkeel_shared::{
    binding::{AggregatedStatusItem, ResourceBindingSpec, TargetCluster},
    condition,
    job::{JobPhase, VANISHED_MESSAGE},
    well_known,
};
use serde_json::{Value, json};

use super::{
    Facts,
    memory::is_preempted_in,
    reports::reported_status,
    tasks::{has_joined, is_direct},
};
use crate::{
    input::Snapshot,
    memory::{ByCluster, TrackedBinding, TrackedWork, binding::JobOutcome},
    objects::binding::{desired_clusters, is_bound_to},
};

/// More outcomes would not fit into an annotation. The Works still hold the others.
const MAX_OUTCOMES: usize = 1000;

impl JobOutcome {
    fn of(work: &TrackedWork) -> Option<Self> {
        let condition = match work::job_phase(work)? {
            JobPhase::Succeeded => "Complete",
            JobPhase::Failed => "Failed",
            _ => return None,
        };
        let status = reported_status(work)?;
        let text = |field: &str| status[field].as_str().map(str::to_owned);
        Some(Self {
            condition: condition.to_owned(),
            share: share(work).unwrap_or_default(),
            succeeded: status["succeeded"].as_i64().unwrap_or_default(),
            failed: status["failed"].as_i64().unwrap_or_default(),
            started: text("startTime"),
            completed: text("completionTime"),
            ..Self::default()
        })
    }

    fn phase(&self) -> JobPhase {
        if self.condition == "Complete" {
            JobPhase::Succeeded
        } else {
            JobPhase::Failed
        }
    }

    /// Returns the status that the cluster has reported, as far as it is recorded among `all` outcomes.
    fn reported_status(&self, all: &ByCluster<Self>) -> Value {
        let mut alike = all
            .values()
            .filter(|other| other.condition == self.condition);
        if let Some(status) = alike.find_map(|other| other.status.clone()) {
            return status;
        }
        let mut conditions = vec![json!({"type": self.condition, "status": "True"})];
        if self.condition == "Complete" {
            conditions.push(json!({"type": "SuccessCriteriaMet", "status": "True"}));
        }
        json!({"succeeded": self.succeeded, "failed": self.failed, "conditions": conditions,
            "startTime": self.started, "completionTime": self.completed})
    }
}

fn share(work: &TrackedWork) -> Option<i64> {
    work.memory
        .completions
        .or_else(|| batch_job::completions(work.spec.workload.manifests.first()?))
}

fn has_vanished(work: &TrackedWork) -> bool {
    let conditions = work.status.as_ref().map(|status| &status.conditions);
    let applied = conditions.and_then(|all| condition::find(all, well_known::APPLIED));
    applied.is_some_and(|applied| applied.message.contains(VANISHED_MESSAGE))
}

/// Returns the Works of this very template. An unreachable cluster may still have that of a deleted one of the same name.
fn own_works<'a>(
    snapshot: &'a Snapshot<'_>,
    info: &'a TemplateInfo,
) -> impl Iterator<Item = (&'a String, &'a TrackedWork)> {
    snapshot.works.iter().filter(|(_, work)| {
        work.spec.workload.manifests.iter().any(|manifest| {
            manifest["metadata"]["annotations"][well_known::TEMPLATE_UID_ANNOTATION] == *info.uid
        })
    })
}

/// Returns whether a custom resource has ended in some cluster, by a report or by the record.
pub(super) fn has_ended_somewhere(snapshot: &Snapshot<'_>, info: &TemplateInfo) -> bool {
    if snapshot.template.and_then(builtin::kind).is_some() {
        return false;
    }
    let is_recorded = |stored: &TrackedBinding| {
        is_bound_to(stored, info) && !stored.memory.finished_in.is_empty()
    };
    snapshot.binding.as_ref().is_some_and(is_recorded)
        || own_works(snapshot, info).any(|(_, work)| JobOutcome::of(work).is_some())
}

/// Returns the seconds until a finished job is to be deleted. The result is not positive once it is. A job that is protected from
/// deletion stays.
pub(crate) fn time_to_live(facts: Facts<'_>) -> Option<i64> {
    let protection = facts.info.labels.get(well_known::DELETION_PROTECTED_LABEL);
    if !facts.info.is_job || protection.is_some_and(|value| value == "Always") {
        return None;
    }
    let snapshot = facts.snapshot;
    let outcomes = snapshot.binding.as_ref()?.memory.finished_in.values();
    let recorded = outcomes.filter_map(|outcome| outcome.recorded).max();
    let expiry = snapshot.interpreter.expiry(facts.object, recorded)?;
    Some(expiry.as_second() - facts.now.as_second())
}

/// Returns the cluster of the first run that a failed replacement was to take over, if that run goes on or has succeeded.
fn better_run<'a>(
    facts: Facts<'_>,
    spec: &'a ResourceBindingSpec,
    cluster: &str,
) -> Option<&'a str> {
    let phase = |name: &str| {
        facts
            .snapshot
            .works
            .get(name)
            .and_then(|work| work::job_phase(work))
    };
    if phase(cluster) != Some(JobPhase::Failed) {
        return None;
    }
    let recorded = |name: &str| {
        let stored = facts.snapshot.binding.as_ref()?;
        stored.memory.finished_in.get(name).map(JobOutcome::phase)
    };
    let tasks = spec.graceful_eviction_tasks.iter();
    tasks
        .filter(|task| has_joined(task, cluster) && !is_direct(task))
        .map(|task| task.from_cluster.as_str())
        .find(|first| match phase(first).or_else(|| recorded(first)) {
            Some(JobPhase::Running) => facts.observed.is_ready(first),
            other => other == Some(JobPhase::Succeeded),
        })
}

/// Replaces the report of each failed replacement with that of its better first run, which is among `all` reports.
pub(crate) fn prefer_first_runs(
    items: &mut Vec<AggregatedStatusItem>,
    all: &[AggregatedStatusItem],
    facts: Facts<'_>,
    spec: &ResourceBindingSpec,
) {
    let better = |item: &AggregatedStatusItem| better_run(facts, spec, &item.cluster_name);
    let first_runs: BTreeSet<_> = items.iter().filter_map(better).collect();
    let is_first_run =
        |item: &AggregatedStatusItem| first_runs.contains(item.cluster_name.as_str());
    items.retain(|item| better(item).is_none() && !is_first_run(item));
    items.extend(all.iter().filter(|item| is_first_run(item)).cloned());
}

/// Records on a job's binding the clusters in which it has finished.
pub(crate) fn record(binding: &mut TrackedBinding, facts: Facts<'_>) {
    if !facts.info.is_job {
        return;
    }
    let decisive: Vec<_> = own_works(facts.snapshot, facts.info)
        .filter(|(cluster, _)| better_run(facts, &binding.spec, cluster).is_none())
        .collect();
    let outcomes = &mut binding.memory.finished_in;
    let is_custom = builtin::kind(facts.object).is_none();
    // Kubernetes refuses to change the status of its own finished Job, so that template is the record.
    if !is_custom && facts.has_finished() {
        outcomes.clear();
        return;
    }
    for (cluster, work) in decisive {
        let status = reported_status(work);
        let Some(mut outcome) = JobOutcome::of(work) else {
            // Some operators start an ended job again, after an edit or a retry in the member.
            if is_custom && status.is_some() && work.is_applied() {
                outcomes.remove(cluster);
            }
            continue;
        };
        // The Work of a withdrawn replacement may outlast the move, and must not undo the success of the first run.
        let is_withdrawn = work.metadata.deletion_timestamp.is_some()
            && outcomes
                .values()
                .any(|known| known.phase() == JobPhase::Succeeded);
        if is_withdrawn && outcome.phase() == JobPhase::Failed {
            continue;
        }
        let is_alike = |known: &JobOutcome| known.condition == outcome.condition;
        if outcomes.len() >= MAX_OUTCOMES || outcomes.get(cluster).is_some_and(is_alike) {
            continue;
        }
        if is_custom {
            let has_status = |known: &JobOutcome| is_alike(known) && known.status.is_some();
            if !outcomes.values().any(has_status) {
                outcome.status = status.map(abridged_status);
            }
            outcome.recorded = Some(facts.now);
        }
        outcomes.insert(cluster.clone(), outcome);
    }
}

/// Keeps the manifest of a job's Work in two cases. A finished job would run again under another name. And a manifest that
/// differs only in what is pruned is not worth an apply, which could touch the immutable selector of the member's Job.
pub(crate) fn keep_manifest(next: &mut TrackedWork, current: &TrackedWork) {
    let desired = next.spec.workload.manifests.first_mut();
    let Some((desired, existing)) = desired.zip(current.spec.workload.manifests.first()) else {
        return;
    };
    if work::job_phase(current).is_none() {
        return;
    }
    let is_renamed = ["namespace", "name"]
        .iter()
        .any(|field| desired["metadata"][field] != existing["metadata"][field]);
    let mut pruned = existing.clone();
    prune(&mut pruned);
    let listed = well_known::MANAGED_ANNOTATIONS_ANNOTATION;
    if let Some(annotations) = pruned
        .pointer_mut("/metadata/annotations")
        .and_then(Value::as_object_mut)
    {
        annotations.insert(
            listed.to_owned(),
            desired["metadata"]["annotations"][listed].clone(),
        );
    }
    if pruned == *desired || (is_renamed && JobOutcome::of(current).is_some()) {
        desired.clone_from(existing);
    }
}

fn is_divided(binding: &ResourceBindingSpec, clusters: &[TargetCluster]) -> bool {
    binding.placement.as_ref().is_some_and(|placement| {
        crate::objects::binding::divides(placement)
            // The constraints of the pod template may spread it as well.
            || clusters.iter().any(|target| target.replicas != binding.replicas)
    })
}

/// Which cluster runs which part of a Job. It is empty for other kinds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Assignment {
    /// The completions by cluster, where they are not simply the template's.
    pub completions: BTreeMap<String, i64>,
    /// The clusters that left the placement and keep their Work, because no cluster takes over their share.
    pub kept: BTreeSet<String>,
    /// The clusters of the placement that get no Work, because nothing is left for them to run.
    pub idle: BTreeSet<String>,
    /// The completions that no cluster runs.
    pub unassigned: i64,
}

impl Assignment {
    /// Gives up the parts that are kept in some clusters.
    pub(crate) fn give_up(&mut self, is_lost: impl Fn(&str) -> bool) {
        for name in self.kept.extract_if(.., |name| is_lost(name)) {
            self.unassigned += self.completions.get(&name).copied().unwrap_or(0);
        }
    }
}

/// Returns whether the part of a Job in a cluster is recorded as finished.
pub(crate) fn has_finished_in(binding: &TrackedBinding, cluster: &str) -> bool {
    binding.memory.finished_in.contains_key(cluster)
}

/// Assigns the parts of a job to clusters.
pub(crate) fn assign(facts: Facts<'_>, binding: &TrackedBinding) -> Assignment {
    let mut assignment = Assignment::default();
    if !facts.info.is_job {
        return assignment;
    }
    let works = &facts.snapshot.works;
    let is_finished = facts.has_finished();
    let spec = &binding.spec;
    let outcomes = binding.memory.finished_in.clone();
    let desired = desired_clusters(spec);
    let live = works.iter();
    let live: BTreeMap<&str, &TrackedWork> = live
        .filter(|(_, work)| work.metadata.deletion_timestamp.is_none())
        .map(|(cluster, work)| (cluster.as_str(), work))
        .collect();
    let total = if facts.info.is_whole_job {
        None
    } else {
        batch_job::completions(facts.object)
    };
    if total.is_some() {
        let shares = live.iter();
        let shares = shares.filter_map(|(name, work)| Some(((*name).to_owned(), share(work)?)));
        assignment.completions = shares.collect();
    }
    let without_work = spec.clusters.iter();
    let without_work = without_work.filter(|target| !live.contains_key(target.name.as_str()));
    let (done, mut joining): (Vec<_>, Vec<_>) = without_work
        .cloned()
        .partition(|target| is_finished || outcomes.contains_key(&target.name));
    assignment
        .idle
        .extend(done.into_iter().map(|target| target.name));
    // These have begun to replace a part that has finished since.
    let finished = spec
        .graceful_eviction_tasks
        .iter()
        .filter(|task| outcomes.contains_key(&task.from_cluster));
    let is_replacement = |name: &str| {
        !outcomes.contains_key(name) && finished.clone().any(|task| has_joined(task, name))
    };
    let started = spec
        .clusters
        .iter()
        .filter(|target| live.contains_key(target.name.as_str()) && is_replacement(&target.name))
        .cloned();
    // A Job that was divided once stays so, whatever its placement says later.
    let shares = assignment.completions.values().copied();
    let smallest = shares
        .chain(outcomes.values().map(|outcome| outcome.share))
        .min();
    let was_divided = smallest.is_some() && smallest < total;
    let Some(total) =
        total.filter(|_| (was_divided || is_divided(spec, &spec.clusters)) && !is_finished)
    else {
        // Each cluster runs the whole Job, so the replacement of a cluster that has finished it has nothing to do.
        let replaced = outcomes
            .keys()
            .filter(|name| !desired.contains(name.as_str()));
        // Only its Work says that the job may have finished there, so that stays.
        for (name, work) in &live {
            if !desired.contains(name) && has_vanished(work) {
                assignment.kept.insert((*name).to_owned());
            }
        }
        let replacements = started
            .chain(joining)
            .take(replaced.count() + assignment.kept.len());
        assignment
            .idle
            .extend(replacements.map(|target| target.name));
        return assignment;
    };
    let unfinished = assignment.completions.iter();
    let unfinished = unfinished.filter(|(name, _)| !outcomes.contains_key(*name));
    let (staying, leaving): (Vec<_>, Vec<_>) = unfinished
        .map(|(name, share)| (name.clone(), *share))
        .partition(|(name, _)| desired.contains(name.as_str()));
    let covered = staying.iter().map(|(_, share)| *share);
    let covered = covered.chain(outcomes.values().map(|outcome| outcome.share));
    let mut rest = covered.fold(total, i64::saturating_sub);
    if rest < 0 {
        assignment.idle.extend(started.map(|target| target.name));
    }
    rest = rest.max(0);
    if joining.is_empty() {
        for (name, share) in leaving {
            if rest > 0 && !is_preempted_in(binding, &name) {
                rest = rest.saturating_sub(share).max(0);
                assignment.kept.insert(name);
            }
        }
        assignment.unassigned = rest;
        return assignment;
    }
    if joining.iter().all(|target| target.replicas == 0) {
        // A Job that is paused by `parallelism: 0` is divided evenly.
        for target in &mut joining {
            target.replicas = 1;
        }
    }
    for (name, share) in completions::divide(rest, &joining, &spec.resource.uid) {
        if share == 0 && total > 0 {
            assignment.idle.insert(name);
        } else {
            assignment.completions.insert(name, share);
        }
    }
    assignment
}

/// Completes the reports from which a Job's status is aggregated. A recorded outcome stands in for a Work that is gone, and a
/// part that has not been delivered keeps the Job from counting as complete.
pub(crate) fn complete_reports(
    items: &mut Vec<AggregatedStatusItem>,
    binding: &TrackedBinding,
    is_undelivered: bool,
) {
    let outcomes = &binding.memory.finished_in;
    for (cluster, outcome) in outcomes {
        let phase = Some(outcome.phase());
        let is_reported = |item: &AggregatedStatusItem| {
            item.cluster_name == *cluster && item.job_phase == phase && item.status.is_some()
        };
        if !items.iter().any(is_reported) {
            items.retain(|item| item.cluster_name != *cluster);
            items.push(AggregatedStatusItem {
                status: Some(outcome.reported_status(outcomes)),
                job_phase: phase,
                applied: true,
                cluster_name: cluster.clone(),
                ..AggregatedStatusItem::default()
            });
        }
    }
    if is_undelivered {
        items.push(AggregatedStatusItem::default());
    }
}

/// Returns how far a job is in all its clusters together.
pub(crate) fn phase(facts: Facts<'_>, items: &[AggregatedStatusItem]) -> Option<JobPhase> {
    if !facts.info.is_job {
        return None;
    }
    let template = facts.object;
    let own = facts
        .snapshot
        .interpreter
        .job_phase(template, &template["status"]);
    if own.as_ref().is_some_and(JobPhase::has_ended) {
        return own;
    }
    let has_started = |item: &AggregatedStatusItem| {
        item.job_phase
            .as_ref()
            .is_some_and(|phase| *phase != JobPhase::Waiting)
    };
    Some(if items.iter().any(has_started) {
        JobPhase::Running
    } else {
        JobPhase::Waiting
    })
}
