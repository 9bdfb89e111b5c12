//! Records scheduling and eviction Events on a binding and its template, and Events on ClusterOverridePolicies that fail on a
//! Namespace.

use std::sync::Arc;

use evenkeel_control_plane_common::{clock, event::EventRecord};
use evenkeel_planner::{
    deliver::namespaces::OverrideFailure,
    memory::TrackedBinding,
    output::{EvictionEvent, SchedulingEvent},
};
use evenkeel_render::template::TemplateInfo;
use evenkeel_store::Key;
use serde_json::Value;

use super::{TemplateKey, Writer, decode};
use crate::propagation::eviction_gate::InvolvedObject;

impl Writer {
    pub(super) async fn record_events(
        &self,
        key: &TemplateKey,
        binding: &TrackedBinding,
        template: Option<&Value>,
        evictions: &[EvictionEvent],
        scheduling_event: Option<&SchedulingEvent>,
    ) {
        if evictions.is_empty() && scheduling_event.is_none() {
            return;
        }
        let of_binding = InvolvedObject {
            api_version: "work.karmada.io/v1alpha2",
            kind: if key.namespace().is_some() {
                self.inputs.kinds.bindings.kind
            } else {
                self.inputs.kinds.cluster_bindings.kind
            },
            namespace: key.namespace(),
            name: binding.name(),
            uid: binding.metadata.uid.as_deref().unwrap_or_default(),
        };
        let info = template.map(TemplateInfo::of);
        let of_template = info.as_ref().map(|info| InvolvedObject {
            api_version: &info.api_version,
            kind: &info.kind,
            namespace: key.namespace(),
            name: &info.name,
            uid: &info.uid,
        });
        let about: Vec<_> = [of_binding].into_iter().chain(of_template).collect();
        self.inputs
            .eviction_gate
            .record_events(&self.client, &self.events, evictions, &about)
            .await;
        let Some(scheduling_event) = scheduling_event else {
            return;
        };
        // Success is recorded on the binding only. A failure is recorded on the template too.
        let about = if scheduling_event.scheduled {
            &about[..1]
        } else {
            &about
        };
        for about in about {
            let note = EventRecord {
                api_version: about.api_version,
                kind: about.kind,
                name: about.name,
                uid: about.uid,
                component: "placement",
                reason: scheduling_event.reason(),
                message: &scheduling_event.message,
                warning: !scheduling_event.scheduled,
                key: scheduling_event.reason(),
            };
            let written = note.write_in(&self.client, &self.events, about.namespace, clock::now());
            if let Err(failure) = written.await {
                tracing::warn!(about = about.name, error = %failure.message, "failed to record an event");
            }
        }
    }

    /// Records an Event on each ClusterOverridePolicy that fails on a Namespace, but only once until the policy changes. A policy
    /// without selectors may fail on every Namespace in every cluster.
    pub(super) async fn record_override_failures(
        &self,
        namespace: &str,
        failures: &[OverrideFailure],
    ) {
        for override_failure in failures {
            let name = override_failure.error.policy.as_str();
            if !self.mark_reported(name) {
                continue;
            }
            let table = self.inputs.registry.table();
            let kind = table.find_kind("policy.karmada.io", "ClusterOverridePolicy");
            let Some(kind) = kind.cloned() else { return };
            let policy = self
                .inputs
                .store
                .get(&Key::new(kind.resource(), None, name));
            let Some(policy) = policy.and_then(|policy| decode::<Value>(&policy.json).ok()) else {
                continue;
            };
            let consequence = if override_failure.skipped_policy {
                "is delivered without this policy"
            } else {
                "is not created or updated there"
            };
            let OverrideFailure { cluster, error, .. } = override_failure;
            let why = &error.cause;
            let message = format!(
                "Failed to override Namespace {namespace} for {cluster}, so it {consequence}: {why}"
            );
            let note = EventRecord {
                api_version: &kind.api_version(),
                kind: kind.kind,
                name,
                uid: policy["metadata"]["uid"].as_str().unwrap_or_default(),
                component: "placement",
                reason: "DoesNotFit",
                message: &message,
                warning: true,
                key: "DoesNotFit",
            };
            let written = note.write(&self.client, &self.events, clock::now());
            if let Err(failure) = written.await {
                tracing::warn!(policy = name, error = %failure.message, "failed to record an event");
            }
        }
    }

    /// Marks the current version of a ClusterOverridePolicy as reported. Returns whether it was not marked before.
    fn mark_reported(&self, name: &str) -> bool {
        let policies = self.inputs.overrides.in_namespace("");
        let Some(policy) = policies.iter().find(|policy| policy.name == name) else {
            return false;
        };
        let policy = Arc::downgrade(policy);
        let mut reported = self.reported_override_failures.lock();
        reported.retain(|_, policy| policy.strong_count() > 0);
        let before = reported.insert(name.to_owned(), policy.clone());
        before.is_none_or(|before| !before.ptr_eq(&policy))
    }
}
