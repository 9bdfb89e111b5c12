//! Refuses to uncordon a Cluster that a controller keeps drained. It would drain it again, and the workloads would move in and out.

use evenkeel_api::{
    auth::{Admission, Attributes, UserInfo},
    status::StatusError,
};
use evenkeel_control_plane_common::maintenance::HOSTED_TAINTS;
use evenkeel_shared::{
    upgrade::TAINTS_ANNOTATION,
    well_known::{CONTROL_PLANE_MANAGER, TAINT_DRAIN, TAINT_UNSCHEDULABLE},
};
use http::StatusCode;
use serde_json::Value;

use super::json::items;

/// The annotation of each controller that drains, who that is, and how a user ends its drain.
const DRAINERS: [(&str, &str, &str); 2] = [
    (
        TAINTS_ANNOTATION,
        "a FleetUpgrade",
        "set its spec.evacuate to false, or delete it",
    ),
    (
        HOSTED_TAINTS,
        "the deletion of its HostedCluster",
        "to keep the cluster, set the HostedCluster's spec.deletionPolicy to Retain",
    ),
];

pub(crate) struct HeldDrains;

impl Admission for HeldDrains {
    fn admit(
        &self,
        user: &UserInfo,
        attributes: &Attributes,
        old: Option<&Value>,
        new: Option<&mut Value>,
    ) -> Result<(), StatusError> {
        let is_cluster =
            attributes.group == "cluster.karmada.io" && attributes.resource == "clusters";
        if !is_cluster || !attributes.subresource.is_empty() || user.name == CONTROL_PLANE_MANAGER {
            return Ok(());
        }
        let (Some(old), Some(new)) = (old, new) else {
            return Ok(());
        };
        let has_taint = |cluster: &Value, key: &str| {
            items(&cluster["spec"]["taints"]).any(|(_, taint)| taint["key"] == key)
        };
        let is_uncordoned = [TAINT_UNSCHEDULABLE, TAINT_DRAIN]
            .iter()
            .any(|key| has_taint(old, key) && !has_taint(new, key));
        for (annotation, drainer, remedy) in DRAINERS {
            if is_uncordoned && old["metadata"]["annotations"][annotation].is_string() {
                let message = format!(
                    "{drainer} keeps cluster/{} drained; {remedy}",
                    attributes.name
                );
                return Err(StatusError::new(
                    StatusCode::FORBIDDEN,
                    "Forbidden",
                    message,
                ));
            }
        }
        Ok(())
    }
}
