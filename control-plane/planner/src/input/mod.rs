//! The input of the planner.

pub mod depends_on;
pub mod failover;
pub mod preemption;
pub mod restore;
pub mod rollouts;
pub mod traffic;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use evenkeel_interpreter::Interpreter;
use evenkeel_placement::{
    fleet::ClusterView, reservations::OtherWorkloads, topology_spread::defaults::Defaults,
};
use evenkeel_render::{
    content::Content,
    overrides::{self, render_inputs::RenderInputs},
};
use evenkeel_shared::{
    binding::BindingSnapshot, policy::StatusAggregation, rollout::StagedRollout,
};
use jiff::Timestamp;
use serde_json::Value;

use self::{
    depends_on::OrderInputs,
    failover::{FailoverState, RecentlyReady},
    preemption::PreemptionInputs,
    rollouts::RolloutInputs,
};
use crate::{
    memory::{TrackedBinding, TrackedWork},
    objects::{
        binding::{Claim, InheritedSettings},
        quota::Quotas,
        restriction::Restrictions,
        skipped::SkippedNamespaces,
    },
};

/// The state that the planner reads for one template, at one moment.
#[derive(Clone, Debug, Default)]
pub struct Snapshot<'a> {
    /// The template, or `None` if it was deleted.
    pub template: Option<&'a Value>,
    /// What the template's manifests depend on besides itself and its overrides.
    pub render_inputs: RenderInputs,
    pub digest_key: crate::objects::lazy::DigestKey,
    /// Whether the template is a Secret that the control plane itself uses.
    pub is_credential: bool,
    /// The interpreter of the template's kind.
    pub interpreter: Interpreter,
    /// The dependencies of the template that are not propagated, each with the reason.
    pub ignored_dependencies: Vec<String>,
    /// The `statusAggregation` of policies that have none.
    pub status_aggregation: Option<StatusAggregation>,
    /// The policy that claims the template.
    pub claim: Option<Claim>,
    /// The name of the claiming policy, if that policy cannot be decoded.
    pub undecodable_policy: Option<String>,
    /// The bindings of the workloads that depend on the template.
    pub required_by: Vec<BindingSnapshot>,
    /// The settings that the template inherits from those bindings.
    pub inherited: InheritedSettings,
    /// The clusters of the workloads that needed it and have been deleted.
    pub dependents_deleted_in: BTreeSet<String>,
    /// The namespaces that are not propagated.
    pub skipped: SkippedNamespaces,
    /// The name for a new binding. `None` selects Karmada's name.
    pub binding_name: Option<String>,
    /// The clusters in which another template's Work has the name that Karmada would give to this template's Work.
    pub work_name_taken: BTreeSet<String>,
    /// Why the control plane rejected the last write of a Work, by cluster, and under the empty name any other write.
    pub rejected: BTreeMap<String, String>,
    /// The template's current binding.
    pub binding: Option<TrackedBinding>,
    /// The binding's Works, by cluster.
    pub works: BTreeMap<String, TrackedWork>,
    /// The policy's `dependentOverrides` that do not exist.
    pub missing_overrides: Vec<String>,
    /// The override policies that select the template, in the order in which they apply.
    pub overrides: Vec<Arc<overrides::Policy>>,
    /// The staged rollouts that concern the template.
    pub rollout: RolloutInputs,
    /// The PlacementRestrictions of the template's namespace.
    pub restrictions: Restrictions,
    /// The FederatedResourceQuotas of the template's namespace.
    pub quotas: Quotas,
    /// All clusters, sorted by name.
    pub fleet: &'a [Arc<ClusterView>],
    /// The failover rules and the state of the eviction gate.
    pub failover: FailoverState,
    /// The clusters that a template without pods cannot leave yet, because workloads that may use it still run there.
    pub needed_in: BTreeSet<String>,
    /// The clusters whose health reports do not count yet.
    pub recently_ready: RecentlyReady,
    /// The topology spread constraints of workloads that have none.
    pub defaults: Arc<Defaults>,
    /// Whether a Service selects the workload's pods.
    pub selected_by_service: bool,
    /// The template's scheduling priority.
    pub priority: Priority,
    /// The capacity reservations and affinity groups of the other workloads.
    pub others: OtherWorkloads,
    /// Whether the scheduler records an explanation of its decision.
    pub explain: bool,
    /// The workloads that any selector of a Service selects, while its selector changes.
    pub pod_labels: Option<Vec<PodLabels>>,
    /// The rollouts of other workloads that include a dependency which the template's latest revision changes.
    pub neighbours: Vec<Arc<StagedRollout>>,
    /// By cluster, an object that the template names, and that has to be applied before it starts there.
    pub awaited_dependencies: BTreeMap<String, AwaitedDependency>,
    /// By cluster that the workload leaves, a Service or an Ingress that has an address there, and none where its replacements run.
    pub awaited_addresses: BTreeMap<String, String>,
    /// By cluster, a claim that the workload would begin to mount there, and that an earlier namespace of this name has left.
    pub earlier_claims: BTreeMap<String, String>,
    /// What the workload uses, and one of its clusters does not have.
    pub lacking: Vec<Lacking>,
    /// Whether the CRD allows a status that nothing writes. It is found only for a template that others depend on.
    pub has_unwritten_status: bool,
    /// The tainted clusters in which an orphaned workload may still use this object.
    pub orphans_in: BTreeSet<String>,
    /// Whether the template has a new count, and a FederatedHPA that sets it.
    pub is_autoscaled: bool,
    /// What users have lately written in the template's namespace. It is `None` where nothing is delivered, as in a simulation.
    pub recent_writes: Option<RecentWrites>,
    /// Where an earlier template of this name has left something, the most important first. It is empty once the template runs.
    pub homes: Vec<Home>,
    /// A deleted template as a workload's revision has it, if it would be propagated and has no Work.
    pub deleted_dependency: Option<Value>,
    /// When the hold for a fleet-wide outage last ended.
    pub hold_ended: Option<Timestamp>,
    pub restore: restore::RestoreInputs,
    /// Whether to plan as if all pauses had ended, and every restore were confirmed.
    pub assumes_no_holds: bool,
    /// Whether the template is orphaned, and one of its dependencies has yet to learn that it stays too.
    pub has_unaware_dependency: bool,
    pub preemption: PreemptionInputs,
    pub order: OrderInputs,
    /// It is `None` if no GlobalEndpoint leads to the template.
    pub traffic: Option<traffic::TrafficInputs>,
    /// The replicas that a simulation predicts to be stuck, by cluster.
    pub assumed_stuck: BTreeMap<String, i32>,
    /// Whether a simulation has reached the time at which the pods that others have reserved capacity for have their nodes.
    pub assumes_pods_have_nodes: bool,
    /// The clusters in which dispatching of a workload that uses the template is suspended.
    pub frozen_in: BTreeSet<String>,
    /// The clusters that keep a template which is no longer propagated.
    pub kept_in: BTreeMap<String, KeptFor>,
    /// The clusters that lack the deleted template, although a workload for which it stays has moved there.
    pub kept_for_clusters: BTreeSet<String>,
    /// Whether a workload for which the deleted template stays is being orphaned.
    pub has_orphaned_user: bool,
    /// A disruption budget for the template's pods whose `minAvailable` is a number: its name and that number.
    pub counting_budget: Option<(String, i64)>,
}

