//! The record on a Work. What the agent has to know is in annotations of its own.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct WorkMemory {
    /// Since when the Work asks for more replicas than the binding assigns to its cluster.
    pub handover_since: Option<Timestamp>,
    /// Whether it replaces a Work whose deletion was cancelled, so that its object may serve before the agent has first reported.
    pub is_successor: bool,
    /// For a StatefulSet: the replicas of its template. A shrink beyond their decrease is a move.
    pub template_replicas: Option<i32>,
    /// For a Job: its share of the completions before overrides.
    pub completions: Option<i64>,
    /// For a paused Deployment: an earlier generation of the template from which on it has had the same pod template.
    pub same_pods_since: Option<i64>,
    /// `Kind/name` of what earlier manifests have named, oldest first. Old pods may still use those.
    pub former_dependencies: Vec<String>,
    /// The digests of earlier contents, oldest first. A return to one is a rollback, and waits for no `dependsOn`.
    pub earlier_contents: Vec<String>,
    /// What the pods of a staged workload read at their start, by its kind, its name and its keys.
    pub configuration: BTreeMap<String, Configuration>,
    /// How the object fared when it last had the stable revision.
    #[serde(flatten)]
    pub baseline: Baseline,
    /// Set while a hold, and not the policy, suspends the Work. The passes do not see that suspension.
    pub held: Option<HeldWork>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Baseline {
    /// Whether a Service or an Ingress had no address.
    pub lacked_address: bool,
    /// Whether a DaemonSet matched a node.
    pub had_pods: bool,
    /// Why an object without pods was unhealthy.
    pub was_unhealthy: Option<String>,
    /// Why the pods did not run.
    pub was_degraded: Option<String>,
}

/// A Work that has changed during a hold.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct HeldWork {
    /// The images of its last manifest before the hold, or `None` if it was created during the hold.
    pub images_before: Option<Vec<String>>,
}

/// What pods read of one ConfigMap or Secret at their start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Configuration {
    pub kind: String,
    pub name: String,
    /// The RolloutSnapshot of the object that the manifest is up to date with.
    pub snapshot: String,
    /// The keyed digests of the data: when the Work first read it, and now.
    pub first: String,
    pub current: String,
}
