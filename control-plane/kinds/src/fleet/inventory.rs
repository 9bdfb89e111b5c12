//! The cluster inventory API, in both versions that clients use, and the decisions of Open Cluster Management.

use std::sync::Arc;

use evenkeel_api::kind::{Cell, Derivation, Kind, Storage};
use serde_json::Value;

use crate::{
    column::{CREATED, custom, shown},
    json::{condition, items, text},
    status,
};

const GROUP: &str = "multicluster.x-k8s.io";
const VERSIONS: [&str; 2] = ["v1alpha2", "v1alpha1"];

/// ClusterProfile.
pub fn profiles() -> Vec<Kind> {
    let kind = |version| Kind {
        columns: vec![
            shown("Manager", "string", "Who keeps it.", |object, _| {
                text(object, "/spec/clusterManager/name").into()
            }),
            shown(
                "Version",
                "string",
                "Of the cluster's Kubernetes.",
                |object, _| text(object, "/status/version/kubernetes").into(),
            ),
            shown(
                "Healthy",
                "string",
                "Whether its control plane is well.",
                |object, _| {
                    let healthy = condition(object, "ControlPlaneHealthy");
                    healthy.map_or(Value::Null, |healthy| healthy["status"].clone())
                },
            ),
            custom("Age", "date", 0, CREATED, Cell::Age),
        ],
        subresources: vec![status()],
        categories: &["multicluster"],
        ..Kind::new(
            GROUP,
            version,
            "ClusterProfile",
            "clusterprofiles",
            "clusterprofile",
        )
    };
    VERSIONS.map(kind).into()
}

/// PlacementDecision of both groups, made of bindings.
pub fn decisions(inventory: &Arc<dyn Derivation>, ocm: Arc<dyn Derivation>) -> Vec<Kind> {
    let kind = |group, version, made| Kind {
        columns: vec![
            shown(
                "Clusters",
                "integer",
                "How many clusters it names.",
                |object, _| {
                    let own = items(object, "/decisions").len();
                    (own + items(object, "/status/decisions").len()).into()
                },
            ),
            custom("Age", "date", 0, CREATED, Cell::Age),
        ],
        storage: Storage::Derived(made),
        ..Kind::new(
            group,
            version,
            "PlacementDecision",
            "placementdecisions",
            "placementdecision",
        )
    };
    let mut kinds: Vec<Kind> = VERSIONS
        .map(|version| kind(GROUP, version, Arc::clone(inventory)))
        .into();
    kinds.push(kind("cluster.open-cluster-management.io", "v1beta1", ocm));
    kinds
}
