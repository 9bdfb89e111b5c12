//! Reconciles one Work: applies its manifests, removes what it no longer names, and writes its status.

use std::{collections::HashMap, sync::Arc};

use evenkeel_interpreter::builtin::retention::{
    drift_checked_fields, has_own_replicas, was_autoscaled,
};
use evenkeel_shared::{
    delivery::{APPLIED_ANNOTATION, DELETION_BLOCKED},
    pause::Confirmation,
    rollout::DIGEST_ANNOTATION,
    well_known::EXECUTION_FINALIZER,
    work::{Health, Work, WorkStatus},
};
use serde_json::{Value, json};

use super::{
    abridged::is_abridged,
    cached_work::{CachedStatus, work_version},
    diagnosis,
    interpreter::{Interpretation, Rules},
    manifest::{ObjectKey, digest, with_tracking_metadata},
    member::{RestMapping, with_effective_namespace},
    namespace::NamespaceState,
    order::AwaitedWorkload,
    projection::{ownership, projection},
    removal_decision::RemovalCause,
    status,
    status::{ApplyOutcome, PodDiagnosis},
};
use crate::{
    client::{ApiClient, RequestError},
    clock,
    status::apis::DiscoveredApis,
    watcher::escape,
};

/// The cached state of an object that the agent applied.
#[derive(Clone, Debug)]
pub(super) struct AppliedObject {
    pub mapping: RestMapping,
    /// The hash of the applied manifest.
    pub manifest_hash: u64,
    /// The hash of the object's [record](super::record).
    pub record_hash: u64,
    /// The hash of the manifest's fields in the live object, and of their ownership. `None` means that the object has drifted or was deleted.
    pub projection: Option<u64>,
    /// The resourceVersion of the live object that this state was read from.
    pub version: u64,
    pub status: CachedStatus,
    pub health: Health,
    /// The failure of a script that interprets the status.
    pub script_error: Option<String>,
    /// The interpreter's rules with which the object was applied.
    pub rules: Rules,
    /// Whether the object is a pre-existing Namespace. It lacks the managed label, so the watch does not see it.
    pub shared: bool,
    /// Whether the replicas are left to a HorizontalPodAutoscaler.
    pub autoscaled: bool,
    /// Whether the watch delivered the object's deletion, so that `status` is its final status.
    pub deletion_observed: bool,
    /// Whether the object has pods that may not be running.
    pub needs_diagnosis: bool,
    /// What an apply has last reverted.
    pub repair: Option<Box<status::Repair>>,
}

impl AppliedObject {
    /// Builds the cached state from a live object.
    pub(crate) fn from_live(
        served: RestMapping,
        rules: Rules,
        desired: &Value,
        live: &Value,
    ) -> Self {
        let Interpretation {
            status,
            health,
            error,
        } = rules.interpret(live);
        let replicas = |object: &Value| object["spec"]["replicas"].as_i64();
        let is_larger = replicas(desired)
            .zip(replicas(live))
            .is_some_and(|(desired, live)| desired < live);
        Self {
            mapping: served,
            manifest_hash: digest(desired),
            record_hash: digest(&live["metadata"]["annotations"][APPLIED_ANNOTATION]),
            projection: Some(
                projection(&drift_checked_fields(desired, live), live) ^ ownership(live),
            ),
            version: version(live),
            status: CachedStatus::new(status.as_ref()),
            needs_diagnosis: diagnosis::needs_diagnosis(live, &health),
            health,
            script_error: error,
            rules,
            shared: false,
            autoscaled: was_autoscaled(desired, live)
                || (is_larger && has_own_replicas(desired, live)),
            deletion_observed: false,
            repair: None,
        }
    }
}

/// Returns an object's resourceVersion as a number, for ordering events.
pub(super) fn version(object: &Value) -> u64 {
    let text = object["metadata"]["resourceVersion"].as_str();
    text.and_then(|text| text.parse().ok()).unwrap_or_default()
}

/// The applied objects of one Work.
pub(super) type AppliedObjects = HashMap<ObjectKey, AppliedObject>;

/// The result of one reconcile of a Work.
#[derive(Debug, Default)]
pub(super) struct ReconcileOutcome {
    /// The objects that are applied after the reconcile.
    pub objects: AppliedObjects,
    /// The updated Work, if its status was written.
    pub work: Option<Work>,
    /// The error for which the Work must be requeued.
    pub error: Option<String>,
    /// Whether a kind was missing from API discovery, which should therefore be refreshed.
    pub needs_discovery: bool,
    /// Whether a Namespace or a CRD was applied for the first time, which may unblock other Works.
    pub unblocks_others: bool,
    /// Whether the Work's deletion is complete.
    pub finalized: bool,
    /// Whether a removal is deferred until the list of Works is complete.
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
    pub(super) fn new(objects: AppliedObjects) -> Self {
        Self {
            objects,
            ..Self::default()
        }
    }

    pub(super) fn fail(&mut self, why: impl Into<String>) {
        self.error = Some(why.into());
    }

