//! What all steps of a reconcile share: its clients, its outcome, and the writes to its Work.

use std::sync::Arc;

use evenkeel_shared::work::{ManifestStatus, Work, WorkStatus};
use serde_json::json;

use crate::{
    client::{ApiClient, RequestError},
    deliver::{
        member::{data_owners::DataOwners, rest::RestMapping},
        object::{interpreter::Rules, manifest::ObjectKey},
        report::{applied::AppliedObjects, namespace::NamespaceState, status},
    },
    status::apis::DiscoveredApis,
    watcher::escape,
};

/// A workload that has to be deleted first.
#[derive(Clone)]
pub(crate) struct AwaitedWorkload {
    pub key: ObjectKey,
    /// Whether its Work reports that the deletion is blocked.
    pub is_blocked: bool,
}

/// The result of one reconcile of a Work.
#[derive(Debug, Default)]
pub(crate) struct ReconcileOutcome {
    /// The objects that are applied after the reconcile.
    pub objects: AppliedObjects,
    /// The updated Work, if its status was written.
    pub work: Option<Work>,
    /// The error for which the Work must be requeued.
    pub error: Option<String>,
    /// Whether that error is of the write of the status, and all else has succeeded.
    pub has_only_failed_report: bool,
    /// The statuses of jobs that a failed report had.
    pub unreported: Vec<ManifestStatus>,
    /// Whether a kind was missing from API discovery, which should therefore be refreshed.
    pub needs_discovery: bool,
    /// Whether a Namespace or a CRD was applied for the first time, which may unblock other Works.
    pub unblocks_others: bool,
    /// Whether the Work's deletion is complete.
    pub finalized: bool,
    /// Whether a removal is deferred until more is known about the other Works.
    pub removal_deferred: bool,
    /// Whether the pods of a workload may not be running.
    pub needs_diagnosis: bool,
    /// The kinds and uids of the objects that were deleted.
    pub deleted: Vec<(RestMapping, String)>,
    /// Why an object that is to be removed stays.
    pub blocked_deletion: Option<String>,
    /// The state of the Namespace that the Work delivers.
    pub namespace: Option<NamespaceState>,
    /// Whether that Namespace is applied but for the member's own values.
    pub has_conflicts: bool,
    /// Whether the member lacks a namespace that another Work delivers.
    pub lacks_namespace: bool,
}

impl ReconcileOutcome {
    pub(crate) fn new(objects: AppliedObjects) -> Self {
        Self {
            objects,
            ..Self::default()
        }
    }

    pub(crate) fn fail(&mut self, why: impl Into<String>) {
        self.error = Some(why.into());
    }

    /// Returns an object's latest repair, and keeps it for the next report, because this apply or its report may yet fail.
    pub(crate) fn remember_repair(
        &mut self,
        key: &ObjectKey,
        reverted: &[String],
    ) -> Option<Box<status::Repair>> {
        let repair = status::Repair::new(key, reverted);
        let Some(known) = self.objects.get_mut(key) else {
            return repair;
        };
        known.repair = repair.or(known.repair.take());
        known.repair.clone()
    }

    /// Records a failed removal. A 404 or incomplete discovery suggests that the kind has moved to another version.
    pub(crate) fn fail_removal(&mut self, failure: &RequestError, why: String) {
        self.needs_discovery |=
            failure.is_not_found() || matches!(failure, RequestError::Unread(_));
        self.blocked_deletion = Some(why.clone());
        self.fail(why);
    }
}

/// The clients and the API discovery data that one reconcile uses.
#[derive(Clone)]
pub(crate) struct Reconciler {
    pub control: ApiClient,
    pub member: ApiClient,
    pub catalogue: Arc<DiscoveredApis>,
    /// Whether all deletions of Works are known. None is carried out before.
    pub may_remove: bool,
    /// Whether all Works have arrived. Until then, another may have taken an object that a Work has dropped.
    pub may_prune: bool,
    /// Whether to query the member for the reason why pods are not running.
    pub diagnose: bool,
    pub cluster_uid: String,
    /// Whether the cluster is paused, so that nothing in the member may be changed.
    pub is_paused: bool,
    /// The state of the Work's namespace, if another Work delivers that.
    pub namespace: Option<NamespaceState>,
    /// The cause of a lasting fight over one of the Work's objects.
    pub fight: Option<String>,
    pub awaited_workload: Option<AwaitedWorkload>,
    /// The objects that own claims, once those are known.
    pub data_owners: Option<DataOwners>,
    /// What an earlier reconcile, also before a restart, has failed to report.
    pub unreported: Vec<ManifestStatus>,
}

fn work_path(namespace: &str, name: &str) -> String {
    format!(
        "/apis/work.karmada.io/v1alpha1/namespaces/{namespace}/works/{}",
        escape(name)
    )
}

impl Reconciler {
    /// Reads another Work of the same cluster from the control plane.
    pub(crate) async fn find_work(
        &self,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Work>, RequestError> {
        self.control.find(&work_path(namespace, name)).await
    }

    pub(crate) async fn set_finalizers(
        &self,
        work: &Work,
        finalizers: &[String],
    ) -> Result<Work, RequestError> {
        let patch = json!({"metadata": {
            "resourceVersion": work.metadata.resource_version,
            "finalizers": finalizers,
        }});
        let path = work_path(work.namespace(), work.name());
        let mut written = work.clone();
        written.metadata.resource_version = self.control.update(&path, &patch).await?;
        written.metadata.finalizers = Some(finalizers.to_vec());
        Ok(written)
    }

    pub(crate) async fn write_status(
        &self,
        work: &Work,
        status: &WorkStatus,
        reconciled: &mut ReconcileOutcome,
    ) {
        let Some(patch) = status::patch(work, status) else {
            return;
        };
        let path = format!("{}/status", work_path(work.namespace(), work.name()));
        match self.control.update(&path, &patch).await {
            // The patch was conditional on the resourceVersion, so nothing else has changed.
            Ok(version) => {
                let mut written = work.clone();
                written.metadata.resource_version = version;
                written.status = Some(status.clone());
                reconciled.work = Some(written);
            }
            Err(failure) if failure.is_not_found() => {}
            Err(failure) => {
                let rules = Rules::of(work);
                if work
                    .spec
                    .workload
                    .manifests
                    .iter()
                    .any(|manifest| rules.is_job(manifest))
                {
                    reconciled.unreported.clone_from(&status.manifest_statuses);
                }
                reconciled.has_only_failed_report = reconciled.error.is_none();
                reconciled.fail(format!("failed to update Work status: {failure}"));
            }
        }
    }
}
