//! Reads the planner's snapshot of one template from the store and the caches.

use std::sync::{Arc, OnceLock};

use evenkeel_api::{
    authorship, kind::Kind, object::encode::without_managed_fields, status::StatusError,
};
use evenkeel_control_plane_common::{
    cache::{fleet::Views, interpreters::stored_kind, quotas},
    clock,
};
use evenkeel_interpreter::Interpreter;
use evenkeel_planner::{
    input::{Snapshot, rollouts::strategy_name},
    memory::TrackedBinding,
    relations::{self, ReadError, Source as _, Watched, claim::Claimed, source::Rendering},
};
use evenkeel_render::template::TemplateInfo;
use jiff::Timestamp;
use serde_json::Value;

use super::{Inputs, decode, index::TemplateKey, keys::BindingKeys, rollouts::id_of};
use crate::templates::is_template;

/// A template and the fleet at one moment. A [`Snapshot`] borrows from it.
pub(crate) struct Subject<'a> {
    pub key: &'a TemplateKey,
    /// The template's kind, in the version in which it is stored.
    pub kind: Arc<Kind>,
    template: Option<Value>,
    rendering: Rendering,
    interpreter: Interpreter,
    read_at: Timestamp,
    /// The fleet and its change counter. They are read after all else, so that they are as fresh as can be.
    fleet: OnceLock<(Views, u64)>,
}

impl Subject<'_> {
    pub(crate) fn template(&self) -> Option<&Value> {
        self.template.as_ref()
    }

    /// Returns the fleet's change counter at the time of the snapshot.
    pub(crate) fn fleet_changes(&self) -> u64 {
        self.fleet.get().map_or(0, |(_, changes)| *changes)
    }
}

/// What was read along with a snapshot, and is not for the planner.
pub(crate) struct Context {
    pub keys: BindingKeys,
    /// The `Lazy` policy that waits for an edit of the template.
    pub deferred: Option<String>,
    pub watched: Watched,
    /// The time until evictions may start, after a start of the control plane.
    pub warm_up_left: Option<std::time::Duration>,
}

/// Returns the clusters in which a rollout may start. One that has just returned waits for its reports even if it has no Work yet, or a
/// workload could start in a window that its Service misses.
fn staged_targets(binding: Option<&TrackedBinding>) -> impl Iterator<Item = &String> {
    let staged = binding.filter(|binding| strategy_name(binding).is_some());
    let targets = staged
        .into_iter()
        .flat_map(|binding| &binding.spec.clusters);
    targets.map(|target| &target.name)
}

pub(crate) fn internal(ReadError(message): ReadError) -> StatusError {
    StatusError::internal(message)
}

