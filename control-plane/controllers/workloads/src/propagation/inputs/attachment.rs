//! Finds the workloads of an object that names them, instead of being named by them.

use std::collections::BTreeMap;

use evenkeel_interpreter::Interpreter;
use evenkeel_placement::selector::Requirements;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use serde::Deserialize as _;
use serde_json::Value;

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
