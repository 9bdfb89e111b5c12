//! What stays in memory of a stored Work: the few values that the work queue needs.

use evenkeel_shared::work::Work;

use crate::deliver::object::{manifest::ObjectKey, versions::work_version, workload::runs_pods};

/// From this size on, a Work is applied while no other large one is.
const LARGE_WORKLOAD_BYTES: usize = 64 << 10;

pub(crate) struct WorkSummary {
    pub uid: Box<str>,
    pub version: u64,
    /// The lowest apply rank of its manifests.
    pub rank: u8,
    pub is_large: bool,
    /// The member's namespace that the first manifest is in, or that it describes.
    pub namespace: Box<str>,
    pub is_terminating: bool,
    pub runs_pods: bool,
}

impl WorkSummary {
    pub(crate) fn new(work: &Work, workload_bytes: usize) -> Self {
        let manifests = &work.spec.workload.manifests;
        let keys = manifests.iter().flat_map(ObjectKey::of);
        let namespace = match keys.clone().next() {
            Some(key) if key.rank() == 0 => key.name,
            Some(key) => key.namespace,
            None => String::new(),
        };
        Self {
            uid: work.metadata.uid.as_deref().unwrap_or_default().into(),
            version: work_version(work),
            runs_pods: manifests.iter().any(runs_pods),
            rank: keys.map(|key| key.rank()).min().unwrap_or(2),
            is_large: workload_bytes >= LARGE_WORKLOAD_BYTES,
            namespace: namespace.into(),
            is_terminating: work.metadata.deletion_timestamp.is_some(),
        }
    }

    /// Returns whether this describes a Work, and not an earlier or a later one of its name.
    pub(crate) fn is_of(&self, work: &Work) -> bool {
        *self.uid == *work.metadata.uid.as_deref().unwrap_or_default()
    }
}
