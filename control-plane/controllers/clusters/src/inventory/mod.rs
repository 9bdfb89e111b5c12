//! Publishes clusters and scheduling results for other tools, through the Cluster Inventory API (`multicluster.x-k8s.io`) and
//! Open Cluster Management's PlacementDecisions.
//!
//! - [`profile`] converts a Cluster to a ClusterProfile.
//! - [`controller`] maintains ClusterProfiles in every namespace with the label [`CLUSTER_SET`].
//! - [`decision`] derives PlacementDecisions from a binding when they are read.
//! - [`setup`] registers the PlacementDecision kinds.

pub mod controller;
pub mod decision;
pub mod profile;
pub mod setup;

use std::{collections::BTreeSet, sync::Arc};

use evenkeel_api::kind::ChangeTracker;
use parking_lot::RwLock;

/// The label that makes a namespace a cluster inventory.
pub(crate) const CLUSTER_SET: &str = "multicluster.x-k8s.io/clusterset";
/// The cluster manager's name in ClusterProfiles and the scheduler's name in PlacementDecisions.
pub(crate) const MANAGER: &str = "evenkeel";

/// The namespaces that are inventories.
#[derive(Default)]
pub struct Inventories {
    all: RwLock<BTreeSet<Arc<str>>>,
    /// Notifies the watchers of PlacementDecisions when a namespace becomes or stops being an inventory.
    changes: ChangeTracker,
}

impl Inventories {
    pub(crate) fn contains(&self, namespace: &str) -> bool {
        self.all.read().contains(namespace)
    }

    /// Returns all inventory namespaces, sorted.
    pub(crate) fn all(&self) -> Vec<Arc<str>> {
        self.all.read().iter().cloned().collect()
    }

    /// Returns the namespace of the ClusterProfiles that an object in `namespace` refers to. That is `namespace` itself if it is
    /// an inventory, and otherwise the first inventory.
    pub(crate) fn nearest(&self, namespace: &str) -> Option<Arc<str>> {
        let all = self.all.read();
        all.get(namespace).or_else(|| all.first()).cloned()
    }

    /// Adds or removes a namespace. Returns whether the set changed.
    pub(crate) fn set(&self, namespace: &str, is_inventory: bool) -> bool {
        let mut all = self.all.write();
        let changes = if is_inventory {
            all.insert(namespace.into())
        } else {
            all.remove(namespace)
        };
        drop(all);
        if changes {
            self.changes.all_changed();
        }
        changes
    }
}
