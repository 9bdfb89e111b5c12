//! What an autoscaler needs to know of a template: its replicas, its binding, and whether more replicas could be placed.

use std::{collections::BTreeMap, sync::Arc};

use evenkeel_api::{
    kind::{Kind, KindScope},
    status::StatusError,
};
use evenkeel_autoscaling::{decision::Obstacle, workload::Pin};
use evenkeel_control_plane_common::clock;
use evenkeel_interpreter::Interpreter;
use evenkeel_placement::decision::{Decision, reason};
use evenkeel_planner::{
    dry_run,
    memory::{TrackedBinding, TrackedWork},
    objects::{binding, quota},
    relations::Source,
};
use evenkeel_render::{overrides::APPLIED_ANNOTATIONS, template::is_template_kind};
use evenkeel_shared::{
    autoscaling::ObjectReference,
    binding::TargetCluster,
    condition,
    well_known::{APPLIED, DEGRADED, READY, RETAIN_REPLICAS_LABEL},
};
use evenkeel_store::Key;
use serde_json::Value;

use super::Scheduler;

/// A template whose replicas can be read and set.
pub(crate) struct ScaleTarget {
    /// The template's kind, in the version in which it is stored.
    pub kind: Arc<Kind>,
    pub key: Key,
    pub template: Value,
    pub replicas: i32,
    interpreter: Interpreter,
}

impl ScaleTarget {
    /// Returns the template with other replicas.
    pub(crate) fn with_replicas(&self, replicas: i32) -> Result<Value, String> {
        let mut scaled = self.template.clone();
        let revised = self.interpreter.revise_replicas(&mut scaled, replicas);
        revised.map_err(|error| error.to_string())?;
        Ok(scaled)
    }
}

/// Returns whether a binding gives its clusters so many replicas: together, or in one copy if it is duplicated.
fn has_placed(binding: &TrackedBinding, replicas: i32) -> bool {
    let spec = &binding.spec;
    let mut shares = spec
        .clusters
        .iter()
        .map(|target| i64::from(target.replicas));
    if binding::is_divided(spec) {
        shares.sum::<i64>() >= replicas.into()
    } else {
        shares.any(|share| share >= replicas.into())
    }
}

/// Returns what keeps the replicas that a template has from being placed, as its binding reports it.
pub(crate) fn reported_obstacle(binding: &TrackedBinding, replicas: i32) -> Option<Obstacle> {
    let scheduled = condition::find(&binding.status.as_ref()?.conditions, "Scheduled")?;
    if scheduled.status != "False" || has_placed(binding, replicas) {
        return None;
    }

    Some(Obstacle {
        reason: scheduled.reason.clone(),
        message: scheduled.message.clone(),
    })
}

/// Returns whether a member has rejected the last manifest that it was given, or refuses to create its pods.
fn is_rejected(work: &TrackedWork) -> bool {
    work.status
        .iter()
        .flat_map(|status| &status.conditions)
        .any(|condition| {
            (condition.type_ == APPLIED && condition.status == "False")
                || (condition.type_ == DEGRADED && condition.reason == "FailedCreate")
        })
}

impl Scheduler {
    /// Returns the template that a reference names, or a sentence that says why it cannot be scaled.
    pub(crate) fn scale_target(
        &self,
        namespace: &str,
        reference: &ObjectReference,
    ) -> Result<ScaleTarget, String> {
        let ObjectReference {
            api_version,
            kind: kind_name,
            name,
        } = reference;
        let table = self.inputs.registry.table();
        let kind = table
            .find_kind(reference.group(), kind_name)
            .and_then(|kind| table.find_resource(&kind.resource()))
            .filter(|kind| {
                kind.scope == KindScope::Namespaced && is_template_kind(kind.group, kind.kind)
            })
            .ok_or_else(|| {
                format!(
                    "{kind_name} of {api_version} is not a namespaced kind of resource template."
                )
            })?;
        let key = Key::new(kind.resource(), Some(namespace), name);
        let template = self
            .inputs
            .read_template(&key)
            .map_err(|error| error.message)?
            .filter(|template| template["metadata"]["deletionTimestamp"].is_null())
            .ok_or_else(|| format!("{kind_name} {name} does not exist."))?;
        let (kind, interpreter) = self.inputs.interpreter(kind, &template);
        if interpreter.is_job(&template) {
            return Err("A job is placed once, and cannot be scaled.".to_owned());
        }
        let replicas = interpreter.replicas(&template).map_err(|error| error.to_string())?
            .filter(|_| interpreter.can_divide(&template))
            .ok_or_else(|| format!(
                "The replicas of {kind_name} {name} are not known. A custom resource needs a value in its replicas field, and a scale subresource or a ResourceInterpreterCustomization with replicaResource and replicaRevision."
            ))?;
        let mut target = ScaleTarget {
            kind,
            key,
            template,
            replicas: replicas.count,
            interpreter,
        };
        if let Some(kept) = self.kept_replicas(&target).map_err(|error| error.message)? {
            target.template = target.with_replicas(kept)?;
            target.replicas = kept;
        }
        Ok(target)
    }

    /// Returns the replicas that run although the template has dropped its count.
    fn kept_replicas(&self, target: &ScaleTarget) -> Result<Option<i32>, StatusError> {
        let authorship = evenkeel_api::authorship::read(&self.inputs.store, &target.template);
        let stored = self.binding_of(target)?;
        Ok(stored.and_then(|stored| {
            binding::kept_replicas(&stored.spec, &authorship, Some(target.replicas))
        }))
    }

