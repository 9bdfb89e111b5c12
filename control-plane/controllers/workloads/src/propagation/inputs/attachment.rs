//! Finds the workloads of an object that names them, instead of being named by them.

use std::collections::BTreeMap;

use evenkeel_interpreter::Interpreter;
use evenkeel_placement::selector::Requirements;
use evenkeel_planner::{input::Snapshot, objects::binding::is_divided};
use evenkeel_store::{Event, EventKind, Object};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use parking_lot::RwLock;
use serde::Deserialize as _;
use serde_json::Value;

use super::{Inputs, index::TemplateKey};

/// How an object names its workloads.
pub(super) enum Attachment<'a> {
    /// By the labels of their pods. `None` selects no pod.
    Pods(Option<Requirements>),
    /// By the kind and the name in a `scaleTargetRef`.
    Scale(&'a Value),
}

/// Returns the attachment of a Service, a disruption budget, a NetworkPolicy or an autoscaler.
pub(super) fn of(object: &Value) -> Option<Attachment<'_>> {
    let spec = &object["spec"];
    let group = object["apiVersion"].as_str()?.split_once('/');
    let selector = match (group.map(|(group, _)| group), object["kind"].as_str()?) {
        (None, "Service") => {
            let pairs = BTreeMap::deserialize(&spec["selector"]).unwrap_or_default();
            let selector = (!pairs.is_empty()).then(|| Requirements::of_pairs(&pairs));
            return Some(Attachment::Pods(selector));
        }
        (Some("autoscaling"), "HorizontalPodAutoscaler") => {
            return Some(Attachment::Scale(&spec["scaleTargetRef"]));
        }
        (Some("policy"), "PodDisruptionBudget") => {
            LabelSelector::deserialize(&spec["selector"]).ok()
        }
        // Without a selector, a NetworkPolicy applies to all pods.
        (Some("networking.k8s.io"), "NetworkPolicy") => {
            Some(LabelSelector::deserialize(&spec["podSelector"]).unwrap_or_default())
        }
        _ => return None,
    };
    Some(Attachment::Pods(
        selector.as_ref().map(Requirements::of_selector),
    ))
}

impl Attachment<'_> {
    pub(super) fn applies_to(&self, workload: &Value) -> bool {
        match self {
            Self::Pods(None) => false,
            Self::Pods(Some(selector)) => Interpreter::pod_templates(workload)
                .into_iter()
                .any(|pod| selector.matches_by(|key| pod["metadata"]["labels"][key].as_str())),
            Self::Scale(target) => {
                target["kind"] == workload["kind"] && target["name"] == workload["metadata"]["name"]
            }
        }
    }
}

/// The selectors of the Services, disruption budgets and NetworkPolicies, by namespace.
#[derive(Default)]
pub(crate) struct PodSelectors(RwLock<BTreeMap<String, BTreeMap<TemplateKey, Requirements>>>);

impl PodSelectors {
    /// Applies an event of any template. Returns whether a selector has changed.
    pub(crate) fn apply(&self, event: &Event) -> bool {
        let key = &event.object.key;
        if !["services", "poddisruptionbudgets", "networkpolicies"].contains(&key.resource.plural())
        {
            return false;
        }
        let object = serde_json::from_slice::<Value>(&event.object.json).ok();
        let (mut all, namespace) = (self.0.write(), key.namespace().unwrap_or_default());
        let known = all.entry(namespace.to_owned()).or_default();
        let is_changed = match object.as_ref().and_then(of) {
            Some(Attachment::Pods(Some(selector))) if event.kind != EventKind::Deleted => {
                known.insert(key.clone(), selector.clone()) != Some(selector)
            }
            _ => known.remove(key).is_some(),
        };
        if known.is_empty() {
            all.remove(namespace);
        }
        is_changed
    }

    /// Returns the objects of a namespace that select the pods of a workload.
    pub(super) fn selecting(&self, namespace: &str, workload: &Value) -> Vec<TemplateKey> {
        let (all, pods) = (self.0.read(), Interpreter::pod_templates(workload));
        let selects = |selector: &Requirements| {
            pods.iter()
                .any(|pod| selector.matches_by(|key| pod["metadata"]["labels"][key].as_str()))
        };
        (all.get(namespace).into_iter().flatten())
            .filter(|(_, selector)| selects(selector))
            .map(|(key, _)| key.clone())
            .collect()
    }
}

/// Returns the `minAvailable` of a disruption budget, if that is a number of pods.
pub(crate) fn min_available(object: &Object) -> Option<i64> {
    let is_budget = (object.key.resource.group(), object.key.resource.plural())
        == ("policy", "poddisruptionbudgets");
    let budget: Value = is_budget.then(|| serde_json::from_slice(&object.json).ok())??;
    budget["spec"]["minAvailable"]
        .as_i64()
        .filter(|count| *count > 0)
}

impl Inputs {
    /// Returns the name and the [`min_available`] of a budget for the pods of a workload that is in several clusters.
    pub(super) fn counting_budget(
        &self,
        key: &TemplateKey,
        snapshot: &Snapshot<'_>,
    ) -> Option<(String, i64)> {
        let spec = &snapshot.binding.as_ref()?.spec;
        let workload = snapshot
            .template
            .filter(|_| spec.clusters.len() > 1 && is_divided(spec))?;
        let mut selecting = self
            .selectors
            .selecting(key.namespace()?, workload)
            .into_iter();
        selecting.find_map(|one| {
            Some((
                one.name().to_owned(),
                min_available(&*self.store.get(&one)?)?,
            ))
        })
    }
}
