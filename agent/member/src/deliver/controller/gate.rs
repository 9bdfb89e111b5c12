//! Whether the agent may change its member, as its Cluster says.

use std::{collections::BTreeMap, sync::Arc};

use evenkeel_shared::{
    cluster::Cluster,
    pause::{PAUSED_ANNOTATION, Pause, RESTORED_ANNOTATION},
    witness::KEEPSAKE_ANNOTATION,
};

/// What the Work controller reads of its Cluster.
#[derive(Clone, Debug, Default)]
pub(crate) struct Gate {
    pub cluster: Arc<Cluster>,
    pub uid: String,
    pub version: u64,
    pub is_paused: bool,
    /// The value of [`RESTORED_ANNOTATION`].
    pub restored: Option<String>,
    /// The value of [`PAUSED_ANNOTATION`].
    pub stop: Option<String>,
    /// The value of [`KEEPSAKE_ANNOTATION`].
    keepsake: Option<String>,
}

impl Gate {
    pub(crate) fn of(cluster: &Arc<Cluster>) -> Self {
        let metadata = &cluster.metadata;
        let none = BTreeMap::new();
        let annotations = metadata.annotations.as_ref().unwrap_or(&none);
        let version = metadata.resource_version.as_deref().unwrap_or_default();
        Self {
            cluster: Arc::clone(cluster),
            uid: metadata.uid.clone().unwrap_or_default(),
            version: version.parse().unwrap_or(0),
            is_paused: Pause::of(annotations, &cluster.spec.taints).is_some(),
            restored: annotations.get(RESTORED_ANNOTATION).cloned(),
            stop: annotations.get(PAUSED_ANNOTATION).cloned(),
            keepsake: annotations.get(KEEPSAKE_ANNOTATION).cloned(),
        }
    }

    /// Returns whether the change from an earlier gate is one that a store could have made by going back, or one to remember.
    pub(crate) fn needs_testimony(&self, earlier: &Self) -> bool {
        let has_ended_restore = earlier.restored.is_some() && self.restored.is_none();
        self.stop != earlier.stop || self.keepsake != earlier.keepsake || has_ended_restore
    }

    pub(crate) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.cluster, &other.cluster)
    }

    /// Returns whether this is a later state of the Cluster than another, or another Cluster.
    pub(crate) fn follows(&self, other: &Self) -> bool {
        self.uid != other.uid || self.version > other.version
    }
}
