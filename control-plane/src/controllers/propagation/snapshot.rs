//! Reads the planner's inputs for one template from the store and the caches.

use std::sync::Arc;

use evenkeel_api::{kind::Kind, status::StatusError};
use evenkeel_interpreter::Interpreter;
use evenkeel_propagation::{
    binding::Claim,
    plan::{Priority, Snapshot},
    policies::ClaimState,
    quota::Quotas,
    rollout::RolloutInputs,
    template::TemplateInfo,
};
use evenkeel_store::{Key, Resource};
use serde_json::Value;

use super::{
    Controller, decode, index::TemplateKey, keys::BindingKeys, rollouts::id_of,
    simulation::Assumptions,
};
use crate::{
    cache::{fleet::Views, interpreters::stored_kind, quotas},
    controllers::history,
};

/// The inputs of one reconcile. It owns the data that the [`Snapshot`] borrows.
pub(super) struct ReconcileInputs {
    /// The template's kind, in the version in which it is stored.
    pub kind: Arc<Kind>,
    pub template: Option<Value>,
    pub keys: BindingKeys,
    /// The `Lazy` policy that waits for an edit of the template.
    pub deferred: Option<String>,
    /// The workloads whose old pods still need the template.
    pub rollouts: std::collections::BTreeSet<TemplateKey>,
    pub fleet: Views,
    /// The fleet's change counter at the time when `fleet` was read.
    pub changes: u64,
    /// The remaining inputs. The caller fills in the template and the fleet.
    pub rest: Snapshot<'static>,
}

impl Controller {
    /// Reads the current inputs for a template, without side effects.
    pub(super) fn read_inputs(
        &self,
        kind: &Arc<Kind>,
        key: &TemplateKey,
    ) -> Result<ReconcileInputs, StatusError> {
        self.read_inputs_assuming(kind, key, None)
    }

    /// Reads the inputs for a template. With `assumed`, they are for a simulation: its objects replace the stored ones, and what
    /// has no bearing on the choice of clusters is left out.
    pub(super) fn read_inputs_assuming(
        &self,
        kind: &Arc<Kind>,
        key: &TemplateKey,
        assumed: Option<&Assumptions>,
    ) -> Result<ReconcileInputs, StatusError> {
        let policies = assumed
            .and_then(|assumed| assumed.policies.as_ref())
            .unwrap_or(&self.policies);
        let override_policies = assumed
            .and_then(|assumed| assumed.overrides.as_ref())
            .unwrap_or(&self.overrides);
        let template = self.read_template(key, assumed)?;
        let (kind, interpreter) = match &template {
            Some(template) => self.interpreter(kind, template),
            None => (Arc::clone(kind), Interpreter::default()),
        };
        let info = template.as_ref().map(TemplateInfo::of);
        let overrides = info.as_ref().map(|info| override_policies.selecting(info));
        let (keys, binding) = self.locate(&kind, key)?;
        let both = template.as_ref().zip(info.as_ref());
        let claimed =
            both.map(|(object, info)| policies.activated(Some(object), info, binding.as_ref()));
        let (claim, unread, deferred) = match claimed {
            Some(Ok(ClaimState::By(claim))) => (Some(*claim), None, None),
            Some(Ok(ClaimState::Undecodable(policy))) => (None, Some(policy), None),
            Some(Err(policy)) => (None, None, Some(policy)),
            Some(Ok(ClaimState::Unclaimed)) | None => (None, None, None),
        };
        let awaited = claim.as_ref().map(|claim| override_policies.missing(claim));
        let served = template
            .as_ref()
            .zip(claim.as_ref())
            .is_some_and(|(template, claim)| self.is_selected_by_service(template, claim));
        let priority = claim.as_ref().map(|claim| self.priority(claim, assumed));
        let quotas = key
            .namespace()
            .map(|namespace| quotas::of_namespace(&self.store, namespace))
            .unwrap_or_default();
        let works = match assumed
            .zip(template.as_ref())
            .zip(binding.as_ref())
            .filter(|_| quotas.is_empty())
        {
            Some(((_, template), binding)) => {
                self.works_for_simulation(&keys, template, binding, claim.as_ref())?
            }
            None => self.works(&keys)?,
        };
        let id = id_of(&kind, key);
        let mut rollout = RolloutInputs::default();
        // A simulation shows where an assumed template runs once it is rolled out.
        if assumed.is_none_or(|assumed| !assumed.templates.contains_key(key)) {
            rollout.own = self.read_rollout(&id, binding.as_ref())?;
        }
        if assumed.is_none() {
            let deleted = info
                .as_ref()
                .is_none_or(|info| info.terminating)
                .then_some(key);
            rollout.dependents = self.read_rollouts_of_dependents(&id, deleted)?;
        }
        let dependents = self.dependents(key, template.as_ref(), binding.as_ref(), &works.own)?;
        // Only the clusters with a Work have health reports for this template.
        let returned = self.eviction_gate.recently_ready(works.own.keys());
        let binding_name = Some(keys.binding.name().to_owned());
        let namespace = key.namespace().unwrap_or_default();
        let (fleet, changes) = self.fleet.views();
        Ok(ReconcileInputs {
            kind,
            template,
            keys,
            deferred,
            rollouts: dependents.rollouts,
            fleet,
            changes,
            rest: Snapshot {
                interpreter,
                status_aggregation: Some(self.status_aggregation.clone()),
                claim,
                undecodable_policy: unread,
                missing_overrides: awaited.unwrap_or_default(),
                priority: priority.unwrap_or_default(),
                overrides: overrides.unwrap_or_default(),
                rollout,
                restrictions: self.restrictions.of_namespace(&self.store, namespace),
                quotas: Quotas {
                    quotas,
                    ..Quotas::default()
                },
                required_by: dependents.required_by,
                inherited: dependents.inherited,
                dependents_deleted_in: dependents.deleted_in,
                skipped: self.skipped.clone(),
                binding_name,
                works: works.own,
                work_name_taken: works.name_taken,
                rejected: self.rejected.lock().get(key).cloned().unwrap_or_default(),
                needed_in: self.needed_in(key, binding.as_ref()),
                binding,
                recently_ready: returned,
                defaults: Arc::clone(&self.defaults),
                selected_by_service: served,
                ..Snapshot::default()
            },
        })
    }

