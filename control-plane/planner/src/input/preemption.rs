//! What preemptors and their victims know of each other.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_shared::{
    binding::{ResourceBinding, ResourceBindingSpec},
    capacity::PREEMPTIBLE_ANNOTATION,
};

use super::failover::PREEMPTION_PRODUCER;
use crate::objects::binding;

/// The reason of a victim's eviction task, and of its entry in a simulation.
pub const PREEMPTED: &str = "Preempted";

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
    pub(crate) fn for_readers_of(&self, spec: &ResourceBindingSpec) -> &str {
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
    pub(crate) name: WorkloadName,
    /// The namespace and the name of its affinity group.
    pub(crate) group: Option<(String, String)>,
    pub(crate) targets: BTreeSet<String>,
    /// The clusters that it is evicted from, each with whether that is a preemption. A cluster to which dispatching is suspended is
    /// here and not among the targets, because its copy is as little a candidate.
    pub(crate) evictions: BTreeMap<String, bool>,
}

impl Preemptible {
    /// Returns `None` for a binding that cannot be preempted.
    pub fn of(binding: &ResourceBinding) -> Option<Self> {
        if binding::annotation(binding, PREEMPTIBLE_ANNOTATION) != Some("true") {
            return None;
        }
        let spec = &binding.spec;
        let (suspended, targets): (BTreeSet<_>, _) = spec
            .clusters
            .iter()
            .map(|target| target.name.clone())
            .partition(|name| binding::is_suspended(spec, name));
        Some(Self {
            priority: spec
                .schedule_priority
                .as_ref()
                .map_or(0, |class| class.priority),
            name: WorkloadName::of(spec),
            group: spec
                .workload_affinity_groups
                .as_ref()
                .filter(|groups| !groups.affinity_group.is_empty())
                .map(|groups| {
                    (
                        spec.resource.namespace.clone(),
                        groups.affinity_group.clone(),
                    )
                }),
            targets,
            evictions: spec
                .graceful_eviction_tasks
                .iter()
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
