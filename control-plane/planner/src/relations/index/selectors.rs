//! The selectors of the Services, disruption budgets and NetworkPolicies, and the pod labels of the workloads, by namespace.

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

    /// Returns the selector that an object has.
    pub fn of(&self, key: &Key) -> Option<Requirements> {
        self.0.read().get(key.namespace()?)?.get(key).cloned()
    }
}

/// The labels of the pod templates of the workloads, by namespace. With them, a change of a Service wakes only those that it selects.
#[derive(Default)]
pub struct PodLabelIndex(RwLock<BTreeMap<String, BTreeMap<Key, Vec<Value>>>>);

impl PodLabelIndex {
    /// Records the pod labels of a template.
    pub fn set(&self, key: &Key, template: Option<&Value>) {
        let namespace = key.namespace().unwrap_or_default();
        let pods = template.map_or_default(Interpreter::pod_templates);
        let labels: Vec<Value> = pods
            .into_iter()
            .map(|pod| pod["metadata"]["labels"].clone())
            .collect();
        // Nearly every reconcile sets what is there already, and must not wait for the write lock.
        let is_unchanged = match self
            .0
            .read()
            .get(namespace)
            .and_then(|known| known.get(key))
        {
            Some(before) => *before == labels,
            None => labels.is_empty(),
        };
        if is_unchanged {
            return;
        }
        let mut all = self.0.write();
        let known = all.entry(namespace.to_owned()).or_default();
        if labels.is_empty() {
            known.remove(key);
        } else {
            known.insert(key.clone(), labels);
        }
        if known.is_empty() {
            all.remove(namespace);
        }
    }

    /// Returns the workloads of a namespace whose pods a selector matches.
    pub fn selected_by(&self, namespace: &str, selector: &Requirements) -> Vec<Key> {
        let all = self.0.read();
        let is_match = |labels: &Value| selector.matches_by(|key| labels[key].as_str());
        all.get(namespace)
            .into_iter()
            .flatten()
            .filter(|(_, pods)| pods.iter().any(is_match))
            .map(|(key, _)| key.clone())
            .collect()
    }
}
