//! The input of the planner.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use evenkeel_interpreter::Interpreter;
use evenkeel_placement::{
    fleet::ClusterView, reservations::OtherWorkloads, topology_spread::defaults::Defaults,
};
use evenkeel_shared::{
    binding::{BindingSnapshot, ResourceBinding},
    policy::StatusAggregation,
    work::Work,
};
use serde_json::Value;

use crate::{
    binding::{Claim, InheritedSettings},
    failover::{FailoverState, observed::RecentlyReady},
    overrides,
    quota::Quotas,
    restriction::Restrictions,
    rollout::RolloutInputs,
    skipped::SkippedNamespaces,
    template::TemplateInfo,
};

/// The state that the planner reads for one template, at one moment.
#[derive(Clone, Debug, Default)]
pub struct Snapshot<'a> {
    /// The template, or `None` if it was deleted.
    pub template: Option<&'a Value>,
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
    /// Why the control plane rejected the last write of a Work, by cluster.
    pub rejected: BTreeMap<String, String>,
    /// The template's current binding.
    pub binding: Option<ResourceBinding>,
    /// The binding's Works, by cluster.
    pub works: BTreeMap<String, Work>,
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
}

impl Snapshot<'_> {
    /// Returns whether `propagateDeps` is set in the template's policy or, without a policy, in its binding.
    pub fn propagates_dependencies(&self) -> bool {
        crate::binding::propagates_dependencies(self.claim.as_ref(), self.binding.as_ref())
    }

    /// Returns the template with its scheduling inputs. Under a staged rollout its pods are those of the stable revision, so that
    /// an unproven revision neither moves replicas nor keeps failover from finding capacity.
    pub(super) fn interpreted_template(&self) -> Option<TemplateInfo> {
        let mut info = TemplateInfo::interpreted(
            self.template?,
            &self.interpreter,
            self.propagates_dependencies(),
        );
        let stable = self.rollout.own.stable_content(&info.uid);
        if let Some(Ok(stable)) = stable
            .map(|content| crate::work::with_replicas(content, &self.interpreter, info.replicas))
        {
            let stable = TemplateInfo::interpreted(&stable, &self.interpreter, false);
            if stable.error.is_none() {
                (info.requirements, info.pod, info.components) =
                    (stable.requirements, stable.pod, stable.components);
            }
        }
        Some(info)
    }

    /// Returns whether the scheduler uses other requests or node constraints than those of the template, which no rollout has proven.
    pub(super) fn has_unproven_requirements(&self) -> bool {
        let latest = |template| TemplateInfo::interpreted(template, &self.interpreter, false);
        self.rollout.own.stored.is_some()
            && (self.template.map(latest).zip(self.interpreted_template()))
                .is_some_and(|(latest, used)| latest.requirements != used.requirements)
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
pub(crate) fn find_cluster<'a>(
    fleet: &'a [Arc<ClusterView>],
    name: &str,
) -> Option<&'a ClusterView> {
    fleet
        .binary_search_by(|cluster| cluster.name.as_str().cmp(name))
        .ok()
        .map(|index| fleet[index].as_ref())
}
