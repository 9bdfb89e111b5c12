//! What a reconcile knows beyond its HostedCluster and its cloud.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use jiff::Timestamp;
use serde_json::Value;

use crate::{operation::Operation, provider::Observation};

/// The other objects of the control plane that concern one HostedCluster. The defaults are those of an empty fleet.
pub trait Fleet: Send + Sync {
    /// Returns the name of another HostedCluster that manages the observed cluster. If there is none and this one `claims` it,
    /// no other one begins to manage it during this reconcile.
    fn other_manager(&self, _observation: &Observation, _claims: bool) -> Option<String> {
        None
    }

    /// Describes the workloads that would no longer fit if pools kept at most these numbers of nodes.
    fn displaced(&self, _pools: &BTreeMap<String, u64>) -> Option<String> {
        None
    }

    /// Returns why an operation may not start now, if it is a step of a FleetUpgrade.
    /// `object` is the HostedCluster with what this reconcile has read.
    fn withholds(&self, _object: &Value, _operation: &Operation) -> Option<String> {
        None
    }

    /// Returns the step of a FleetUpgrade that is to be sent although the cloud shows its version as requested.
    fn repeated_step(&self) -> Option<Operation> {
        None
    }

    /// Returns whether an operation is a step of a FleetUpgrade. After a failure, it is withheld until a user confirms.
    fn is_step(&self, _operation: &Operation) -> bool {
        false
    }

    /// Returns whether an operation is a step of a FleetUpgrade whose user has confirmed a finding of the cloud.
    fn overrides_findings(&self, _operation: &Operation) -> bool {
        false
    }

    /// Returns whether the paired Cluster has been drained, or there is none.
    fn is_drained(&self) -> bool {
        true
    }

    /// Names the workloads that are placed in the paired Cluster, if there are any.
    fn running(&self) -> Option<String> {
        None
    }

    /// Deletes the paired Cluster, if there is one.
    fn remove_cluster(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(std::future::ready(Ok(())))
    }
}

impl Fleet for () {}

/// The inputs of one reconcile.
#[derive(Clone, Copy)]
pub struct Context<'a> {
    /// A text that is unique to the reconcile.
    pub token: &'a str,
    pub now: Timestamp,
    /// The store's revision.
    pub revision: Option<u64>,
    /// Whether the store has been restored since the object's [`last_revision`].
    pub is_restored: bool,
    /// Whether every deletion of a cluster waits for a confirmation.
    pub confirms_deletion: bool,
    pub fleet: &'a dyn Fleet,
}

impl<'a> Context<'a> {
    /// Returns the context of a HostedCluster that is alone.
    pub fn new(token: &'a str, now: Timestamp) -> Self {
        Self {
            token,
            now,
            revision: None,
            is_restored: false,
            confirms_deletion: false,
            fleet: &(),
        }
    }
}

/// Returns the store's revision when the controller last wrote a HostedCluster's status. A user's write does not advance it.
pub fn last_revision(object: &Value) -> u64 {
    [
        &object["status"]["lastRevision"],
        &object["metadata"]["resourceVersion"],
    ]
    .into_iter()
    .find_map(|text| text.as_str()?.parse().ok())
    .unwrap_or_default()
}
