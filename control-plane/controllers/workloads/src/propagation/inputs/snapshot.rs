//! Reads the planner's snapshot of one template from the store and the caches.

use std::{
    collections::BTreeSet,
    sync::{Arc, OnceLock},
    time::Duration,
};

use evenkeel_api::{kind::Kind, object::encode::without_managed_fields, status::StatusError};
use evenkeel_control_plane_common::cache::{fleet::Views, interpreters::stored_kind, quotas};
use evenkeel_interpreter::Interpreter;
use evenkeel_planner::{
    input::{
        Snapshot,
        depends_on::OrderInputs,
        rollouts::{RolloutInputs, strategy_name},
    },
    memory::TrackedBinding,
    objects::{policies::ClaimState, quota::Quotas},
};
use evenkeel_render::template::TemplateInfo;
use serde_json::Value;

use super::{
    Inputs, decode, index::TemplateKey, keys::BindingKeys, overridden::Rendering, rollouts::id_of,
    services::any_workload,
};
use crate::history;

/// A template and the fleet at one moment. A [`Snapshot`] borrows from it.
pub(crate) struct Subject<'a> {
    pub key: &'a TemplateKey,
    /// The template's kind, in the version in which it is stored.
    pub kind: Arc<Kind>,
    template: Option<Value>,
    rendering: Rendering,
    interpreter: Interpreter,
    /// The fleet and its change counter. They are read after all else, so that they are as fresh as can be.
    fleet: OnceLock<(Views, u64)>,
}

impl Subject<'_> {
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
    /// The workloads whose old pods still need the template, and those that it waits for by a `dependsOn`.
    pub former_dependents: BTreeSet<TemplateKey>,
    /// The time after which the clusters stop keeping a deleted template.
    pub kept_for: Option<Duration>,
    /// The workloads whose pod labels a Service follows.
    pub selected: BTreeSet<TemplateKey>,
    /// The time until evictions may start, after a start of the control plane.
    pub warm_up_left: Option<Duration>,
}

