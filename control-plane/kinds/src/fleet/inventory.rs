//! The SIG Multicluster cluster inventory API, in both versions in use, and Open Cluster Management's PlacementDecision.

use std::sync::Arc;

use evenkeel_api::kind::{Cell, Kind, Storage, VirtualResource};
use serde_json::Value;

use crate::{
    column::{CREATED, custom, shown},
    json::{condition, items, text},
    status,
};

const GROUP: &str = "multicluster.x-k8s.io";
const VERSIONS: [&str; 2] = ["v1alpha2", "v1alpha1"];

/// Returns the ClusterProfile kind in each version.
pub(crate) fn profiles() -> Vec<Kind> {
    let kind = |version| Kind {
        columns: vec![
            shown("Manager", "string", "The cluster manager.", |object, _| {
                text(object, "/spec/clusterManager/name").into()
            }),
            shown(
                "Version",
                "string",
                "The cluster's Kubernetes version.",
                |object, _| text(object, "/status/version/kubernetes").into(),
            ),
            shown(
                "Healthy",
                "string",
                "Whether the cluster's control plane is healthy.",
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

/// Returns the PlacementDecision kinds of both API groups. They are virtual resources, computed from bindings.
pub fn decisions(inventory: &Arc<dyn VirtualResource>, ocm: Arc<dyn VirtualResource>) -> Vec<Kind> {
    let kind = |group, version, source| Kind {
        columns: vec![
            shown(
                "Clusters",
                "integer",
                "The number of selected clusters.",
                |object, _| {
                    let own = items(object, "/decisions").len();
                    (own + items(object, "/status/decisions").len()).into()
                },
            ),
            custom("Age", "date", 0, CREATED, Cell::Age),
        ],
        storage: Storage::Derived(source),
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