    pub(crate) fn binding_of(
        &self,
        target: &ScaleTarget,
    ) -> Result<Option<TrackedBinding>, StatusError> {
        Ok(self.inputs.locate(&target.kind, &target.key)?.1)
    }

    /// Returns the clusters whose pods do not follow their share, each with the cause.
    pub(crate) fn pinned_clusters<'a>(
        &self,
        target: &ScaleTarget,
        binding: &'a TrackedBinding,
    ) -> BTreeMap<&'a str, Pin> {
        let is_healthy = binding
            .status
            .as_ref()
            .and_then(|status| condition::find(&status.conditions, READY))
            .is_some_and(|ready| ready.status == "True");
        let works = (!is_healthy || self.inputs.has_overrides(&target.template))
            .then(|| {
                let keys = self.inputs.binding_keys(&target.kind, &target.key).ok()?;
                Some(self.inputs.works(&keys).ok()?.own)
            })
            .flatten()
            .unwrap_or_default();
        let overridden = |work: &TrackedWork| {
            let notes = work.metadata.annotations.as_ref()?;
            let has = |key: &str| notes.contains_key(key);
            if !APPLIED_ANNOTATIONS.into_iter().any(has) || work.memory.handover_since.is_some() {
                return None;
            }
            let manifest = work.spec.workload.manifests.first()?;
            Some(target.interpreter.replicas(manifest).ok()??.count)
        };
        let pin = |share: &TargetCluster| {
            let work = works.get(&share.name);
            let manifest = work
                .and_then(|work| work.spec.workload.manifests.first())
                .unwrap_or(&target.template);
            let pins = [
                (
                    binding::is_suspended(&binding.spec, &share.name),
                    Pin::Suspension,
                ),
                (
                    manifest["metadata"]["labels"][RETAIN_REPLICAS_LABEL] == "true",
                    Pin::RetainLabel,
                ),
                (
                    work.and_then(overridden)
                        .is_some_and(|replicas| replicas != share.replicas),
                    Pin::Override,
                ),
                (work.is_some_and(is_rejected), Pin::Rejection),
            ];
            pins.into_iter()
                .find_map(|(holds, pin)| holds.then_some(pin))
        };
        binding
            .spec
            .clusters
            .iter()
            .filter_map(|share| Some((share.name.as_str(), pin(share)?)))
            .collect()
    }

    /// Returns the namespace and the name of the workload in each cluster, if overrides may have changed those.
    pub(crate) fn member_names(&self, target: &ScaleTarget) -> BTreeMap<String, (String, String)> {
        if !self.inputs.has_overrides(&target.template) {
            return BTreeMap::new();
        }
        let works = self.inputs.works_of(&target.key).unwrap_or_default();
        let name_in = |(cluster, work): (String, TrackedWork)| {
            let metadata = &work.spec.workload.manifests.first()?["metadata"];
            let namespace = metadata["namespace"].as_str()?.to_owned();
            let name = metadata["name"].as_str()?.to_owned();
            Some((cluster, (namespace, name)))
        };
        works.into_iter().filter_map(name_in).collect()
    }

    /// Returns the clusters whose share would not grow if the template had more replicas.
    pub(crate) fn full_clusters<'a>(
        &self,
        target: &ScaleTarget,
        binding: &'a TrackedBinding,
        replicas: i32,
    ) -> Vec<&'a str> {
        let grown = self.schedule_scaled(target, replicas).ok().flatten();
        let grown = grown.map_or_default(|(binding, ..)| binding.object.spec.clusters);
        let full = binding
            .spec
            .clusters
            .iter()
            .filter(|target| binding::share(&grown, &target.name) <= target.replicas);
        full.map(|target| target.name.as_str()).collect()
    }

    /// Schedules a template with other replicas, without writing anything. Also returns whether it may preempt.
    fn schedule_scaled(
        &self,
        target: &ScaleTarget,
        replicas: i32,
    ) -> Result<Option<(TrackedBinding, Decision, bool)>, StatusError> {
        let scaled = target
            .with_replicas(replicas)
            .map_err(StatusError::internal)?;
        let subject = self.inputs.subject(&target.kind, &target.key)?;
        let mut snapshot = self.snapshot_with_others(&subject)?;
        snapshot.template = Some(&scaled);
        let may_preempt = snapshot.preemption.may_preempt;
        let owner = |cluster: &str, work: &str| self.inputs.owner_of_pods(cluster, work);
        let planned = dry_run(&snapshot, clock::now(), owner);
        Ok(planned.map(|(binding, decision)| (binding, decision, may_preempt)))
    }

    /// Returns what would keep some of so many replicas from being placed. A quota would hold the whole change back, and every later
    /// edit with it.
    pub(crate) fn growth_obstacle(
        &self,
        target: &ScaleTarget,
        replicas: i32,
    ) -> Result<Option<Obstacle>, StatusError> {
        Ok(self
            .schedule_scaled(target, replicas)?
            .and_then(|(binding, decision, may_preempt)| {
                // Only replicas that wait for capacity can preempt others.
                let fits = decision.reason != quota::QUOTA_EXCEEDED
                    && (has_placed(&binding, replicas)
                        || (may_preempt && decision.reason == reason::UNSCHEDULABLE));
                let reason = if decision.scheduled {
                    reason::UNSCHEDULABLE
                } else {
                    decision.reason
                };
                if fits {
                    return None;
                }

                Some(Obstacle {
                    reason: reason.to_owned(),
                    message: decision.message,
                })
            }))
    }
}
