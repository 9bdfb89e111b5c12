//! Records who has paused a Cluster, and keeps new work from a Cluster that appears during a stop or unknown to the store.

use std::sync::Arc;

use evenkeel_api::{
    auth::{Admission, Attributes, UserInfo},
    status::StatusError,
};
use evenkeel_control_plane_common::{cache::fleet::Fleet, clock};
use evenkeel_control_plane_identity::registration::ClusterIndex;
use evenkeel_shared::{
    condition::whole_second,
    identity::{AGENT_VERSION_ANNOTATION, AGENTS_GROUP},
    pause::{EmergencyStop, PAUSED_ANNOTATION, UNREVIEWED},
    well_known::{CONTROL_PLANE_MANAGER, NO_SCHEDULE, TAINT_UNSCHEDULABLE},
};
use serde_json::{Value, json};

const MAX_REASON_CHARS: usize = 500;

pub(crate) struct ClusterPauses {
    pub fleet: Arc<Fleet>,
    pub registrations: Arc<ClusterIndex>,
}

impl Admission for ClusterPauses {
    fn admit(
        &self,
        user: &UserInfo,
        attributes: &Attributes,
        old: Option<&Value>,
        new: Option<&mut Value>,
    ) -> Result<(), StatusError> {
        let is_cluster = attributes.group == "cluster.karmada.io"
            && attributes.resource == "clusters"
            && attributes.subresource.is_empty();
        let Some(new) = new.filter(|_| is_cluster) else {
            return Ok(());
        };
        let stop_of = |cluster: &Value| {
            cluster["metadata"]["annotations"][PAUSED_ANNOTATION]
                .as_str()
                .map(EmergencyStop::parse)
        };
        let stop = match stop_of(new) {
            // A stop that has outlived a restore keeps its author and its time.
            Some(_) if user.name == CONTROL_PLANE_MANAGER => None,
            Some(stop) if old.and_then(stop_of).as_ref() != Some(&stop) => Some(EmergencyStop {
                user: user.name.clone(),
                since: Some(whole_second(clock::now())),
                reason: stop.reason.chars().take(MAX_REASON_CHARS).collect(),
                fleet: stop.fleet,
            }),
            None if old.is_none() => self.fleet.emergency_stop(),
            _ => None,
        };
        if let Some(stop) = stop {
            new["metadata"]["annotations"][PAUSED_ANNOTATION] = json!(stop).to_string().into();
        }
        if old.is_none() && self.is_unknown(user, &attributes.name, new) {
            let mut taints = new["spec"]["taints"]
                .as_array()
                .cloned()
                .unwrap_or_default();
            taints.retain(|taint| taint["key"] != TAINT_UNSCHEDULABLE);
            taints.push(
                json!({"key": TAINT_UNSCHEDULABLE, "value": UNREVIEWED, "effect": NO_SCHEDULE}),
            );
            new["spec"]["taints"] = taints.into();
        }
        Ok(())
    }
}

impl ClusterPauses {
    /// Returns whether an agent creates its Cluster with a certificate that the store has no request for. Only Evenkeel's agent
    /// names its version, and other clients may have their certificates from elsewhere.
    fn is_unknown(&self, user: &UserInfo, name: &str, cluster: &Value) -> bool {
        !cluster["metadata"]["annotations"][AGENT_VERSION_ANNOTATION].is_null()
            && user.is_in(AGENTS_GROUP)
            && user
                .extra
                .contains_key("authentication.kubernetes.io/credential-id")
            && !self.registrations.has_joined(name)
    }
}
