//! Schedules one template of a simulation, and records what that means for its victims, dependencies and quotas.

use std::collections::BTreeMap;

use evenkeel_api::status::StatusError;
use evenkeel_control_plane_common::cache::quotas;
use evenkeel_explain::simulation::{SimulatedTemplate, end_preemptions};
use evenkeel_planner::{
    input::Snapshot,
    objects::{binding::runs_pods, quota},
    relations::{dependents::crds, followers::is_follower, index::presence::Scope, references},
};
use evenkeel_render::template::is_template_kind;
use evenkeel_shared::{binding::BindingSnapshot, placement::Placement};
use serde_json::Value;

use super::{Run, Simulated};
use crate::propagation::{decode, inputs::index::TemplateKey, simulation::crds::assume_served};

/// Takes out what a template only waits for, because a simulation shows the fleet once that is over.
fn forget_waits(snapshot: &mut Snapshot<'_>) {
    snapshot.hold_ended = None;
    snapshot.traffic = None;
    snapshot.pod_labels = None;
    snapshot.frozen_in.clear();
}

impl Run {
    /// Schedules one template. Returns the templates that have to be scheduled because of it.
    pub(super) fn schedule(
        &mut self,
        key: &TemplateKey,
        is_retry: bool,
    ) -> Result<Vec<TemplateKey>, StatusError> {
        let inputs = &self.inputs;
        let served = inputs.served(&key.resource).ok();
        let Some(kind) = served.filter(|kind| is_template_kind(kind.group, kind.kind)) else {
            return Ok(Vec::new());
        };
        let subject = inputs.subject(&kind, key)?;
        let (mut snapshot, context) = inputs.snapshot(&subject)?;
        let Some(template) = snapshot.template else {
            return Ok(Vec::new());
        };
        let stored = snapshot.binding.clone();
        let priority = snapshot.priority.value();
        let wanted = template["spec"]["replicas"].as_i64();
        let known = self.simulated.remove(key).unwrap_or_default();
        snapshot.binding = known.binding.or(snapshot.binding);
        for (name, required) in self.required_by.get(key).into_iter().flatten() {
            snapshot.required_by.retain(|other| other.name != *name);
            if !required.clusters.is_empty() {
                snapshot.required_by.push(required.clone());
            }
        }
        let namespace = key.namespace().unwrap_or_default();
        let binding_name = context.keys.binding.name();
        if !snapshot.quotas.quotas.is_empty() {
            let stored = || {
                quotas::usage_by_binding(&inputs.store, namespace)
                    .map(|(binding, usage)| (binding.key.name().to_owned(), usage))
                    .collect()
            };
            let usage = self
                .usage
                .entry(namespace.to_owned())
                .or_insert_with(stored);
            for (_, used) in usage.iter().filter(|(name, _)| *name != binding_name) {
                quota::add(&mut snapshot.quotas.used_by_others, used);
            }
        }
        // The dependencies that the template had may lose their last dependent.
        let mut dependencies = BTreeMap::new();
        let had = if stored
            .as_ref()
            .is_some_and(|stored| stored.spec.propagate_deps)
        {
            inputs.store.get(key)
        } else {
            None
        };
        let had = had
            .map(|object| decode::<Value>(&object.json))
            .transpose()?;
        for (object, is_needed) in [
            (had.as_ref(), false),
            (snapshot.propagates_dependencies().then_some(template), true),
        ] {
            let references = object
                .and_then(|object| references::of(inputs, &snapshot.interpreter, object).ok());
            dependencies.extend(
                references
                    .unwrap_or_default()
                    .keys
                    .into_iter()
                    .map(|key| (key, is_needed)),
            );
        }

        let mut preemptors = self.preemptors.get(key).cloned().unwrap_or_default();
        // A victim is evicted in its first round, and may then take what its preemptor has left.
        if known.is_evicted {
            preemptors.clear();
        }
        let is_victim = !preemptors.is_empty();
        preemptors.append(&mut snapshot.preemption.preemptors);
        snapshot.preemption.preemptors = preemptors;
        snapshot.assumes_pods_have_nodes = self.have_nodes;
        if self.drains_first
            && let Some(claim) = &mut snapshot.claim
        {
            claim.fencing = Some(evenkeel_shared::moves::Fencing::Timeout);
        }
        forget_waits(&mut snapshot);
        let simulated = SimulatedTemplate {
            key,
            stored: stored.as_ref(),
            is_retry,
            moves_stuck: self.moves_stuck,
            rebalances: inputs.eviction_gate.state().0.rules.rebalance.is_some(),
        };
        let owner = |cluster: &str, work: &str| inputs.owner_of_pods(cluster, work);
        let (mut outcome, nomination, mut pending) =
            self.simulator.place(&simulated, snapshot, owner);
        // A victim returns only after its preemptor has started.
        pending.retain(|name| {
            self.preemptors
                .get(key)
                .is_none_or(|all| !all.contains_key(name))
        });
        self.races.record_pending(key, pending);
        if let Some((binding, effect)) = outcome.binding.as_ref().zip(outcome.effect.as_ref()) {
            self.races.record_choice(key, binding, effect);
        }
        if key.resource == crds()
            && let Some(binding) = outcome.binding.as_ref()
            && let Some(resource) = assume_served(&mut self.simulator.fleet, template, binding)
        {
            let bound = inputs.index.bound().into_iter();
            outcome
                .affected
                .extend(bound.filter(|key| key.resource == resource));
        }
        if is_victim && let Some(binding) = outcome.binding.as_mut() {
            end_preemptions(binding);
            self.returning.insert(key.clone());
        }
        for (nomination, (victim, cluster)) in nomination.iter().flat_map(|nomination| {
            nomination
                .victims
                .iter()
                .map(move |victim| (nomination, victim))
        }) {
            self.races.record_victim(key, nomination.priority, cluster);
            self.preemptors
                .entry(victim.clone())
                .or_default()
                .insert(cluster.clone(), nomination.preemptor.clone());
            self.simulated.entry(victim.clone()).or_default().is_evicted = false;
            outcome.affected.push(victim.clone());
        }

        let is_changed = outcome.effect.is_some() || inputs.assumed_template(key).is_some();
        // The followers of a policy that leaves no choice of clusters go where its workloads go anyway.
        let leader = outcome.binding.as_ref().filter(|binding| {
            let has_choice = |placement: &Placement| {
                !placement.spread_constraints.is_empty() || placement.cluster_affinities.len() > 1
            };
            is_changed
                && runs_pods(&binding.spec)
                && binding.spec.placement.as_ref().is_some_and(has_choice)
        });
        let followers = leader
            .into_iter()
            .flat_map(|leader| inputs.relations.presence.followers(&Scope::of(leader)));
        let follows = |key: &TemplateKey| {
            inputs
                .kind_of(key)
                .and_then(|kind| inputs.locate(&kind, key).ok()?.1)
                .is_some_and(|binding| is_follower(&binding))
        };
        dependencies.extend(followers.filter(follows).map(|key| (key, true)));
        for (dependency, is_needed) in dependencies.into_iter().filter(|(_, is_needed)| {
            is_changed
                || !is_needed
                || stored
                    .as_ref()
                    .is_none_or(|stored| !stored.spec.propagate_deps)
        }) {
            let clusters = if is_needed {
                outcome
                    .binding
                    .as_ref()
                    .map(|binding| binding.spec.clusters.clone())
            } else {
                None
            };
            let required = BindingSnapshot {
                namespace: namespace.to_owned(),
                name: binding_name.to_owned(),
                clusters: clusters.unwrap_or_default(),
            };
            self.required_by
                .entry(dependency)
                .or_default()
                .insert(binding_name.to_owned(), required);
        }
        if let Some(usage) = self.usage.get_mut(namespace) {
            let used = outcome
                .binding
                .as_ref()
                .map_or_default(quota::usage_of_binding);
            if usage
                .get(binding_name)
                .is_some_and(|before| quota::grows(&used, before))
            {
                self.relieved.insert(namespace.to_owned());
            }
            usage.insert(binding_name.to_owned(), used);
        }
        if outcome.waits {
            self.waiting.insert(key.clone());
        }
        self.simulated.insert(
            key.clone(),
            Simulated {
                binding: outcome.binding,
                effect: outcome.effect,
                rounds: known.rounds + 1,
                is_evicted: known.is_evicted || is_victim,
                waits: outcome.waits,
                is_retried: is_retry,
                priority,
                wanted,
            },
        );
        Ok(outcome.affected)
    }
}
