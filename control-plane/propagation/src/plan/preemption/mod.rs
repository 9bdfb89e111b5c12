//! Preemption: a workload that fits nowhere evicts workloads of lower priority. The module is internal.
//!
//! - `need`: whether a preemptor lacks capacity
//! - [`search`]: the preemptor chooses its victims anew in every reconcile, and its capacity is reserved meanwhile
//! - this file: what a victim does
//!
//! A victim leaves a cluster by an ordinary eviction task. Its old copy stays until the replacements that fit elsewhere serve, and at
//! most until the eviction timeout. From then on it goes only where it fits, whatever its policy, so it cannot take the capacity back.

pub(super) mod need;
pub mod search;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use evenkeel_placement::{
    decision::{Decision, reason},
    fleet::ClusterView,
};
use evenkeel_shared::{
    binding::{ResourceBinding, ResourceBindingSpec},
    capacity::PREEMPTIBLE_ANNOTATION,
    condition,
    policy::PurgeMode,
    well_known,
    work::Work,
};

use super::{capacity, find_cluster, impaired, scheduler::Scheduler, stuck};
use crate::{
    binding,
    failover::{
        PREEMPTION_PRODUCER,
        application::TIMERS_ANNOTATION,
        copy::CopyView,
        eviction::AdjustedDecision,
        taint_eviction::{self, DueEviction},
    },
    status::join_truncated,
};

/// The reason of a victim's eviction task, and of its entry in a simulation.
pub const PREEMPTED: &str = "Preempted";
/// On the binding of a victim that is not yet placed as it would be otherwise: its preemptor by cluster, as JSON.
const ANNOTATION: &str = "placement.evenkeel.io/preempted";
/// No event of a victim marks the end of its preemptor's wait, so it looks again this often.
pub(super) const RETURN_CHECK_SECONDS: i64 = 10;

/// What the planner needs to know about preemption for one template.
#[derive(Clone, Debug, Default)]
pub struct PreemptionInputs {
    /// The value of `--preemption`.
    pub is_enabled: bool,
    /// Whether the flag and the template's PriorityClass allow it to preempt.
    pub may_preempt: bool,
    /// The PriorityClass that the policy names, if the namespace has not been given it.
    pub denied_class: Option<String>,
    /// The workloads that need the template's capacity, by cluster.
    pub preemptors: BTreeMap<String, WorkloadName>,
    /// The clusters in which workloads of higher priority wait for the capacity of their victims, have just got it, or still use it for
    /// an update.
    pub contested: BTreeSet<String>,
}

/// A workload as messages name it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorkloadName {
    namespace: String,
    text: String,
}

impl WorkloadName {
    pub fn of(spec: &ResourceBindingSpec) -> Self {
        Self {
            namespace: spec.resource.namespace.clone(),
            text: format!("{} {}", spec.resource.kind, spec.resource.name),
        }
    }

    /// Returns the name for the readers of a binding, who may not be allowed to see other namespaces.
    fn for_readers_of(&self, spec: &ResourceBindingSpec) -> &str {
        if self.namespace == spec.resource.namespace {
            &self.text
        } else {
            "a workload of another namespace"
        }
    }
}

/// What preemptors need to know about another workload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Preemptible {
    pub priority: i32,
    name: WorkloadName,
    /// The namespace and the name of its affinity group.
    group: Option<(String, String)>,
    targets: BTreeSet<String>,
    /// The clusters that it is evicted from, each with whether that is a preemption. A cluster to which dispatching is suspended is
    /// here and not among the targets, because its copy is as little a candidate.
    evictions: BTreeMap<String, bool>,
}

impl Preemptible {
    /// Returns `None` for a binding that cannot be preempted.
    pub fn of(binding: &ResourceBinding) -> Option<Self> {
        binding::annotation(binding, PREEMPTIBLE_ANNOTATION)?;
        let spec = &binding.spec;
        let (suspended, targets): (BTreeSet<_>, _) =
            (spec.clusters.iter().map(|target| target.name.clone()))
                .partition(|name| binding::is_suspended(spec, name));
        Some(Self {
            priority: spec
                .schedule_priority
                .as_ref()
                .map_or(0, |class| class.priority),
            name: WorkloadName::of(spec),
            group: (spec.workload_affinity_groups.as_ref())
                .filter(|groups| !groups.affinity_group.is_empty())
                .map(|groups| {
                    (
                        spec.resource.namespace.clone(),
                        groups.affinity_group.clone(),
                    )
                }),
            targets,
            evictions: (spec.graceful_eviction_tasks.iter())
                .map(|task| {
                    (
                        task.from_cluster.clone(),
                        task.producer == PREEMPTION_PRODUCER,
                    )
                })
                .chain(suspended.into_iter().map(|name| (name, false)))
                .collect(),
        })
    }
}

