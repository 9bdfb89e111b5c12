//! Assigns the completions of a Job to clusters so that each part runs only once.
//!
//! 1. A finished Job gets no new Work anywhere.
//! 2. The binding records the clusters in which a Job has finished, so that the result outlives the Work and the cluster.
//!    Neither that cluster nor a replacement runs that part again.
//! 3. The completions of an existing Work never change: Kubernetes rejects that. A cluster that leaves the placement hands
//!    its unfinished share to the clusters that join. If none joins, it keeps its Work, unless it is preempted.
//! 4. If a part finishes while it moves, its replacement is withdrawn.
//! 5. An Indexed Job is never divided, because every part would count its indexes from zero.

use std::collections::{BTreeMap, BTreeSet};

use super::{memory::is_preempted_in, tasks::has_joined};
use crate::{
    memory::{TrackedBinding, TrackedWork, binding::JobOutcome},
    objects::binding::desired_clusters,
};
use evenkeel_interpreter::builtin;
use evenkeel_placement::{decision::Decision, division::completions};
use evenkeel_render::work::prune;
use evenkeel_shared::{
    binding::{AggregatedStatusItem, ResourceBindingSpec, TargetCluster},
    job::{final_condition, is_job},
    well_known,
};
use jiff::Timestamp;
use serde_json::{Value, json};

/// More outcomes would not fit into an annotation. The Works still hold the others.
const MAX_OUTCOMES: usize = 1000;

impl JobOutcome {
    fn of(work: &TrackedWork) -> Option<Self> {
        let status = work
            .status
            .as_ref()?
            .manifest_statuses
            .first()?
            .status
            .as_ref()?;
        let text = |field: &str| status[field].as_str().map(str::to_owned);
        Some(Self {
            condition: final_condition(status)?["type"].as_str()?.to_owned(),
            share: share(work).unwrap_or_default(),
            succeeded: status["succeeded"].as_i64().unwrap_or_default(),
            failed: status["failed"].as_i64().unwrap_or_default(),
            started: text("startTime"),
            completed: text("completionTime"),
        })
    }