    /// Returns an object's latest repair, and keeps it for the next report, because this apply or its report may yet fail.
    pub(super) fn remember_repair(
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
    pub(super) fn fail_removal(&mut self, failure: &RequestError, why: String) {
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
    /// Whether the list of Works is complete. No object is removed until it is.
    pub may_remove: bool,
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
}

fn work_path(namespace: &str, name: &str) -> String {
    format!(
        "/apis/work.karmada.io/v1alpha1/namespaces/{namespace}/works/{}",
        escape(name)
    )
}

impl Reconciler {
    /// Reconciles a Work from the cache. An abridged one is read again, unless it is being deleted.
    pub(crate) async fn run_cached(
        &self,
        work: Arc<Work>,
        cached: AppliedObjects,
    ) -> ReconcileOutcome {
        if work.metadata.deletion_timestamp.is_some() || !is_abridged(&work) {
            return self.run(work, cached).await;
        }
        match self.find_work(work.namespace(), work.name()).await {
            Ok(Some(whole))
                if whole.metadata.uid == work.metadata.uid
                    && work_version(&whole) >= work_version(&work) =>
            {
                self.run(Arc::new(whole), cached).await
            }
            // The watch is about to report that the Work is gone, or that the control plane was restored.
            Ok(_) => ReconcileOutcome::new(cached),
            Err(failure) => {
                let mut reconciled = ReconcileOutcome::new(cached);
                reconciled.fail(format!(
                    "failed to read Work from the control plane: {failure}"
                ));
                reconciled
            }
        }
    }

    /// Reconciles the Work once. `cached` holds the objects that earlier reconciles applied.
    pub(super) async fn run(&self, work: Arc<Work>, cached: AppliedObjects) -> ReconcileOutcome {
        let (is_terminating, confirmation) = (
            work.metadata.deletion_timestamp.is_some(),
            Confirmation::of(&work),
        );
        // The control plane removes the label from the Work of a template, once its binding is known to want it.
        let is_bound = RemovalCause::WorkDeleted(&work).is_bound();
        if self.is_paused
            || confirmation
                .is_some_and(|one| one == Confirmation::Awaited || (is_bound && !is_terminating))
        {
            return self.observe_paused(&work, cached).await;
        }
        if is_terminating {
            return self.finalize(&work, cached).await;
        }
        if work.spec.suspend_dispatching {
            return self.observe_suspended(&work, cached).await;
        }
        if work.spec.workload.manifests.is_empty() {
            // An empty manifest list removes nothing. The objects stay until the Work is deleted.
            let mut reconciled = ReconcileOutcome::new(cached);
            let status = status::empty(&work, clock::now());
            self.write_status(&work, &status, &mut reconciled).await;
            return reconciled;
        }
        let mut reconciled = ReconcileOutcome::new(cached);
        let work = match self.ensure_finalizer(&work).await {
            Ok(Some(newer)) => Arc::new(newer),
            Ok(None) => work,
            Err(failure) => {
                reconciled.fail(format!("failed to add finalizer to Work: {failure}"));
                return reconciled;
            }
        };
        let results = self.apply_all(&work, &mut reconciled).await;
        self.prune(&work, &results, &mut reconciled).await;
        for why in results.iter().filter_map(|result| result.outcome.failure()) {
            reconciled.fail(why);
        }
        if let ([manifest], [result]) = (&work.spec.workload.manifests[..], &results[..]) {
            reconciled.namespace = NamespaceState::of(manifest, result, reconciled.has_conflicts);
        }
        let pods = self.check_pods(&work, &mut reconciled).await;
        let mut status = status::after_apply(&work, &results, &pods, clock::now());
        status
            .conditions
            .retain(|known| known.type_ != evenkeel_shared::pause::COMPARED);
        let differences = [
            (DELETION_BLOCKED, reconciled.blocked_deletion.as_deref()),
            ("FieldContested", self.fight.as_deref()),
            (
                "NamespaceIncomplete",
                self.namespace.as_ref().and_then(NamespaceState::difference),
            ),
        ];
        let difference = differences
            .into_iter()
            .find_map(|(reason, message)| Some((reason, message?)));
        status::set_difference(&mut status, &work, difference, clock::now());
        status::set_repair(
            &mut status,
            &work,
            reconciled
                .objects
                .values()
                .filter_map(|one| one.repair.as_deref()),
        );
        self.write_status(&work, &status, &mut reconciled).await;
        reconciled
    }

    /// Finds the first workload for which the member reports why its pods are not running.
    async fn check_pods(&self, work: &Work, reconciled: &mut ReconcileOutcome) -> PodDiagnosis {
        let suspects = reconciled.objects.iter();
        let mut suspects: Vec<_> = suspects
            .filter(|(_, applied)| applied.needs_diagnosis)
            .collect();
        suspects.sort_by_key(|(key, _)| *key);
        reconciled.needs_diagnosis = !suspects.is_empty();
        if reconciled.needs_diagnosis && !self.diagnose {
            return PodDiagnosis::Skipped;
        }
        let is_staged = work
            .metadata
            .annotations
            .as_ref()
            .is_some_and(|all| all.contains_key(DIGEST_ANNOTATION));
        for (key, applied) in suspects {
            match diagnosis::diagnose(&self.member, key, applied, is_staged).await {
                Ok(Some(cause)) => return PodDiagnosis::Stalled(key.clone(), cause),
                Err(failure) if failure.is_passing() => return PodDiagnosis::Skipped,
                Err(failure) => {
                    tracing::debug!(object = %key, error = %failure, "failed to diagnose pods");
                }
                Ok(None) => {}
            }
        }
        PodDiagnosis::NoCause
    }

    /// Reads another Work of the same cluster from the control plane.
    pub(super) async fn find_work(
        &self,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Work>, RequestError> {
        self.control.find(&work_path(namespace, name)).await
    }

    /// Adds the agent's finalizer if it is missing, and returns the updated Work. It precedes any apply, to ensure cleanup.
    async fn ensure_finalizer(&self, work: &Work) -> Result<Option<Work>, RequestError> {
        let mut finalizers = work.metadata.finalizers.clone().unwrap_or_default();
        if finalizers.iter().any(|name| name == EXECUTION_FINALIZER) {
            return Ok(None);
        }
        finalizers.push(EXECUTION_FINALIZER.to_owned());
        self.set_finalizers(work, &finalizers).await.map(Some)
    }

    pub(super) async fn set_finalizers(
        &self,
        work: &Work,
        finalizers: &[String],
    ) -> Result<Work, RequestError> {
        let patch = json!({"metadata": {
            "resourceVersion": work.metadata.resource_version,
            "finalizers": finalizers,
        }});
        let path = work_path(work.namespace(), work.name());
        self.control.merge(&path, &patch).await
    }

    /// Applies all manifests, Namespaces and CRDs first.
    async fn apply_all(
        &self,
        work: &Work,
        reconciled: &mut ReconcileOutcome,
    ) -> Vec<status::ManifestResult> {
        let manifests = &work.spec.workload.manifests;
        let mut results: Vec<_> = manifests
            .iter()
            .enumerate()
            .map(|(ordinal, manifest)| {
                let (key, outcome) = match ObjectKey::of(manifest) {
                    Ok(key) => (
                        Some(with_effective_namespace(&self.catalogue, key)),
                        ApplyOutcome::Unavailable(String::new()),
                    ),
                    Err(why) => (None, ApplyOutcome::Failed(why.to_owned())),
                };
                status::ManifestResult {
                    ordinal,
                    key,
                    plural: String::new(),
                    outcome,
                }
            })
            .collect();
        let mut order: Vec<usize> = (0..results.len()).collect();
        order.sort_by_key(|index| results[*index].key.as_ref().map_or(0, ObjectKey::rank));
        for index in order {
            let Some(key) = results[index].key.clone() else {
                continue;
            };
            let Some(served) = RestMapping::find(&self.catalogue, &key) else {
                reconciled.needs_discovery = true;
                // The object is not watched in this version, so it is read again when the version returns.
                reconciled.objects.remove(&key);
                results[index].outcome = ApplyOutcome::Failed(format!(
                    "the member cluster does not serve {} {}",
                    key.api_version, key.kind
                ));
                continue;
            };
            results[index].plural.clone_from(&served.plural);
            let desired = with_tracking_metadata(&manifests[index], work);
            results[index].outcome = self
                .apply_if_needed(work, &key, served, desired, reconciled)
                .await;
        }
        results
    }

    async fn apply_if_needed(
        &self,
        work: &Work,
        key: &ObjectKey,
        served: RestMapping,
        desired: Value,
        reconciled: &mut ReconcileOutcome,
    ) -> ApplyOutcome {
        let current = reconciled.objects.get(key).is_some_and(|applied| {
            applied.projection.is_some()
                && applied.manifest_hash == digest(&desired)
                && applied.rules == Rules::of(work)
        });
        if !current {
            match self.apply(work, key, &served, &desired, reconciled).await {
                Ok(applied) => {
                    if key.rank() < 2 && !reconciled.objects.contains_key(key) {
                        reconciled.unblocks_others = true;
                    }
                    reconciled.objects.insert(key.clone(), applied);
                }
                Err(outcome) => return outcome,
            }
        }
        match reconciled.objects.get(key) {
            Some(AppliedObject {
                script_error: Some(why),
                status,
                ..
            }) => ApplyOutcome::Uninterpreted {
                why: why.clone(),
                status: status.decode(),
            },
            Some(applied) => ApplyOutcome::Applied {
                status: applied.status.decode(),
                health: applied.health.clone(),
            },
            None => ApplyOutcome::Unavailable("the object's state is unknown".to_owned()),
        }
    }

    pub(super) async fn write_status(
        &self,
        work: &Work,
        status: &WorkStatus,
        reconciled: &mut ReconcileOutcome,
    ) {
        let Some(patch) = status::patch(work, status) else {
            return;
        };
        let path = format!("{}/status", work_path(work.namespace(), work.name()));
        match self.control.merge::<_, Work>(&path, &patch).await {
            Ok(newer) => reconciled.work = Some(newer),
            Err(failure) if failure.is_not_found() => {}
            Err(failure) => reconciled.fail(format!("failed to update Work status: {failure}")),
        }
    }
}
