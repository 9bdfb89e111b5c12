//! Kubernetes version rules of the simulated cloud.

use std::ops::RangeInclusive;

use serde_json::Value;

use super::document::items;

/// The supported minor versions.
const MINORS: RangeInclusive<u32> = 30..=36;
/// The version of a cluster that requests none.
pub(super) const DEFAULT: &str = "1.34";

/// Parses the minor version.
pub(super) fn minor(version: &str) -> Option<u32> {
    version.strip_prefix("1.")?.split('.').next()?.parse().ok()
}

/// Returns the supported minor versions, such as `1.34`.
pub(super) fn offered() -> impl Iterator<Item = String> {
    MINORS.map(|minor| format!("1.{minor}"))
}

/// Returns the version that a cluster's API server reports, from the cluster's state at any provider.
pub fn of_api_server(state: &Value) -> Option<String> {
    let pointers = [
        "/cluster/version",
        "/properties/currentKubernetesVersion",
        "/currentMasterVersion",
    ];
    let version = pointers.iter().find_map(|at| state.pointer(at)?.as_str())?;
    Some(format!("v{}", with_patch_version(version)))
}

/// A node pool with the version that its nodes run, and the label that names it on them.
pub struct Pool {
    pub label: &'static str,
    pub name: String,
    pub kubelet: String,
}

/// Returns the pools in a cluster's state at any provider.
pub fn pools(state: &Value) -> Vec<Pool> {
    let groups = state["nodegroups"]
        .as_object()
        .into_iter()
        .flat_map(|all| all.values());
    let eks = groups.map(|one| {
        (
            "eks.amazonaws.com/nodegroup",
            &one["nodegroupName"],
            &one["version"],
        )
    });
    let aks = (items(&state["properties"]["agentPoolProfiles"]).iter()).map(|one| {
        (
            "kubernetes.azure.com/agentpool",
            &one["name"],
            &one["currentOrchestratorVersion"],
        )
    });
    let gke = (items(&state["nodePools"]).iter()).map(|one| {
        (
            "cloud.google.com/gke-nodepool",
            &one["name"],
            &one["version"],
        )
    });
    let pool = |(label, name, version): (_, &Value, &Value)| {
        Some(Pool {
            label,
            name: name.as_str()?.to_owned(),
            kubelet: format!("v{}", with_patch_version(version.as_str()?)),
        })
    };
    eks.chain(aks).chain(gke).filter_map(pool).collect()
}

/// Returns whether a pool's version is more than `skew` minor versions behind that of its control plane.
pub(super) fn is_behind(version: &Value, control_plane: &str, skew: u32) -> bool {
    (version.as_str().and_then(minor)).is_some_and(|own| Some(own + skew) < minor(control_plane))
}

/// Returns whether the version is supported.
pub(super) fn is_known(version: &str) -> bool {
    minor(version).is_some_and(|minor| MINORS.contains(&minor))
}

/// Returns whether a pool's minor version is newer than its control plane's.
pub(super) fn is_ahead(version: &Value, control_plane: &Value) -> bool {
    let minor = |version: &Value| minor(version.as_str()?);
    minor(version) > minor(control_plane)
}

/// Adds the patch version if it is missing: `1.34` becomes `1.34.7`.
pub(super) fn with_patch_version(version: &str) -> String {
    if version.split('.').count() > 2 {
        version.to_owned()
    } else {
        format!("{version}.7")
    }
}
