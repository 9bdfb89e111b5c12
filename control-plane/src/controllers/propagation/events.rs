//! Records scheduling and eviction Events on a binding and its template, and Events on ClusterOverridePolicies that fail on a
//! Namespace.

use std::sync::Arc;

use evenkeel_propagation::{
    events::News, failover::eviction::Move, namespaces::Misfit, template::Facts,
};
use evenkeel_shared::binding::ResourceBinding;
use evenkeel_store::Key;
use serde_json::Value;

use super::{Controller, decode, eviction_gate::About, index::TemplateKey};
use crate::{clock, controllers::event::Note};

impl Controller {
    pub(super) async fn tell(
        &self,
        key: &TemplateKey,
        binding: &ResourceBinding,
        template: Option<&Value>,
        moves: &[Move],
        news: Option<&News>,
    ) {
        if moves.is_empty() && news.is_none() {
            return;
        }
        let of_binding = About {
            api_version: "work.karmada.io/v1alpha2",
            kind: if key.namespace().is_some() {
                self.kinds.bindings.kind
            } else {
                self.kinds.cluster_bindings.kind
            },
            namespace: key.namespace(),
            name: binding.name(),
            uid: binding.metadata.uid.as_deref().unwrap_or_default(),
        };
        let facts = template.map(Facts::of);
        let of_template = facts.as_ref().map(|facts| About {
            api_version: &facts.api_version,
            kind: &facts.kind,
            namespace: key.namespace(),
            name: &facts.name,
            uid: &facts.uid,
        });
        let about: Vec<_> = [of_binding].into_iter().chain(of_template).collect();
        self.guard
            .tell(&self.client, &self.events, moves, &about)
            .await;
        let Some(news) = news else { return };
        // Success is recorded on the binding only. A failure is recorded on the template too.
        let about = if news.scheduled { &about[..1] } else { &about };
        for about in about {
            let note = Note {
                api_version: about.api_version,
                kind: about.kind,
                name: about.name,
                uid: about.uid,
                component: "placement",
                reason: news.reason(),
                message: &news.message,
                warning: !news.scheduled,
                key: news.reason(),
            };
            let written = note.write_in(&self.client, &self.events, about.namespace, clock::now());
            if let Err(failure) = written.await {
                tracing::warn!(about = about.name, error = %failure.message, "failed to record an event");
            }
        }
    }

    /// Records an Event on each ClusterOverridePolicy that fails on a Namespace, but only once until the policy changes. A policy
    /// without selectors may fail on every Namespace in every cluster.
    pub(super) async fn tell_misfits(&self, namespace: &str, misfits: &[Misfit]) {
        for misfit in misfits {
            let name = misfit.error.policy.as_str();
            if !self.is_untold(name) {
                continue;
            }
            let table = self.registry.table();
            let kind = table.find_kind("policy.karmada.io", "ClusterOverridePolicy");
            let Some(kind) = kind.cloned() else { return };
            let policy = self.store.get(&Key::new(kind.resource(), None, name));
            let Some(policy) = policy.and_then(|policy| decode::<Value>(&policy.json).ok()) else {
                continue;
            };
            let so = if misfit.left_out {
                "is delivered without this policy"
            } else {
                "is not created or updated there"
            };
            let Misfit { cluster, error, .. } = misfit;
            let why = &error.fault;
            let message = format!(
                "Failed to override Namespace {namespace} for {cluster}, so it {so}: {why}"
            );
            let note = Note {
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
    fn is_untold(&self, name: &str) -> bool {
        let policies = self.overrides.in_namespace("");
        let Some(policy) = policies.iter().find(|policy| policy.name == name) else {
            return false;
        };
        let policy = Arc::downgrade(policy);
        let mut told = self.misfits.lock();
        told.retain(|_, policy| policy.strong_count() > 0);
        let before = told.insert(name.to_owned(), policy.clone());
        before.is_none_or(|before| !before.ptr_eq(&policy))
    }
}