/// Returns whether a binding has to be reconciled when capacity changes, although its `Scheduled` condition may be True.
pub fn waits_for_capacity(binding: &ResourceBinding) -> bool {
    let degraded = (binding.status.as_ref())
        .and_then(|status| condition::find(&status.conditions, well_known::DEGRADED));
    binding::annotation(binding, ANNOTATION).is_some()
        || stuck::is_held(binding)
        || (binding::annotation(binding, PREEMPTIBLE_ANNOTATION).is_some()
            && binding.spec.schedule_priority.is_some()
            && degraded.is_some_and(|degraded| degraded.status == "True"))
}

/// Returns whether a member is updating the pods of a Work, and none of them is stuck or failing.
pub fn is_replacing_pods(work: &Work) -> bool {
    CopyView::of(work, true).is_updating
        && stuck::cause(work).is_none()
        && !stuck::has_failing_pod(work)
}

/// Returns whether a pod of a Work waits for a node.
pub fn has_pending_pods(work: &Work) -> bool {
    stuck::unschedulable(work).is_some()
}

/// Marks a binding whose workload can be preempted. Only one that this scheduler places can.
pub(super) fn mark(binding: &mut ResourceBinding, is_enabled: bool) {
    let spec = &binding.spec;
    let is_suspended = spec
        .suspension
        .as_ref()
        .is_some_and(|suspension| suspension.scheduling == Some(true));
    let is_preemptible = is_enabled
        && (spec.replicas > 0 || !spec.components.is_empty())
        && !is_suspended
        && ["", well_known::DEFAULT_SCHEDULER].contains(&spec.scheduler_name.as_str());
    binding::annotate(
        binding,
        PREEMPTIBLE_ANNOTATION,
        is_preemptible.then(|| "true".to_owned()),
    );
}

/// Removes what only a binding that a policy claims can have.
pub(super) fn forget(binding: &mut ResourceBinding) {
    binding::annotate(binding, ANNOTATION, None);
    binding::annotate(binding, PREEMPTIBLE_ANNOTATION, None);
}

/// Returns the evictions that preemptors ask of a binding.
pub(super) fn due_evictions(
    binding: &ResourceBinding,
    inputs: &PreemptionInputs,
) -> Vec<DueEviction> {
    let spec = &binding.spec;
    let targets = spec
        .clusters
        .iter()
        .filter(|_| binding::annotation(binding, PREEMPTIBLE_ANNOTATION).is_some());
    let is_job = spec.resource.kind == "Job";
    // The parts of a Job cannot be divided again, so it leaves all its clusters.
    let any = (spec
        .clusters
        .iter()
        .filter(|_| is_job && binding::is_divided(spec)))
    .find_map(|target| inputs.preemptors.get(&target.name));
    let eviction = |(cluster, preemptor): (&String, &WorkloadName)| DueEviction {
        cluster: cluster.clone(),
        reason: PREEMPTED,
        message: format!("preempted by {}", preemptor.for_readers_of(spec)),
        producer: PREEMPTION_PRODUCER,
        purge: match taint_eviction::purge_mode(spec) {
            // A Job must not run beside its replacement.
            mode if is_job || mode == PurgeMode::Directly => PurgeMode::Directly,
            _ => PurgeMode::Gracefully,
        },
        grace: None,
        state: BTreeMap::new(),
        is_forced: true,
    };
    (targets
        .filter_map(|target| Some((&target.name, inputs.preemptors.get(&target.name).or(any)?)))
        .map(eviction))
    .collect()
}

/// Returns whether a workload has been preempted in a cluster, and is not yet placed as it would be otherwise.
pub(crate) fn is_preempted_in(binding: &ResourceBinding, cluster: &str) -> bool {
    binding::read_json::<String>(binding, ANNOTATION).contains_key(cluster)
}

/// Records the preemptions of a binding's eviction tasks.
pub(super) fn record(binding: &mut ResourceBinding) {
    let mut records: BTreeMap<String, String> = binding::read_json(binding, ANNOTATION);
    let tasks = (binding.spec.graceful_eviction_tasks.iter())
        .filter(|task| task.producer == PREEMPTION_PRODUCER);
    records.extend(tasks.map(|task| (task.from_cluster.clone(), task.message.clone())));
    binding::write_json(binding, ANNOTATION, &records);
}

/// Changes a simulated binding as if its preempted copies were gone.
pub fn end_preemptions(binding: &mut ResourceBinding) {
    for task in (binding.spec.graceful_eviction_tasks)
        .extract_if(.., |task| task.producer == PREEMPTION_PRODUCER)
    {
        if let Some(status) = &mut binding.status {
            status
                .aggregated_status
                .retain(|item| item.cluster_name != task.from_cluster);
        }
    }
}

