//! The form in which the agent keeps a Work between reconciles: its JSON, which takes far less memory than the decoded Work.

use evenkeel_shared::work::Work;

use crate::deliver::object::{
    abridged::{abridge, is_abridged},
    manifest::ObjectKey,
    versions::work_version,
    workload::runs_pods,
};

/// An encoded Work, with the few values that the work queue needs.
pub(crate) struct CachedWork {
    json: Box<[u8]>,
    pub uid: Option<String>,
    pub version: u64,
    /// The lowest apply rank of its manifests.
    pub rank: u8,
    pub is_abridged: bool,
    /// The member's namespace that the first manifest is in, or that it describes.
    pub namespace: Box<str>,
    pub is_terminating: bool,
    pub runs_pods: bool,
}

/// Returns a Work without what the agent does not keep: the managedFields, and the data of a large Work.
pub(crate) fn trim(mut work: Work) -> Work {
    work.metadata.managed_fields = None;
    abridge(work)
}

impl CachedWork {
    /// Encodes a Work that went through [`trim`].
    pub(crate) fn new(work: &Work) -> Self {
        let keys = work.spec.workload.manifests.iter().map(ObjectKey::of);
        let namespace = keys.clone().flatten().next().map(|key| {
            if key.rank() == 0 {
                key.name
            } else {
                key.namespace
            }
        });
        let json = serde_json::to_vec(work).expect("a Work has only string keys");
        Self {
            // Shrinking the encoder's buffer in place would leave a gap behind each Work.
            json: json.as_slice().into(),
            uid: work.metadata.uid.clone(),
            version: work_version(work),
            runs_pods: work.spec.workload.manifests.iter().any(runs_pods),
            rank: keys.flatten().map(|key| key.rank()).min().unwrap_or(2),
            is_abridged: is_abridged(work),
            namespace: namespace.unwrap_or_default().into(),
            is_terminating: work.metadata.deletion_timestamp.is_some(),
        }
    }

    pub(crate) fn decode(&self) -> Work {
        serde_json::from_slice(&self.json).expect("a Work decodes from its own encoding")
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_cached_work_loses_only_its_managed_fields() {
        let mut work: Work = serde_json::from_value(json!({
            "metadata": {"name": "w", "uid": "u", "resourceVersion": "7", "deletionTimestamp": "2026-01-02T03:04:05Z",
                "managedFields": [{"manager": "kubectl", "fieldsV1": {"f:spec": {}}}]},
            "spec": {"suspendDispatching": true, "workload": {"manifests": [
                {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"},
                    "numbers": [0.1, 1e300, u64::MAX, i64::MIN], "nothing": null, "text": "\0é"}]}},
            "status": {"manifestStatuses": [{"health": "Later", "status": {"replicas": 0}}]},
        }))
        .unwrap();
        let cached = CachedWork::new(&trim(work.clone()));
        work.metadata.managed_fields = None;
        assert_eq!(cached.decode(), work);
        assert_eq!((cached.version, cached.rank), (7, 0));
    }
}