impl Snapshot<'_> {
    /// Returns the present content of the snapshot's `template`.
    pub fn content_of(&self, template: &Value) -> Content {
        Content::of(
            template,
            &self.render_inputs,
            &self.interpreter,
            &self.overrides,
        )
    }

    /// Returns whether the template's policy has `failover` or, without a policy, its binding.
    pub fn has_failover(&self) -> bool {
        match (&self.claim, &self.binding) {
            (Some(claim), _) => claim.spec.failover.is_some(),
            (None, Some(binding)) => binding.spec.failover.is_some(),
            (None, None) => false,
        }
    }

    /// Returns whether `propagateDeps` is set in the template's policy or, without a policy, in its binding.
    pub fn propagates_dependencies(&self) -> bool {
        crate::objects::binding::propagates_dependencies(
            self.claim.as_ref(),
            self.binding.as_deref(),
        )
    }
}

/// The scheduling priority from a policy's `schedulePriority`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Priority {
    /// The policy names no PriorityClass.
    #[default]
    Unset,
    /// The value of the PriorityClass.
    Value(i32),
    /// The name of a PriorityClass that does not exist.
    MissingClass(String),
}

impl Priority {
    /// Returns the priority, by default 0. Higher priorities are reconciled first.
    pub fn value(&self) -> i32 {
        match self {
            Self::Value(value) => *value,
            Self::Unset | Self::MissingClass(_) => 0,
        }
    }
}

/// Looks up a cluster in a fleet that is sorted by name.
pub fn find_cluster<'a>(fleet: &'a [Arc<ClusterView>], name: &str) -> Option<&'a ClusterView> {
    fleet
        .binary_search_by(|cluster| cluster.name.as_str().cmp(name))
        .ok()
        .map(|index| fleet[index].as_ref())
}

/// The pod labels of a workload.
#[derive(Clone, Debug)]
pub struct PodLabels {
    /// The workload's kind and name.
    pub workload: String,
    pub in_template: Value,
    pub by_cluster: BTreeMap<String, Value>,
    /// The clusters whose copy is being deleted, and so never gets other labels.
    pub deleted_in: BTreeSet<String>,
}

/// An object that a workload names, and that a cluster does not have yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AwaitedDependency {
    /// Its kind and name.
    pub object: String,
    pub state: DependencyState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DependencyState {
    /// It is on its way.
    Pending,
    /// Its own rollout gives the cluster no revision yet.
    Withheld,
    /// The agent could not apply it.
    Failed,
    /// It is a Helm hook, and has to complete.
    Hook { has_failed: bool },
}

/// Why a cluster keeps an object that is no longer propagated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeptFor {
    /// This workload still uses it.
    User(String),
    /// This workload depends on its policy, and goes first.
    Dependent(String),
    /// The FederatedHPA of this name is taking over.
    Takeover(String),
}

/// A cluster that has the orphan or the data of an earlier template.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Home {
    pub cluster: String,
    /// The replicas that ran there.
    pub replicas: i32,
    pub has_orphan: bool,
    pub left_at: Timestamp,
}

/// A template that a workload names or that selects it, and that a cluster does not have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lacking {
    pub cluster: String,
    /// Its kind and name.
    pub object: String,
    pub is_on_its_way: bool,
    /// Whether it is a Helm hook, and has to complete.
    pub is_hook: bool,
}

/// The last writes of users in a namespace, with those of cluster-scoped objects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecentWrites {
    /// The last write of a template or of a policy.
    pub any: Option<Timestamp>,
    pub policy_creation: Option<Timestamp>,
    pub policy_deletion: Option<Timestamp>,
}
