//! Reads from a resource template what the later stages need.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_shared::rollout::StagedRollout;
use jiff::Timestamp;
use serde_json::Value;

use super::{
    Hold, Snapshot,
    preemption::PreemptionInputs,
    rebalance,
    selectors::PodLabels,
    works::{WorksPlan, clusters_with_writes, plan_works},
};
use crate::{binding, quota, template::TemplateInfo};

/// The inputs of a plan that the released [`Snapshot`] has no field for. It is internal.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct MoveInputs {
    /// Whether the claiming policy has `failover.cluster.fencing: Required`.
    pub requires_fencing: bool,
    /// Whether the template's rollout strategy has `stageFirstRevision`.
    pub stages_first_revision: bool,
    /// By cluster, the kind and name of a Service whose rollout has to arrive before the workload.
    pub awaited_rollouts: BTreeMap<String, String>,
    /// The workloads that any selector of a Service selects, if its selector changes or has changed.
    pub pod_labels: Option<Vec<PodLabels>>,
    /// The rollouts of other workloads that include a dependency which the template's latest revision changes.
    pub neighbours: Vec<StagedRollout>,
    /// A deleted template as a workload's revision has it, if it would be propagated and has no Work.
    pub deleted_dependency: Option<Value>,
    /// When the hold for a fleet-wide outage last ended.
    pub hold_ended: Option<Timestamp>,
    pub preemption: PreemptionInputs,
    /// The replicas that a simulation predicts to be stuck, by cluster.
    pub assumed_stuck: BTreeMap<String, i32>,
    /// Whether a simulation has reached the time at which the pods that others have reserved capacity for have their nodes.
    pub assumes_pods_have_nodes: bool,
    /// Whether the caller can write [abbreviated Works](super::twins).
    pub abbreviates_twins: bool,
}

/// A resource template at the time of a plan.
pub struct Interpreted<'a> {
    /// The template, unless it is deleted, terminating or in a skipped namespace.
    pub(super) template: Option<(&'a Value, TemplateInfo)>,
    /// Whether the template is to be propagated, and no earlier binding has to be deleted first.
    pub(super) is_schedulable: bool,
    /// The Works of the current binding. They are rendered early only while a replacement is awaited.
    pub(super) works: Option<WorksPlan>,
    /// The clusters whose Work is not yet as in `works`. Their status does not count for an eviction.
    pub(super) outdated: BTreeSet<String>,
    pub(super) now: Timestamp,
    pub(super) inputs: MoveInputs,
}

/// Interprets the template of a snapshot.
pub fn interpret<'a>(snapshot: &Snapshot<'a>, now: Timestamp) -> Interpreted<'a> {
    interpret_with(snapshot, MoveInputs::default(), now)
}

pub(crate) fn interpret_with<'a>(
    snapshot: &Snapshot<'a>,
    inputs: MoveInputs,
    now: Timestamp,
) -> Interpreted<'a> {
    let template = snapshot.template.zip(snapshot.interpreted_template());
    let template = template
        .filter(|(_, info)| !info.terminating && !snapshot.skipped.contains(&info.namespace));
    let is_schedulable = template.as_ref().is_some_and(|(_, info)| {
        snapshot.binding.as_ref().is_none_or(|current| {
            current.metadata.deletion_timestamp.is_none()
                && !binding::has_former_owner(current, info)
        })
    });
    Interpreted::new(snapshot, template, is_schedulable, inputs, now)
}

impl<'a> Interpreted<'a> {
    pub(super) fn new(
        snapshot: &Snapshot<'a>,
        template: Option<(&'a Value, TemplateInfo)>,
        is_schedulable: bool,
        inputs: MoveInputs,
        now: Timestamp,
    ) -> Self {
        let awaits_replacement = snapshot.binding.as_ref().filter(|current| {
            is_schedulable
                && (!current.spec.graceful_eviction_tasks.is_empty()
                    || rebalance::is_in_progress(current))
        });
        let works = template.as_ref().zip(awaits_replacement);
        // A change that a quota holds back must not keep an eviction waiting for Works that will not be updated.
        let hold = |current| {
            if quota::is_held(current) {
                Hold::Growth
            } else {
                Hold::Nothing
            }
        };
        let works = works.map(|((object, info), current)| {
            plan_works(
                snapshot,
                (object, info),
                current,
                hold(current),
                (false, &inputs),
                now,
            )
        });
        Self {
            template,
            is_schedulable,
            outdated: works
                .as_ref()
                .map(|works| clusters_with_writes(&works.steps))
                .unwrap_or_default(),
            works,
            now,
            inputs,
        }
    }

    /// Ends no move by the reports of clusters whose share is only simulated. An override may leave their Works as they are.
    pub(crate) fn assuming_shares(mut self, clusters: impl Iterator<Item = String>) -> Self {
        self.outdated.extend(clusters);
        self
    }

    /// Returns the template's interpreted fields, if it is to be propagated.
    pub fn info(&self) -> Option<&TemplateInfo> {
        self.template.as_ref().map(|(_, info)| info)
    }
}
