//! Reads the planner's inputs for one template from the store and the caches.

use std::sync::Arc;

use evenkeel_api::{kind::Kind, status::StatusError};
use evenkeel_interpreter::Interpreter;
use evenkeel_propagation::{
    binding::Claim,
    plan::{Priority, Snapshot},
    policies::ClaimState,
    quota::Quotas,
    template::TemplateInfo,
};
use evenkeel_store::{Key, Resource};
use serde::Deserialize;
use serde_json::Value;

use super::{Controller, decode, index::TemplateKey, keys::BindingKeys};
use crate::cache::{fleet::Views, interpreters::stored_kind, quotas};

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
        let template = match self.store.get(key) {
            Some(object) => Some(decode::<Value>(&object.json)?),
            None => None,
        };
        let (kind, interpreter) = match &template {
            Some(template) => self.interpreter(kind, template),
            None => (Arc::clone(kind), Interpreter::default()),
        };
        let info = template.as_ref().map(TemplateInfo::of);
        let overrides = info.as_ref().map(|info| self.matching_overrides(info));
        let (keys, binding) = self.locate(&kind, key)?;
        let both = template.as_ref().zip(info.as_ref());
        let claimed = both.map(|(object, info)| {
            self.policies
                .activated(Some(object), info, binding.as_ref())
        });
        let (claim, unread, deferred) = match claimed {
            Some(Ok(ClaimState::By(claim))) => (Some(*claim), None, None),
            Some(Ok(ClaimState::Undecodable(policy))) => (None, Some(policy), None),
            Some(Err(policy)) => (None, None, Some(policy)),
            Some(Ok(ClaimState::Unclaimed)) | None => (None, None, None),
        };
        let awaited = claim.as_ref().map(|claim| self.missing_overrides(claim));
        let served = template
            .as_ref()
            .zip(claim.as_ref())
            .is_some_and(|(template, claim)| self.is_selected_by_service(template, claim));
        let priority = claim.as_ref().map(|claim| self.priority(claim));
        let works = self.works(&keys)?;
        let dependents = self.dependents(key, template.as_ref(), binding.as_ref(), &works.own)?;
        // Only the clusters with a Work have health reports for this template.
        let returned = self.eviction_gate.recently_ready(works.own.keys());
        let binding_name = Some(keys.binding.name().to_owned());
        let namespace = key.namespace().unwrap_or_default();
        let quotas = key
            .namespace()
            .map(|namespace| quotas::of_namespace(&self.store, namespace));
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
                restrictions: self.restrictions.of_namespace(&self.store, namespace),
                quotas: Quotas {
                    quotas: quotas.unwrap_or_default(),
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
    pub(super) fn priority(&self, claim: &Claim) -> Priority {
        #[derive(Default, Deserialize)]
        #[serde(default)]
        struct Class {
            value: i32,
        }
        let Some(schedule_priority) = &claim.spec.schedule_priority else {
            return Priority::Unset;
        };
        let name = schedule_priority.priority_class_name.as_str();
        let class = self.store.get(&Key::new(priority_classes(), None, name));
        class
            .and_then(|class| serde_json::from_slice::<Class>(&class.json).ok())
            .map_or_else(
                || Priority::MissingClass(name.to_owned()),
                |class| Priority::Value(class.value),
            )
    }
}

/// Returns the store's resource for PriorityClasses.
pub(super) fn priority_classes() -> Resource {
    Resource::new("scheduling.k8s.io", "priorityclasses")
}