    fn status(&self) -> Value {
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
        .or_else(|| completions::desired_completions(work.spec.workload.manifests.first()?).ok()?)
}

/// Returns whether a template is a Job that has finished, or a Pod that has succeeded.
pub fn is_finished(template: &Value) -> bool {
    let status = &template["status"];
    (is_job(template) && final_condition(status).is_some())
        || (builtin::kind(template) == Some("Pod") && status["phase"] == "Succeeded")
}

/// Returns whether a template is an Indexed Job.
pub(crate) fn is_indexed(template: &Value) -> bool {
    is_job(template) && template["spec"]["completionMode"] == "Indexed"
}

/// Returns the seconds until `ttlSecondsAfterFinished` of a finished Job ends. The result is not positive once it has. A Job
/// that is protected from deletion has no TTL.
pub(crate) fn time_to_live(template: &Value, now: Timestamp) -> Option<i64> {
    let ttl = template["spec"]["ttlSecondsAfterFinished"].as_i64();
    let is_protected =
        template["metadata"]["labels"][well_known::DELETION_PROTECTED_LABEL] == "Always";
    if !is_job(template) || is_protected {
        return None;
    }
    let ttl = ttl?;
    let finished = final_condition(&template["status"])?["lastTransitionTime"].as_str()?;
    let finished: Timestamp = finished.parse().ok()?;
    Some(ttl.saturating_sub(now.as_second() - finished.as_second()))
}

/// Records on a Job's binding the clusters in which it has finished.
pub(crate) fn record(
    binding: &mut TrackedBinding,
    template: &Value,
    works: &BTreeMap<String, TrackedWork>,
) {
    if !is_job(template) {
        return;
    }
    let outcomes = &mut binding.memory.finished_in;
    // An unreachable cluster may still have the Work of a deleted Job of the same name.
    let is_of_this_job = |work: &TrackedWork| {
        work.spec.workload.manifests.iter().any(|manifest| {
            manifest["metadata"]["annotations"][well_known::TEMPLATE_UID_ANNOTATION]
                == template["metadata"]["uid"]
        })
    };
    for (cluster, work) in works.iter().filter(|(_, work)| is_of_this_job(work)) {
        if outcomes.len() < MAX_OUTCOMES
            && let Some(outcome) = JobOutcome::of(work)
        {
            outcomes.entry(cluster.clone()).or_insert(outcome);
        }
    }
    if is_finished(template) {
        outcomes.clear();
    }
}

/// Keeps the manifest of a Job's Work in two cases. A finished Job would run again under another name. And a manifest that
/// differs only in what is pruned is not worth an apply, which could touch the immutable selector of the member's Job.
pub(crate) fn keep_manifest(work: &mut TrackedWork, current: &TrackedWork) {
    let desired = work.spec.workload.manifests.first_mut();
    let Some((desired, existing)) = desired.zip(current.spec.workload.manifests.first()) else {
        return;
    };
    if !is_job(existing) {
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

/// Assigns all of an Indexed Job to one cluster if a decision divides it: a current target, or else the largest share.
pub(crate) fn keep_whole(decision: &mut Decision, binding: &ResourceBindingSpec) {
    if decision.clusters.len() < 2 || !is_divided(binding, &decision.clusters) {
        return;
    }
    let is_target = |name: &str| binding.clusters.iter().any(|target| target.name == name);
    let clusters = decision.clusters.iter();
    let chosen = clusters.min_by_key(|target| (!is_target(&target.name), -target.replicas));
    let whole = chosen.map(|target| TargetCluster {
        replicas: binding.replicas,
        ..target.clone()
    });
    decision.clusters = whole.into_iter().collect();
    if decision.scheduled {
        let placement = decision.placement();
        decision.message = format!("{placement} An Indexed Job is not divided.");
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

/// Assigns the parts of a Job to clusters. `works` are the binding's, by cluster.
pub(crate) fn assign(
    template: &Value,
    binding: &TrackedBinding,
    works: &BTreeMap<String, TrackedWork>,
) -> Assignment {
    let mut assignment = Assignment::default();
    if !is_job(template) {
        return assignment;
    }
    let spec = &binding.spec;
    let outcomes = binding.memory.finished_in.clone();
    let desired = desired_clusters(spec);
    let live = works.iter();
    let live: BTreeMap<&str, &TrackedWork> = live
        .filter(|(_, work)| work.metadata.deletion_timestamp.is_none())
        .map(|(cluster, work)| (cluster.as_str(), work))
        .collect();
    let total = completions::desired_completions(template).ok().flatten();
    let total = if is_indexed(template) { None } else { total };
    if total.is_some() {
        let shares = live.iter();
        let shares = shares.filter_map(|(name, work)| Some(((*name).to_owned(), share(work)?)));
        assignment.completions = shares.collect();
    }
    let without_work = spec.clusters.iter();
    let without_work = without_work.filter(|target| !live.contains_key(target.name.as_str()));
    let (done, mut joining): (Vec<_>, Vec<_>) = without_work
        .cloned()
        .partition(|target| is_finished(template) || outcomes.contains_key(&target.name));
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
    let Some(total) = total
        .filter(|_| (was_divided || is_divided(spec, &spec.clusters)) && !is_finished(template))
    else {
        // Each cluster runs the whole Job, so the replacement of a cluster that has finished it has nothing to do.
        let replaced = outcomes
            .keys()
            .filter(|name| !desired.contains(name.as_str()));
        let replacements = started.chain(joining).take(replaced.count());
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
    for (cluster, outcome) in binding.memory.finished_in.clone() {
        let is_reported = |item: &AggregatedStatusItem| {
            item.cluster_name == cluster && item.status.as_ref().and_then(final_condition).is_some()
        };
        if !items.iter().any(is_reported) {
            items.retain(|item| item.cluster_name != cluster);
            items.push(AggregatedStatusItem {
                status: Some(outcome.status()),
                cluster_name: cluster,
                ..AggregatedStatusItem::default()
            });
        }
    }
    if is_undelivered {
        items.push(AggregatedStatusItem::default());
    }
}
