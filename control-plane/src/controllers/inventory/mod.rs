//! The fleet and its placements in the shapes that other tools read: `multicluster.x-k8s.io`, and Open Cluster
//! Management's decisions.
//!
//! - [`setup`]: puts the parts together
//! - [`profile`]: a Cluster as a ClusterProfile
//! - [`controller`]: keeps ClusterProfiles in the namespaces that ask for them by the label [`CLUSTER_SET`]
//! - [`decision`]: a binding as PlacementDecisions, made when they are read

pub mod controller;
pub mod decision;
pub mod profile;
pub mod setup;

use std::{collections::BTreeSet, sync::Arc};

use evenkeel_api::kind::Surroundings;
use parking_lot::RwLock;

/// On a namespace: it is an inventory of a fleet.
pub const CLUSTER_SET: &str = "multicluster.x-k8s.io/clusterset";
/// Who keeps ClusterProfiles and writes decisions.
pub const MANAGER: &str = "evenkeel";

/// The namespaces that are inventories.
#[derive(Default)]
pub struct Inventories {
    all: RwLock<BTreeSet<Arc<str>>>,
    /// Who watches decisions hears there of a namespace that became an inventory, or is none any more.
    changes: Surroundings,
}

impl Inventories {
    pub fn contains(&self, namespace: &str) -> bool {
        self.all.read().contains(namespace)
    }

    /// All of them, sorted.
    pub fn all(&self) -> Vec<Arc<str>> {
        self.all.read().iter().cloned().collect()
    }

    /// Where the profile of a cluster is that something in this namespace names: there, if it is an inventory, or in the
    /// first one.
    pub fn nearest(&self, namespace: &str) -> Option<Arc<str>> {
        let all = self.all.read();
        all.get(namespace).or_else(|| all.first()).cloned()
    }

    /// Adds a namespace, or removes it; whether that is a change.
    pub fn set(&self, namespace: &str, is_inventory: bool) -> bool {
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