impl Inputs {
    pub(crate) fn subject<'a>(
        &self,
        kind: &Arc<Kind>,
        key: &'a TemplateKey,
    ) -> Result<Subject<'a>, StatusError> {
        let (template, rendering) = self.read_for_rendering(key)?.unzip();
        let (kind, interpreter) = match &template {
            Some(template) => self.interpreter(kind, template),
            None => (Arc::clone(kind), Interpreter::default()),
        };
        Ok(Subject {
            key,
            kind,
            template,
            interpreter,
            rendering: rendering.unwrap_or_default(),
            read_at: clock::now(),
            fleet: OnceLock::new(),
        })
    }

    /// Returns a template as the planner's rules between templates see it.
    pub(crate) fn related<'a>(&'a self, subject: &'a Subject<'_>) -> relations::Subject<'a> {
        relations::Subject {
            key: subject.key,
            source: self,
            digest_key: self.digest_key,
            now: subject.read_at,
        }
    }

    /// Reads a snapshot, without side effects. A reconcile adds its dependencies and, under a lock, what other workloads have reserved.
    pub(crate) fn snapshot<'a>(
        &self,
        subject: &'a Subject<'_>,
    ) -> Result<(Snapshot<'a>, Context), StatusError> {
        let key = subject.key;
        let mut template = subject.template.as_ref();
        let namespace = key.namespace().unwrap_or_default();
        let (keys, binding) = self.locate(&subject.kind, key)?;
        // The template is read first. If it has been deleted since, the binding that goes with it would pass for one that is in its way.
        let is_ending = |binding: &TrackedBinding| binding.metadata.deletion_timestamp.is_some();
        let is_stored = || self.assumed_template(key).is_some() || self.store.get(key).is_some();
        if binding.as_ref().is_some_and(is_ending) && !is_stored() {
            template = None;
        }
        let mut claimed = Claimed::of(self.related(subject), template, binding.as_ref());
        let quotas = key
            .namespace()
            .map_or_default(|namespace| quotas::of_namespace(&self.store, namespace));
        let works = match template.zip(binding.as_ref()) {
            Some((template, binding)) if self.is_simulated() && quotas.is_empty() => {
                let has_overrides = !subject.rendering.overrides.is_empty();
                self.works_for_simulation(
                    &keys,
                    template,
                    binding,
                    claimed.claim.as_ref(),
                    has_overrides,
                )?
            }
            _ => self.works(&keys)?,
        };
        let mut snapshot = Snapshot {
            template,
            digest_key: self.digest_key,
            is_credential: template.is_some_and(|template| {
                template["kind"] == "Secret" && self.is_credential(&TemplateInfo::of(template))
            }),
            interpreter: subject.interpreter.clone(),
            status_aggregation: Some(self.status_aggregation.clone()),
            overrides: subject.rendering.overrides.clone(),
            render_inputs: subject.rendering.inputs.clone(),
            restrictions: self.restrictions.of_namespace(&self.store, namespace),
            skipped: self.skipped.clone(),
            defaults: Arc::clone(&self.defaults),
            binding_name: Some(keys.binding.name().to_owned()),
            binding,
            works: works.own,
            work_name_taken: works.name_taken,
            rejected: self.rejected.lock().get(key).cloned().unwrap_or_default(),
            ..Snapshot::default()
        };
        if !quotas.is_empty() {
            snapshot.quotas.template_defaults = quotas::container_defaults(&self.store, namespace);
        }
        snapshot.quotas.quotas = quotas;
        // A simulation shows where an assumed template runs once it is rolled out.
        if self.assumed_template(key).is_none() {
            snapshot.rollout.own =
                self.read_rollout(&id_of(&subject.kind, key), snapshot.binding.as_ref())?;
        }

        let watched = relations::resolve(self.related(subject), &mut snapshot, &mut claimed)
            .map_err(internal)?;

        if let Some(claim) = &claimed.claim {
            snapshot.missing_overrides = self.overrides.missing(claim);
            snapshot.selected_by_service =
                template.is_some_and(|template| self.is_selected_by_service(template, claim));
        }
        (snapshot.priority, snapshot.preemption) = self.priority(key, claimed.claim.as_ref());
        snapshot.traffic = self.traffic(key, &snapshot);
        let (failover, warm_up_left) = self.eviction_gate.state();
        snapshot.failover = failover;
        snapshot.hold_ended = self.eviction_gate.hold_ended();
        let clusters = snapshot
            .works
            .keys()
            .chain(staged_targets(snapshot.binding.as_ref()));
        snapshot.recently_ready = self.eviction_gate.recently_ready(clusters);
        for cluster in staged_targets(snapshot.binding.as_ref()) {
            snapshot
                .rollout
                .silences
                .insert(cluster.clone(), self.fleet.silence(cluster));
        }
        if let Some(template) = template
            && snapshot.rollout.own.strategy.is_some()
        {
            snapshot.rollout.is_by_non_approver =
                authorship::is_by_non_approver(&self.store, template);
        }
        snapshot.fleet = &subject.fleet.get_or_init(|| self.fleet.views()).0;
        let context = Context {
            keys,
            deferred: claimed.deferred,
            watched,
            warm_up_left,
        };
        Ok((snapshot, context))
    }

    /// Returns a template without its managedFields, or `None` if it does not exist or is [no template](is_template).
    pub(crate) fn read_template(&self, key: &TemplateKey) -> Result<Option<Value>, StatusError> {
        if let Some(template) = self.assumed_template(key) {
            return Ok(Some(template.clone()));
        }
        let stored = self.store.get(key).filter(|object| is_template(object));
        stored
            .map(|object| decode(&without_managed_fields(&object.json)))
            .transpose()
    }

    /// Returns a template's kind in the version in which it is stored, and its interpreter.
    pub(crate) fn interpreter(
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
        let read = |name: &str| {
            let namespace = template["metadata"]["namespace"].as_str();
            let key = TemplateKey::new(claim_templates(), namespace, name);
            self.read_template(&key).ok().flatten()
        };
        (kind, interpreter.with_claim_templates(template, read))
    }
}

/// Returns the store's resource for ResourceClaimTemplates.
pub(crate) fn claim_templates() -> evenkeel_store::Resource {
    evenkeel_store::Resource::new("resource.k8s.io", "resourceclaimtemplates")
}
