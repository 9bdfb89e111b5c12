//! Lays a simulation's objects over the stored ones. What has no bearing on the choice of clusters is then not read.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use evenkeel_api::status::StatusError;
use evenkeel_interpreter::builtin;
use evenkeel_planner::{
    memory::{TrackedBinding, TrackedWork},
    objects::{binding::Claim, policies::Policy},
    observe::reports::created_replicas,
};
use evenkeel_render::overrides::Policy as OverridePolicy;
use evenkeel_shared::work::Work;
use evenkeel_shared::{
    condition,
    delivery::IN_SYNC,
    placement::Placement,
    well_known,
    work::{CellPods, WorkStatus},
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Deserialize;
use serde_json::Value;

use super::{
    Inputs, decode,
    index::TemplateKey,
    keys::{BindingKeys, TemplateWorks},
    policy_cache::PolicyCache,
};

/// The objects that replace stored ones.
#[derive(Default)]
pub(crate) struct Overlay {
    /// All of them, as they were written.
    pub objects: HashMap<TemplateKey, Value>,
    /// All propagation policies, if any is replaced.
    pub policies: Option<PolicyCache<Policy>>,
    /// All override policies, if any is replaced.
    pub overrides: Option<PolicyCache<OverridePolicy>>,
}

/// The parts of a Work that topology spreading reads.
#[derive(Deserialize)]
struct WorkCells {
    metadata: WorkAnnotations,
    #[serde(default)]
    status: StatusCells,
}

#[derive(Deserialize)]
struct WorkAnnotations {
    annotations: Option<BTreeMap<String, String>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct StatusCells {
    cells: Vec<CellPods>,
}

impl Inputs {
    /// Returns the inputs as they would be with the objects of an overlay.
    pub(crate) fn assuming(&self, overlay: Overlay) -> Self {
        Self {
            assumed: Some(Arc::new(overlay.objects)),
            policies: overlay
                .policies
                .map_or_else(|| Arc::clone(&self.policies), Arc::new),
            overrides: overlay
                .overrides
                .map_or_else(|| Arc::clone(&self.overrides), Arc::new),
            ..self.clone()
        }
    }

    pub(crate) fn assumed_template(&self, key: &TemplateKey) -> Option<&Value> {
        self.assumed.as_ref()?.get(key)
    }

    /// Reads as much of a template's Works as the choice of its clusters depends on. Decoding all would cost more than scheduling.
    pub(super) fn works_for_simulation(
        &self,
        keys: &BindingKeys,
        template: &Value,
        binding: &TrackedBinding,
        claim: Option<&Claim>,
        has_overrides: bool,
    ) -> Result<TemplateWorks, StatusError> {
        let has_failover = binding.spec.failover.is_some()
            || claim.is_some_and(|claim| claim.spec.failover.is_some());
        let is_plain = !binding.spec.runs_to_completion
            && builtin::kind(template).is_some_and(|kind| kind != "CustomResourceDefinition");
        // Only its Work says whether the pods that a copy lacks are still to come.
        let lacks_pods = binding.status.as_ref().is_some_and(|status| {
            let created = created_replicas(&binding.spec.resource.kind, status);
            binding.spec.clusters.iter().any(|target| {
                created
                    .get(target.name.as_str())
                    .copied()
                    .flatten()
                    .is_some_and(|count| count < target.replicas.into())
            })
        });
        // Only the Works turn an edit into a move, which may then be blocked.
        let is_edited = self.assumed.as_ref().is_some_and(|all| !all.is_empty());
        let may_be_blocked = claim.is_some_and(|claim| {
            claim.spec.suspension.is_some()
                || (is_edited
                    && (has_overrides
                        || claim.rollout_strategy().is_some()
                        || template["spec"]["paused"] == true))
        });
        // The capacity of a copy whose deletion is refused is the workload's own.
        let is_out_of_sync = binding
            .status
            .iter()
            .any(|status| condition::find(&status.conditions, IN_SYNC).is_some());
        // Pods that are pending already need capacity too.
        let is_degraded = binding
            .status
            .iter()
            .filter_map(|status| condition::find(&status.conditions, well_known::DEGRADED))
            .any(|degraded| degraded.status == "True");
        if has_failover
            || is_degraded
            || is_out_of_sync
            || may_be_blocked
            || !is_plain
            || lacks_pods
            || !binding.spec.graceful_eviction_tasks.is_empty()
        {
            return self.works(keys);
        }
        let spreads = |placement: &Placement| {
            !placement.topology_spread_constraints.is_empty()
                || placement.inherit_topology_spread_constraints
        };
        if !binding.spec.placement.as_ref().is_some_and(spreads) {
            return Ok(TemplateWorks::default());
        }
        self.works_with(keys, |json| {
            let WorkCells { metadata, status } = decode(json)?;
            Ok(TrackedWork::from(Work {
                metadata: ObjectMeta {
                    annotations: metadata.annotations,
                    ..ObjectMeta::default()
                },
                status: Some(WorkStatus {
                    cells: status.cells,
                    ..WorkStatus::default()
                }),
                ..Work::default()
            }))
        })
    }
}
