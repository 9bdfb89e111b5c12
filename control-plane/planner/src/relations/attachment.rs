//! Finds the workloads of an object that names them, instead of being named by them.

use std::collections::BTreeMap;

use evenkeel_placement::selector::Requirements;
use evenkeel_shared::key::Key;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use serde::Deserialize as _;
use serde_json::Value;

use super::{index::selectors::selects_pods_of, subject::Subject};
use crate::{input::Snapshot, objects::binding::is_divided};

/// How an object names its workloads.
pub(super) enum Attachment<'a> {
    /// By the labels of their pods. `None` selects no pod.
    Pods(Option<Requirements>),
    /// By the kind and the name in a `scaleTargetRef`.
    Scale(&'a Value),
}

impl<'a> Attachment<'a> {
    /// Returns the attachment of a Service, a disruption budget, a NetworkPolicy or an autoscaler.
    pub(super) fn of(object: &'a Value) -> Option<Self> {
        let spec = &object["spec"];
        let group = evenkeel_render::template::group_of(object["apiVersion"].as_str()?);
        match (group, object["kind"].as_str()?) {
            ("", "Service") => {
                let pairs = BTreeMap::deserialize(&spec["selector"]).unwrap_or_default();
                if pairs.is_empty() {
                    return Some(Self::Pods(None));
                }
                Some(Self::Pods(Some(Requirements::of_pairs(&pairs))))
            }
            ("autoscaling", "HorizontalPodAutoscaler") => {
                Some(Self::Scale(&spec["scaleTargetRef"]))
            }
            ("policy", "PodDisruptionBudget") => {
                let selector = LabelSelector::deserialize(&spec["selector"]).ok();
                Some(Self::Pods(selector.as_ref().map(Requirements::of_selector)))
            }
            ("networking.k8s.io", "NetworkPolicy") => {
                // Without a selector, a NetworkPolicy applies to all pods.
                let selector = LabelSelector::deserialize(&spec["podSelector"]).unwrap_or_default();
                Some(Self::Pods(Some(Requirements::of_selector(&selector))))
            }
            _ => None,
        }
    }

    pub(super) fn applies_to(&self, workload: &Value) -> bool {
        match self {
            Self::Pods(None) => false,
            Self::Pods(Some(selector)) => selects_pods_of(selector, workload),
            Self::Scale(target) => {
                target["kind"] == workload["kind"] && target["name"] == workload["metadata"]["name"]
            }
        }
    }
}

/// Returns the selector of an object that selects pods.
pub fn pod_selector(object: &Value) -> Option<Requirements> {
    match Attachment::of(object)? {
        Attachment::Pods(selector) => selector,
        Attachment::Scale(_) => None,
    }
}

pub fn is_disruption_budget(key: &Key) -> bool {
    (key.resource.group(), key.resource.plural()) == ("policy", "poddisruptionbudgets")
}

/// Returns the `minAvailable` of a disruption budget, if that is a number of pods.
pub fn min_available(budget: &Value) -> Option<i64> {
    budget["spec"]["minAvailable"]
        .as_i64()
        .filter(|count| *count > 0)
}

/// Returns the name and the [`min_available`] of a budget for the pods of a divided workload. Each cluster counts that number for
/// itself, so it may block every drain of a node.
pub(super) fn counting_budget(
    subject: Subject<'_>,
    snapshot: &Snapshot<'_>,
) -> Option<(String, i64)> {
    let spec = &snapshot.binding.as_ref()?.spec;
    if spec.clusters.len() < 2 || !is_divided(spec) {
        return None;
    }
    let selectors = &subject.source.index().selectors;
    let selecting = selectors.selecting(subject.key.namespace()?, snapshot.template?);
    selecting
        .into_iter()
        .filter(is_disruption_budget)
        .find_map(|budget| {
            let count = min_available(&subject.template(&budget)?)?;
            Some((budget.name().to_owned(), count))
        })
}
