//! The selectors of the Services, disruption budgets and NetworkPolicies, by namespace.

use std::collections::BTreeMap;

use evenkeel_interpreter::Interpreter;
use evenkeel_placement::selector::Requirements;
use evenkeel_shared::key::Key;
use parking_lot::RwLock;
use serde_json::Value;

#[derive(Default)]
pub struct PodSelectors(RwLock<BTreeMap<String, BTreeMap<Key, Requirements>>>);

/// Returns whether a selector matches a pod template of a workload.
pub(crate) fn selects_pods_of(selector: &Requirements, workload: &Value) -> bool {
    matches_any(selector, &Interpreter::pod_templates(workload))
}

fn matches_any(selector: &Requirements, pods: &[&Value]) -> bool {
    pods.iter()
        .any(|pod| selector.matches_by(|key| pod["metadata"]["labels"][key].as_str()))
}

impl PodSelectors {
    /// Returns whether objects of a template's kind belong into this index.
    pub fn covers(key: &Key) -> bool {
        ["services", "poddisruptionbudgets", "networkpolicies"].contains(&key.resource.plural())
    }

    /// Records the selector of an object, or that it has none. Returns whether that is a change.
    pub fn set(&self, key: &Key, selector: Option<Requirements>) -> bool {
        let namespace = key.namespace().unwrap_or_default();
        let mut all = self.0.write();
        let known = all.entry(namespace.to_owned()).or_default();
        let is_changed = known.remove(key) != selector;
        if let Some(selector) = selector {
            known.insert(key.clone(), selector);
        }
        if known.is_empty() {
            all.remove(namespace);
        }
        is_changed
    }

    /// Returns the objects of a namespace that select the pods of a workload.
    pub(crate) fn selecting(&self, namespace: &str, workload: &Value) -> Vec<Key> {
        let all = self.0.read();
        let pods = Interpreter::pod_templates(workload);
        all.get(namespace)
            .into_iter()
            .flatten()
            .filter(|(_, selector)| matches_any(selector, &pods))
            .map(|(key, _)| key.clone())
            .collect()
    }
}
