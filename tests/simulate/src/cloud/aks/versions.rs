//! The rules of AKS for versions: support plans, skew, and the end of operating systems.

use serde_json::{Value, json};

use super::{CloudResponse, aks_error};
use crate::cloud::{
    document::items,
    version::{is_behind, minor, offered},
};

const LONG_TERM: &str = "AKSLongTermSupport";
/// The lowest minor version that has support without the plan [`LONG_TERM`].
const LOWEST_OFFICIAL: u32 = 32;
const MAX_SKEW: u32 = 3;

pub(super) fn list() -> Value {
    let describe = |version: String| {
        let official = (minor(&version) >= Some(LOWEST_OFFICIAL)).then_some("KubernetesOfficial");
        json!({"version": version, "capabilities": {"supportPlan": official.into_iter().chain([LONG_TERM]).collect::<Vec<_>>()}})
    };
    json!({"values": offered().map(describe).collect::<Vec<_>>()})
}

/// Validates the change of a cluster's version that the properties `desired` ask for, and returns its provisioning state.
pub(super) fn check_upgrade(
    current: &Value,
    desired: &Value,
    version: &Value,
) -> Result<&'static str, CloudResponse> {
    let (before, after) = (
        current["kubernetesVersion"].as_str().unwrap_or_default(),
        version.as_str().unwrap_or_default(),
    );
    if before == after {
        return Ok("Updating");
    }
    let (from, to) = (
        minor(before).unwrap_or_default(),
        minor(after).unwrap_or_default(),
    );
    let has_long_term = current["supportPlan"] == LONG_TERM;
    let pools = items(&desired["agentPoolProfiles"]);
    let is_full = pools
        .iter()
        .all(|pool| pool["orchestratorVersion"] == *version);
    let leaves_unsupported = !has_long_term && from < to && to == LOWEST_OFFICIAL && is_full;
    // AKS uses the same error code for a busy cluster. Only the HTTP status differs.
    if !(to == from || to == from + 1 || leaves_unsupported) {
        let verb = if to < from {
            "Downgrading"
        } else {
            "Upgrading"
        };
        return Err(aks_error(
            400,
            "OperationNotAllowed",
            &format!("{verb} Kubernetes version {before} to {after} is not allowed."),
        ));
    }
    if to > from && to < LOWEST_OFFICIAL && !has_long_term {
        return Err(aks_error(
            400,
            "K8sVersionNotSupported",
            &format!("Version {after} needs the support plan {LONG_TERM}."),
        ));
    }
    if pools
        .iter()
        .any(|pool| is_behind(&pool["orchestratorVersion"], after, MAX_SKEW))
    {
        return Err(aks_error(
            400,
            "NodePoolMcVersionIncompatible",
            "A node pool would be more than three minor versions behind.",
        ));
    }
    Ok("Upgrading")
}

/// Rejects a pool whose operating system has ended before its version.
pub(super) fn check_system(pool: &Value) -> Result<(), CloudResponse> {
    let last = match pool["osSKU"].as_str() {
        Some("Windows2019") => 32,
        Some("Ubuntu2204" | "AzureLinux3" | "Windows2022") => 36,
        _ => return Ok(()),
    };
    if pool["orchestratorVersion"].as_str().and_then(minor) > Some(last) {
        return Err(aks_error(
            400,
            "InvalidParameter",
            &format!("The osSKU {} ends with 1.{last}.", pool["osSKU"]),
        ));
    }
    Ok(())
}