/// Returns the clusters in which a rollout may start. One that has just returned waits for its reports even if it has no Work yet, or a
/// workload could start in a window that its Service misses.
fn staged_targets(binding: Option<&TrackedBinding>) -> impl Iterator<Item = &String> {
    let staged = binding.filter(|binding| strategy_name(binding).is_some());
    (staged
        .into_iter()
        .flat_map(|binding| &binding.spec.clusters))
    .map(|target| &target.name)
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
            fleet: OnceLock::new(),
        })
    }

    /// Reads a snapshot, without side effects. A reconcile adds its [dependencies](Self::follow_dependencies) and, under a lock,
    /// what other workloads have reserved.
    pub(crate) fn snapshot<'a>(
        &self,
        subject: &'a Subject<'_>,
    ) -> Result<(Snapshot<'a>, Context), StatusError> {
        let (key, template) = (subject.key, subject.template.as_ref());
        let namespace = key.namespace().unwrap_or_default();
        let info = template.map(TemplateInfo::of);
        let (keys, binding) = self.locate(&subject.kind, key)?;
        let claimed = info
            .as_ref()
            .map(|info| self.activated(template, info, binding.as_ref()));
        let (mut claim, undecodable_policy, mut deferred) = match claimed {
            Some(Ok(ClaimState::By(claim))) => (Some(*claim), None, None),
            Some(Ok(ClaimState::Undecodable(policy))) => (None, Some(policy), None),
            Some(Err(policy)) => (None, None, Some(policy)),
            Some(Ok(ClaimState::Unclaimed)) | None => (None, None, None),
        };
        let quotas = key
            .namespace()
            .map_or_default(|namespace| quotas::of_namespace(&self.store, namespace));
        let works = match template.zip(binding.as_ref()) {
            Some((template, binding)) if self.is_simulated() && quotas.is_empty() => {
                let has_overrides = !subject.rendering.overrides.is_empty();
                self.works_for_simulation(&keys, template, binding, claim.as_ref(), has_overrides)?
            }
            _ => self.works(&keys)?,
        };
        let (id, mut rollout) = (id_of(&subject.kind, key), RolloutInputs::default());
        // A simulation shows where an assumed template runs once it is rolled out.
        if self.assumed_template(key).is_none() {
            rollout.own = self.read_rollout(&id, binding.as_ref())?;
        }
        let mut dependents = self.dependents(key, template, binding.as_ref(), &works.own)?;
        // A Lazy policy takes over a dependency that its workload no longer propagates, because the pods still use it.
        if let Some((info, binding)) =
            (info.as_ref().zip(binding.as_ref())).filter(|_| deferred.is_some())
            && self.keep_former_dependents(binding, &mut dependents.required_by)
        {
            (claim, deferred) = (self.best_match(info), None);
        }
        // In turn, it gives a dependency up only once its workloads propagate that.
        if let Some(((object, info), binding)) = (template.zip(info.as_ref()))
            .zip(binding.as_ref())
            .filter(|_| claim.is_none() && undecodable_policy.is_none() && deferred.is_none())
        {
            claim = (self.lazy_holder(template, info, binding))
                .filter(|_| self.is_unpropagated(key, object, binding, &dependents.required_by));
        }
        if let Some(binding) = binding.as_ref().filter(|_| claim.is_some()) {
            self.keep_until_placed(binding, &mut dependents.required_by);
        }
        let needed_in = self.follow_workloads(
            key,
            (template, binding.as_ref()),
            &mut dependents.required_by,
        );
        if !self.is_simulated() {
            let deleted = info
                .as_ref()
                .is_none_or(|info| info.terminating)
                .then_some(key);
            // What is left only for old pods is in no revision, and must not get the edits that those were denied.
            let is_left_over =
                claim.is_none() && dependents.required_by.len() == dependents.rollouts.len();
            let former = dependents.rollouts.iter().filter(|_| is_left_over);
            rollout.dependents = self.read_rollouts_of_dependents(&id, deleted, former)?;
        }
        let (failover, warm_up_left) = self.eviction_gate.state();
        let (priority, preemption) = self.priority(key, claim.as_ref());
        let mut snapshot = Snapshot {
            template,
            digest_key: self.digest_key,
            is_credential: info.as_ref().is_some_and(|info| self.is_credential(info)),
            interpreter: subject.interpreter.clone(),
            status_aggregation: Some(self.status_aggregation.clone()),
            undecodable_policy,
            missing_overrides: claim
                .as_ref()
                .map_or_default(|claim| self.overrides.missing(claim)),
            priority,
            selected_by_service: template
                .zip(claim.as_ref())
                .is_some_and(|(template, claim)| self.is_selected_by_service(template, claim)),
            claim,
            overrides: subject.rendering.overrides.clone(),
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
            binding_name: Some(keys.binding.name().to_owned()),
            recently_ready: (self.eviction_gate)
                .recently_ready(works.own.keys().chain(staged_targets(binding.as_ref()))),
            works: works.own,
            work_name_taken: works.name_taken,
            rejected: self.rejected.lock().get(key).cloned().unwrap_or_default(),
            needed_in,
            binding,
            failover,
            defaults: Arc::clone(&self.defaults),
            preemption,
            hold_ended: self.eviction_gate.hold_ended(),
            render_inputs: subject.rendering.inputs.clone(),
            fleet: &subject.fleet.get_or_init(|| self.fleet.views()).0,
            ..Snapshot::default()
        };
        let pod_labels = self.pod_labels(key, &snapshot);
        let mut kept = self.kept(key, &snapshot);
        kept.workloads.extend(dependents.rollouts);
        let has_orphaned_user = self.has_orphaned_user(key, &snapshot, &kept);
        let order = OrderInputs {
            policy: (snapshot.claim.as_ref())
                .and_then(|claim| self.order.place_of(claim, snapshot.binding.as_ref())),
            dependents_in: self.follow_dependents(key, &snapshot, &mut kept),
            ..OrderInputs::default()
        };
        let context = Context {
            keys,
            deferred,
            former_dependents: kept.workloads,
            kept_for: kept
                .seconds
                .map(|seconds| Duration::from_secs(seconds.unsigned_abs())),
            selected: (pod_labels.iter())
                .flat_map(|all| all.keys().cloned().chain([any_workload(key)]))
                .collect(),
            warm_up_left,
        };
        snapshot.order = order;
        snapshot.neighbours = self.read_neighbours(&snapshot.rollout.own)?;
        snapshot.traffic = self.traffic(key, &snapshot);
        snapshot.frozen_in = self.frozen_in(key, &snapshot)?;
        snapshot.kept_in = kept.clusters;
        snapshot.has_orphaned_user = has_orphaned_user;
        snapshot.counting_budget = self.counting_budget(key, &snapshot);
        snapshot.awaited_dependencies = self.awaited_dependencies(key, &snapshot)?;
        snapshot.pod_labels = pod_labels.map(|all| all.into_values().collect());
        snapshot.deleted_dependency = self.read_deleted_dependency(&id, &snapshot)?;
        Ok((snapshot, context))
    }

    /// Returns a template without its managedFields, or `None` if it does not exist. The records of a workload's history are no templates.
    pub(crate) fn read_template(&self, key: &TemplateKey) -> Result<Option<Value>, StatusError> {
        if let Some(template) = self.assumed_template(key) {
            return Ok(Some(template.clone()));
        }
        let stored = self
            .store
            .get(key)
            .filter(|object| !history::is_record(object));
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
        (kind, interpreter)
    }
}