    /// Returns a template, or `None` if it does not exist. The records of a workload's history are no templates.
    pub(super) fn read_template(
        &self,
        key: &TemplateKey,
        assumed: Option<&Assumptions>,
    ) -> Result<Option<Value>, StatusError> {
        if let Some(template) = assumed.and_then(|assumed| assumed.templates.get(key)) {
            return Ok(Some(template.clone()));
        }
        let stored = self
            .store
            .get(key)
            .filter(|object| !history::is_record(object));
        stored.map(|object| decode(&object.json)).transpose()
    }

    /// Returns a template's kind in the version in which it is stored, and its interpreter.
    pub(super) fn interpreter(
        &self,
        kind: &Arc<Kind>,
        template: &Value,
    ) -> (Arc<Kind>, Interpreter) {
        let kind = stored_kind(&self.registry.table(), kind, template);
        let interpreter = self.interpreters.of(
            &self.store,
            &kind,
            template["apiVersion"].as_str().unwrap_or_default(),
        );
        (kind, interpreter)
    }

    /// Looks up the PriorityClass that a policy names.
    pub(super) fn priority(&self, claim: &Claim, assumed: Option<&Assumptions>) -> Priority {
        let Some(schedule_priority) = &claim.spec.schedule_priority else {
            return Priority::Unset;
        };
        let name = schedule_priority.priority_class_name.as_str();
        match self.read_template(&Key::new(priority_classes(), None, name), assumed) {
            Ok(Some(class)) => Priority::Value(
                class["value"]
                    .as_i64()
                    .and_then(|value| value.try_into().ok())
                    .unwrap_or(0),
            ),
            Ok(None) | Err(_) => Priority::MissingClass(name.to_owned()),
        }
    }
}

/// Returns the store's resource for PriorityClasses.
pub(super) fn priority_classes() -> Resource {
    Resource::new("scheduling.k8s.io", "priorityclasses")
}
