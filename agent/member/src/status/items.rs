//! Partial Node and Pod types, with only the fields that the cache needs.

use std::{
    collections::{BTreeMap, HashMap, hash_map::DefaultHasher},
    hash::{Hash, Hasher},
};

use evenkeel_interpreter::jobs;
use evenkeel_shared::{
    capacity::is_unreported_label,
    cluster::ResourceList,
    well_known::{NO_EXECUTE, NO_SCHEDULE},
};
use serde::Deserialize;

use super::requests::PodSpec;

/// The decoded fields of a Pod.
#[derive(Debug, Deserialize)]
pub struct PodItem {
    pub metadata: PodMeta,
    #[serde(default)]
    pub spec: PodSpec,
    #[serde(default)]
    pub status: PodStatus,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PodMeta {
    pub uid: String,
    pub name: String,
    pub namespace: String,
    pub deletion_timestamp: Option<String>,
    pub owner_references: Option<Vec<Owner>>,
    pub labels: Option<HashMap<String, String>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Owner {
    pub kind: String,
    pub name: String,
    pub controller: Option<bool>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct PodStatus {
    pub phase: Option<String>,
}

/// The stage of a pod's lifecycle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The pod is pending or running.
    Active,
    /// The pod is terminating, and holds its resources until it is deleted.
    Ending,
    /// The pod has succeeded or failed, and holds no resources.
    Finished,
}

/// The identity of a pod's workload. It is a short hash because the cache stores one for every pod, and it is valid only
/// within this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct WorkloadId([u8; 6]);

impl WorkloadId {
    /// Returns the identity of the named workload.
    pub(crate) fn new(namespace: &str, kind: &str, name: &str) -> Self {
        let mut hasher = DefaultHasher::new();
        (namespace, kind, name).hash(&mut hasher);
        let mut short = [0; 6];
        short.copy_from_slice(&hasher.finish().to_le_bytes()[..6]);
        Self(short)
    }
}

impl PodItem {
    pub(crate) fn phase(&self) -> Phase {
        match self.status.phase.as_deref() {
            Some("Succeeded" | "Failed") => Phase::Finished,
            _ if self.metadata.deletion_timestamp.is_some() => Phase::Ending,
            _ => Phase::Active,
        }
    }

    /// Returns the workload that controls the pod, or else the pod itself. A ReplicaSet whose name ends in the pod's
    /// `pod-template-hash` resolves to its Deployment.
    pub(crate) fn subject(&self) -> WorkloadId {
        let meta = &self.metadata;
        let label = |key: &str| meta.labels.as_ref()?.get(key).map(String::as_str);
        // The pods of many jobs have other owners in between.
        for key in jobs::pod_labels() {
            if let Some(value) = label(key) {
                return WorkloadId::new(&meta.namespace, key, value);
            }
        }
        let mut owners = meta.owner_references.iter().flatten();
        let Some(owner) = owners.find(|owner| owner.controller == Some(true)) else {
            return WorkloadId::new(&meta.namespace, "Pod", &meta.name);
        };
        let deployment = label("pod-template-hash")
            .filter(|_| owner.kind == "ReplicaSet")
            .and_then(|hash| owner.name.strip_suffix(hash)?.strip_suffix('-'));
        match deployment {
            Some(name) => WorkloadId::new(&meta.namespace, "Deployment", name),
            None => WorkloadId::new(&meta.namespace, &owner.kind, &owner.name),
        }
    }
}

/// The decoded fields of a Node.
#[derive(Debug, Deserialize)]
pub struct NodeItem {
    pub metadata: NodeMeta,
    #[serde(default)]
    pub spec: NodeSpec,
    #[serde(default)]
    pub status: NodeStatus,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct NodeMeta {
    pub name: String,
    pub labels: Option<HashMap<String, String>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct NodeSpec {
    pub unschedulable: Option<bool>,
    pub taints: Option<Vec<TaintItem>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct TaintItem {
    pub key: String,
    pub value: Option<String>,
    pub effect: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct NodeStatus {
    pub allocatable: Option<ResourceList>,
    pub conditions: Option<Vec<NodeCondition>>,
}

#[derive(Debug, Deserialize)]
pub struct NodeCondition {
    pub r#type: String,
    pub status: String,
}

/// The properties by which the scheduler distinguishes nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct NodeProfile {
    /// The node's reported topology labels.
    pub labels: BTreeMap<String, String>,
    /// The key, value and effect of each taint.
    pub taints: Vec<(String, String, String)>,
    pub unschedulable: bool,
}

impl AsRef<Self> for NodeProfile {
    fn as_ref(&self) -> &Self {
        self
    }
}

/// Taints with these prefixes only mirror a node's conditions and `unschedulable`, so they are ignored.
const CONDITION_TAINT_PREFIXES: [&str; 2] =
    ["node.kubernetes.io/", "node.cloudprovider.kubernetes.io/"];

impl NodeItem {
    pub(crate) fn is_ready(&self) -> bool {
        let mut conditions = self.status.conditions.iter().flatten();
        conditions.any(|condition| condition.r#type == "Ready" && condition.status == "True")
    }

    /// Returns what distinguishes nodes within a cell: all labels that can be reported, and the taints for node conditions.
    pub(super) fn pool_profile(&self) -> NodeProfile {
        let labels = self.metadata.labels.iter().flatten();
        let conditions = self.spec.taints.iter().flatten().filter(|taint| {
            taint.effect == NO_SCHEDULE
                && taint.key != "node.kubernetes.io/unschedulable"
                && (CONDITION_TAINT_PREFIXES.iter()).any(|prefix| taint.key.starts_with(prefix))
        });
        NodeProfile {
            labels: labels
                .filter(|(key, _)| !is_unreported_label(key))
                .map(|(key, value)| (key.clone(), value.clone()))
                .collect(),
            taints: conditions
                .map(|taint| (taint.key.clone(), String::new(), taint.effect.clone()))
                .collect(),
            unschedulable: false,
        }
    }

    /// Returns the node's profile, restricted to these labels.
    pub(crate) fn looks<'a>(&self, labels: impl Iterator<Item = &'a str>) -> NodeProfile {
        let own = self.metadata.labels.as_ref();
        let labels = labels
            .filter_map(|key| Some((key.to_owned(), own?.get(key)?.clone())))
            .collect();
        let repels_pods = |taint: &&TaintItem| {
            [NO_SCHEDULE, NO_EXECUTE].contains(&taint.effect.as_str())
                && !CONDITION_TAINT_PREFIXES
                    .iter()
                    .any(|state| taint.key.starts_with(state))
        };
        let taints = self.spec.taints.iter().flatten().filter(repels_pods);
        let mut taints: Vec<_> = taints
            .map(|taint| {
                let value = taint.value.clone().unwrap_or_default();
                (taint.key.clone(), value, taint.effect.clone())
            })
            .collect();
        taints.sort();
        NodeProfile {
            labels,
            taints,
            unschedulable: self.spec.unschedulable == Some(true),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_pod_belongs_to_its_controller() {
        let pod = |owner: serde_json::Value, hash: Option<&str>| -> WorkloadId {
            let item: PodItem = serde_json::from_value(json!({
                "metadata": {"uid": "u", "name": "p", "namespace": "n", "ownerReferences": owner,
                    "labels": {"app": "web", "pod-template-hash": hash.unwrap_or_default()}},
            }))
            .unwrap();
            item.subject()
        };
        let by = |kind: &str, name: &str, controls: bool| json!([{"kind": kind, "name": name, "controller": controls}]);
        let table = [
            (
                by("ReplicaSet", "web-5d9", true),
                Some("5d9"),
                ("Deployment", "web"),
            ),
            (
                by("ReplicaSet", "web-5d9", true),
                None,
                ("ReplicaSet", "web-5d9"),
            ),
            (
                by("ReplicaSet", "web", true),
                Some("5d9"),
                ("ReplicaSet", "web"),
            ),
            (by("StatefulSet", "db", true), None, ("StatefulSet", "db")),
            (by("StatefulSet", "db", false), None, ("Pod", "p")),
            (json!(null), None, ("Pod", "p")),
        ];
        for (owner, hash, (kind, name)) in table {
            assert_eq!(
                pod(owner.clone(), hash),
                WorkloadId::new("n", kind, name),
                "{owner}"
            );
        }
    }

    #[test]
    fn the_pod_of_a_job_set_belongs_to_that_and_not_to_its_job() {
        let pod: PodItem = serde_json::from_value(json!({"metadata": {
            "namespace": "n", "labels": {"jobset.sigs.k8s.io/jobset-name": "train"},
            "ownerReferences": [{"kind": "Job", "name": "train-workers-0", "controller": true}],
        }}))
        .unwrap();
        let job_set = json!({"apiVersion": "jobset.x-k8s.io/v1alpha2", "kind": "JobSet", "metadata": {"namespace": "n", "name": "train"}});
        let work = serde_json::from_value(
            json!({"metadata": {}, "spec": {"workload": {"manifests": [job_set]}}}),
        )
        .unwrap();
        assert_eq!(
            crate::status::pod_locations::subject_of(&work),
            Some(pod.subject())
        );
    }

    #[test]
    fn condition_taints_are_not_part_of_the_profile() {
        let node: NodeItem = serde_json::from_value(json!({
            "metadata": {"name": "n", "labels": {"zone": "a", "other": "x"}},
            "spec": {"unschedulable": true, "taints": [
                {"key": "node.kubernetes.io/unreachable", "effect": "NoExecute", "timeAdded": "2026-01-01T00:00:00Z"},
                {"key": "soft", "effect": "PreferNoSchedule"},
                {"key": "gpu", "value": "true", "effect": "NoSchedule"},
            ]},
        }))
        .unwrap();
        let looks = node.looks(["zone", "arch"].into_iter());
        assert_eq!(looks.labels, BTreeMap::from([("zone".into(), "a".into())]));
        assert_eq!(
            looks.taints,
            [("gpu".into(), "true".into(), "NoSchedule".into())]
        );
        assert!(looks.unschedulable);
    }
}