/// Removes the record of a preemption that is cancelled.
pub(super) fn cancel(binding: &mut ResourceBinding, cluster: &str) {
    let mut records: BTreeMap<String, String> = binding::read_json(binding, ANNOTATION);
    records.remove(cluster);
    binding::write_json(binding, ANNOTATION, &records);
}

fn without_records(binding: &ResourceBinding) -> ResourceBinding {
    let mut ordinary = binding.clone();
    binding::annotate(&mut ordinary, ANNOTATION, None);
    ordinary
}

/// Removes the records of a victim once it is placed as it would be without them. A cluster that is not Ready keeps whatever share it
/// has, so the two placements may then be equal by chance. An eviction that is yet to be tried may need the records too: without them, a
/// restart would let it start where the replicas do not fit.
pub(super) fn forget_if_placed(
    binding: &mut ResourceBinding,
    adjusted: &AdjustedDecision,
    scheduler: &Scheduler<'_>,
) {
    let (spec, fleet, decision) = (&binding.spec, scheduler.snapshot.fleet, &adjusted.decision);
    if binding::annotation(binding, ANNOTATION).is_none()
        || adjusted.gated
        || binding::annotation(binding, TIMERS_ANNOTATION).is_some()
        || (spec.clusters.iter())
            .any(|one| find_cluster(fleet, &one.name).is_some_and(|view| !view.ready))
        || !decision.scheduled
        || decision.clusters != spec.clusters
        || (spec.graceful_eviction_tasks.iter()).any(|task| task.producer == PREEMPTION_PRODUCER)
    {
        return;
    }
    let ordinary = without_records(binding);
    if scheduler.schedule(&ordinary).clusters == decision.clusters {
        *binding = ordinary;
    }
}

impl Scheduler<'_> {
    /// Places nothing of a preemptor that is of no use in part, unless all of it fits.
    pub(super) fn whole_or_nothing(&self, binding: &ResourceBinding, decision: &mut Decision) {
        let spec = &binding.spec;
        let is_new = self.inputs.preemption.may_preempt
            && capacity::is_indivisible(spec)
            && spec.clusters.is_empty();
        if is_new
            && !decision.clusters.is_empty()
            && (!decision.scheduled || !self.overflowing(binding, &decision.clusters).is_empty())
        {
            decision.clusters.clear();
            capacity::lack_capacity(decision);
        }
    }

    /// Returns whether a duplicated victim waits for no more copies with the `decision` for a `trial` than it does now.
    pub(super) fn lacks_no_further_copy(
        &self,
        binding: &ResourceBinding,
        trial: &ResourceBinding,
        decision: &Decision,
    ) -> bool {
        if binding::annotation(binding, ANNOTATION).is_none() || binding::is_divided(&binding.spec)
        {
            return false;
        }
        let [before, after] = [binding, trial].map(|one| self.schedule(&without_records(one)));
        after.scheduled
            && after.clusters.len() + binding.spec.clusters.len()
                <= before.clusters.len() + decision.clusters.len()
    }

    /// Returns the clusters that a victim has left and does not return to yet. A preemptor's pending pods have no reservation, and the
    /// victim may fit into the gaps that are too small for them.
    pub(super) fn barred(&self, binding: &ResourceBinding) -> BTreeSet<String> {
        let is_left = |name: &&String| {
            is_preempted_in(binding, name)
                && (binding.spec.clusters.iter()).all(|target| target.name != **name)
        };
        let contested = self.inputs.preemption.contested.iter();
        contested.filter(is_left).cloned().collect()
    }

    /// Schedules a victim only where it fits, and any other workload as usual.
    pub(super) fn with_priorities(
        &self,
        binding: &ResourceBinding,
        fleet: &[Arc<ClusterView>],
    ) -> Decision {
        let (spec, records) = (
            &binding.spec,
            binding::read_json::<String>(binding, ANNOTATION),
        );
        if records.is_empty() {
            return self.avoiding_failures(binding, fleet);
        }
        let barred = self.barred(binding);
        let mut open = fleet.to_vec();
        open.retain(|view| !barred.contains(&view.name));
        let (mut decision, is_limited) = self.fitting(binding, &open);
        if !barred.is_empty() && decision.reason == reason::NO_CLUSTER_FIT {
            capacity::lack_capacity(&mut decision);
        }
        // A duplicated workload waits for a cluster that no other has replaced.
        if (is_limited || !barred.is_empty())
            && !binding::is_divided(spec)
            && decision.clusters.len() < self.avoiding_failures(binding, fleet).clusters.len()
        {
            capacity::lack_capacity(&mut decision);
        }
        if !decision.scheduled && impaired::has_tried(&decision) {
            let causes = records
                .iter()
                .map(|(cluster, cause)| format!("{cause} in {cluster}"));
            decision.reason = reason::UNSCHEDULABLE;
            decision.message = format!(
                "The workload was {}; {}",
                join_truncated(causes.collect()),
                decision.message
            );
        }
        decision
    }
}
