//! Keeps workloads out of a namespace that lacks its labels, on which Pod Security, meshes and network policies depend.

use evenkeel_shared::well_known::AGENT_MANAGER;
use serde_json::Value;

use super::status::{ApplyOutcome, ManifestResult};
use crate::{
    client::RequestError,
    deliver::member::pod_security,
    deliver::object::{
        managed_fields,
        manifest::{ObjectKey, without_tracking_metadata},
        ownership::is_managed,
    },
};

/// The result of the last reconcile of a Namespace's Work.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NamespaceState {
    pub name: String,
    /// Why the Namespace is not applied.
    failure: Option<String>,
    /// Whether it lacks labels or annotations for which the member has no values of its own.
    is_bare: bool,
    /// Whether the objects in it report the failure.
    is_reported: bool,
    /// The Pod Security level without which no workload is written.
    required_level: Option<String>,
}

impl NamespaceState {
    /// Returns the state after an apply. `has_conflicts` means that all was applied but for the member's own values.
    pub(crate) fn of(
        manifest: &Value,
        result: &ManifestResult,
        has_conflicts: bool,
    ) -> Option<Self> {
        let key = result.key.as_ref().filter(|key| key.rank() == 0)?;
        let metadata = &without_tracking_metadata(manifest.clone())["metadata"];
        let mut keys = ["labels", "annotations"]
            .into_iter()
            .filter_map(|field| metadata[field].as_object())
            .flatten();
        let failure = result.outcome.failure();
        let is_incomplete =
            failure.is_some() && keys.any(|(key, _)| key != "kubernetes.io/metadata.name");
        Some(Self {
            name: key.name.clone(),
            failure: failure.map(|why| format!("{key} is not applied: {why}")),
            is_bare: is_incomplete && !has_conflicts,
            is_reported: is_incomplete && !matches!(result.outcome, ApplyOutcome::Unavailable(_)),
            required_level: pod_security::required_level(manifest).map(str::to_owned),
        })
    }

    pub(crate) fn failure(&self) -> Option<&str> {
        self.failure.as_deref()
    }

    /// Returns what the objects in the namespace report about it.
    pub(crate) fn difference(&self) -> Option<&str> {
        if !self.is_reported {
            return None;
        }
        self.failure()
    }

    /// Returns why an object may not be created.
    pub(crate) fn obstacle(&self, key: &ObjectKey) -> Option<&str> {
        if !self.is_bare || !self.may_get_pods_from(key) {
            return None;
        }
        self.failure()
    }

    /// Returns the Pod Security level that the member has to enforce before an object is written.
    pub(crate) fn level_for(&self, key: &ObjectKey) -> Option<&str> {
        if !self.may_get_pods_from(key) {
            return None;
        }
        self.required_level.as_deref()
    }

    fn may_get_pods_from(&self, key: &ObjectKey) -> bool {
        let may_run_pods = match key.group_version().0 {
            "" => matches!(key.kind.as_str(), "Pod" | "ReplicationController"),
            "autoscaling" | "policy" => false,
            group => !group.ends_with(".k8s.io"),
        };
        may_run_pods && key.namespace == self.name
    }
}

/// Returns the field manager for a shared namespace. Under the same one, the agents of two Clusters would remove each other's labels.
/// An agent goes on with the plain name if that has applied the namespace before, so that it can change what it wrote then.
pub(crate) fn shared_manager(live: Option<&Value>, cluster_uid: &str) -> String {
    let own = format!("{AGENT_MANAGER}-{cluster_uid}");
    let has_plain_name = live.is_some_and(|live| {
        !is_managed(live)
            && managed_fields::was_applied(live)
            && managed_fields::entries(live)
                .iter()
                .all(|entry| entry["manager"] != own)
    });
    if has_plain_name {
        AGENT_MANAGER.to_owned()
    } else {
        own
    }
}

/// Returns whether a request failed because its namespace does not exist.
pub(crate) fn is_missing(failure: &RequestError, namespace: &str) -> bool {
    matches!(failure, RequestError::Refused(status)
        if status.code == 404
            && !namespace.is_empty()
            && status
                .details
                .as_ref()
                .is_some_and(|details| details.kind == "namespaces" && details.name == namespace))
}
