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
    pause::{EmergencyStop, PAUSED_ANNOTATION, Stops, UNREVIEWED},
    well_known::{CONTROL_PLANE_MANAGER, NO_SCHEDULE, TAINT_UNSCHEDULABLE},
};
use serde_json::{Value, json};

const MAX_REASON_CHARS: usize = 500;
const MAX_STOPS: usize = 20;

pub(crate) struct ClusterPauses {
    pub fleet: Arc<Fleet>,
    pub registrations: Arc<ClusterIndex>,
}

/// Returns the stops after a user's write. A write that adds a stop lifts none, so that nobody overwrites a colleague's.
fn merge(mut stops: Stops, written: &Stops, user: &str) -> Result<Stops, StatusError> {
    let mut added = written.0.clone();
    added.retain(|stop| !stops.0.contains(stop));
    if added.is_empty() {
        return Ok(written.clone());
    }
    for order in added {
        let stop = EmergencyStop {
            user: user.to_owned(),
            since: Some(whole_second(clock::now())),
            reason: order.reason.chars().take(MAX_REASON_CHARS).collect(),
            fleet: order.fleet,
        };
        match stops
            .0
            .iter_mut()
            .find(|known| known.user == user && known.fleet == stop.fleet)
        {
            Some(own) if stop.reason.is_empty() || own.reason == stop.reason => {}
            Some(own) => *own = stop,
            None => stops.0.push(stop),
        }
    }
    if stops.0.len() > MAX_STOPS {
        return Err(StatusError::bad_request(format!(
            "metadata.annotations[{PAUSED_ANNOTATION}]: the cluster is paused already, and may have at most {MAX_STOPS} stops"
        )));
    }
    Ok(stops)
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
        let stops_of = |cluster: &Value| {
            let text = cluster["metadata"]["annotations"][PAUSED_ANNOTATION].as_str();
            text.map_or_default(Stops::parse)
        };
        let before = old.map_or_else(|| self.fleet.emergency_stops(), stops_of);
        let written = stops_of(new);
        let stops = if written.is_empty() && old.is_none() {
            before
        } else if user.name == CONTROL_PLANE_MANAGER {
            // A stop that has outlived a restore keeps its author and its time.
            written.clone()
        } else {
            merge(before, &written, &user.name)?
        };
        if let Some(text) = stops.encode().filter(|_| stops != written) {
            new["metadata"]["annotations"][PAUSED_ANNOTATION] = text.into();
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
