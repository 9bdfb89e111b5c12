//! The agent's desired Cluster status, and the minimal merge patch that sets it.
//!
//! The patch contains only the agent's own fields. A merge patch replaces the whole list of conditions, so a patch that changes
//! them is conditional on the resourceVersion from which other controllers' conditions were read.

use evenkeel_shared::{
    cluster::{ApiEnablement, Cluster, ClusterStatus, NodeSummary, ResourceSummary},
    condition,
    well_known::{COMPLETE_API_ENABLEMENTS, REASON_COMPLETE},
};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use serde_json::{Map, Value, json};

use super::apis::DiscoveredApis;

/// The status fields that the agent owns. A field that is `None` is not known yet, and keeps its current value.
#[derive(Clone, Debug, Default)]
pub struct StatusReport {
    pub ready: Option<Condition>,
    pub complete: Option<Condition>,
    pub version: Option<String>,
    pub apis: Option<Vec<ApiEnablement>>,
    pub nodes: Option<NodeSummary>,
    pub resources: Option<ResourceSummary>,
}

/// Returns the CompleteAPIEnablements condition.
pub(crate) fn complete(catalogue: &DiscoveredApis, now: Timestamp) -> Condition {
    let reason = catalogue.completeness();
    let (status, message) = if reason == REASON_COMPLETE {
        ("True", "collected the complete API list".to_owned())
    } else {
        let unread: Vec<_> = catalogue.unread().collect();
        let message = if unread.is_empty() {
            "collected an empty API list".to_owned()
        } else {
            format!("API discovery failed for: {}", unread.join(", "))
        };
        ("False", message)
    };
    condition::new(COMPLETE_API_ENABLEMENTS, status, reason, &message, now)
}

impl StatusReport {
    /// Returns the merge patch for `/status`, or `None` if nothing changes.
    pub fn patch(&self, cluster: &Cluster) -> Option<Value> {
        let nothing = ClusterStatus::default();
        let current = cluster.status.as_ref().unwrap_or(&nothing);
        let mut status = Map::new();
        let mut conditions = current.conditions.clone();
        let mut changed = false;
        for desired in [&self.ready, &self.complete].into_iter().flatten() {
            changed |= condition::set(&mut conditions, desired.clone());
        }
        let mut patch = Map::new();
        if changed {
            status.insert("conditions".to_owned(), json!(conditions));
            let version = &cluster.metadata.resource_version;
            patch.insert("metadata".to_owned(), json!({ "resourceVersion": version }));
        }
        let mut field = |name: &str, current: Value, desired: Option<Value>| {
            let Some(desired) = desired else { return };
            if let Some(difference) = difference(&current, &desired) {
                status.insert(name.to_owned(), difference);
            }
        };
        let version = self.version.as_ref().map(|version| json!(version));
        field(
            "kubernetesVersion",
            json!(current.kubernetes_version),
            version,
        );
        let apis = self.apis.as_ref().map(|apis| json!(apis));
        field("apiEnablements", json!(current.api_enablements), apis);
        let nodes = self.nodes.as_ref().map(|nodes| json!(nodes));
        field("nodeSummary", json!(current.node_summary), nodes);
        let resources = self.resources.as_ref().map(|resources| json!(resources));
        field(
            "resourceSummary",
            json!(current.resource_summary),
            resources,
        );
        if status.is_empty() {
            return None;
        }
        patch.insert("status".to_owned(), Value::Object(status));
        Some(Value::Object(patch))
    }
}

/// Returns the merge patch from one value to another, or `None` if they are equal.
fn difference(from: &Value, to: &Value) -> Option<Value> {
    if from == to {
        return None;
    }
    let (Value::Object(old), Value::Object(new)) = (from, to) else {
        return Some(to.clone());
    };
    let mut patch = Map::new();
    for name in old.keys().filter(|name| !new.contains_key(*name)) {
        patch.insert(name.clone(), Value::Null);
    }
    for (name, value) in new {
        match old.get(name) {
            None => {
                patch.insert(name.clone(), value.clone());
            }
            Some(old) => {
                if let Some(difference) = difference(old, value) {
                    patch.insert(name.clone(), difference);
                }
            }
        }
    }
    Some(Value::Object(patch))
}

#[cfg(test)]
mod tests {
    use evenkeel_shared::health::{self, Observation, debounce::Decision};

    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    fn cluster(status: &Value) -> Cluster {
        serde_json::from_value(json!({
            "metadata": {"name": "m1", "resourceVersion": "7"},
            "spec": {},
            "status": status,
        }))
        .unwrap()
    }

    fn healthy(now: i64) -> StatusReport {
        StatusReport {
            ready: Some(health::ready_condition(
                &Observation::Healthy,
                Decision::Publish,
                None,
                at(now),
            )),
            version: Some("v1.36.2".into()),
            nodes: Some(NodeSummary {
                total_num: 3,
                ready_num: 3,
            }),
            ..StatusReport::default()
        }
    }

    #[test]
    fn nothing_is_written_when_nothing_changed() {
        let patch = healthy(0).patch(&cluster(&json!(null))).unwrap();
        let written = cluster(&patch["status"]);
        assert_eq!(healthy(500).patch(&written), None);
    }

    #[test]
    fn fields_of_other_controllers_are_preserved() {
        let others = cluster(&json!({
            "remedyActions": ["TrafficControl"],
            "conditions": [{"type": "ServiceDomainNameResolutionReady", "status": "False", "reason": "x",
                            "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"}],
        }));
        let patch = healthy(0).patch(&others).unwrap();
        assert_eq!(patch["status"].get("remedyActions"), None);
        assert_eq!(patch["status"]["conditions"].as_array().unwrap().len(), 2);
        assert_eq!(patch["metadata"]["resourceVersion"], "7");
    }

    #[test]
    fn a_resource_that_is_gone_is_removed() {
        let mut report = healthy(0);
        report.resources =
            Some(serde_json::from_value(json!({"allocatable": {"cpu": "4"}})).unwrap());
        let old =
            cluster(&json!({"resourceSummary": {"allocatable": {"cpu": "4", "x.io/gpu": "1"}}}));
        let patch = report.patch(&old).unwrap();
        assert_eq!(
            patch["status"]["resourceSummary"],
            json!({"allocatable": {"x.io/gpu": null}})
        );
    }

    #[test]
    fn a_patch_without_conditions_has_no_precondition() {
        let patch = healthy(0).patch(&cluster(&json!(null))).unwrap();
        let mut report = healthy(9);
        report.nodes = Some(NodeSummary {
            total_num: 4,
            ready_num: 3,
        });
        let patch = report.patch(&cluster(&patch["status"])).unwrap();
        assert_eq!(patch, json!({"status": {"nodeSummary": {"totalNum": 4}}}));
    }
}
