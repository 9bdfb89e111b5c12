//! Reconciles one Work: applies its manifests, removes what it no longer names, and writes its status.

use std::sync::Arc;

use evenkeel_shared::{
    condition,
    delivery::{DELETION_BLOCKED, FIELD_CONTESTED},
    moves::HOLDS_DATA,
    pause::Confirmation,
    rollout::DIGEST_ANNOTATION,
    well_known::EXECUTION_FINALIZER,
    work::{Work, WorkStatus},
};
use serde_json::Value;

use super::{
    reconciler::{ReconcileOutcome, Reconciler},
    removal_decision::RemovalCause,
};
use crate::{
    client::RequestError,
    clock,
    deliver::{
        member::rest::{self, RestMapping, with_effective_namespace},
        object::{
            interpreter::Rules,
            manifest::{ObjectKey, digest, with_tracking_metadata},
        },
        report::{
            applied::{AppliedObject, AppliedObjects},
            diagnosis,
            namespace::NamespaceState,
            pods,
            status::{self, ApplyOutcome, PodDiagnosis},
        },
    },
};

impl Reconciler {
    /// Reconciles the Work once. `cached` holds the objects that earlier reconciles applied.
    pub(crate) async fn run(&self, work: Arc<Work>, cached: AppliedObjects) -> ReconcileOutcome {
        let is_terminating = work.metadata.deletion_timestamp.is_some();
        let confirmation = Confirmation::of(&work);
        // The control plane removes the label from the Work of a template, once its binding is known to want it.
        let is_bound = RemovalCause::WorkDeleted(&work).is_bound();
        if self.is_paused
            || confirmation.is_some_and(|confirmation| {
                confirmation == Confirmation::Awaited || (is_bound && !is_terminating)
            })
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
            (FIELD_CONTESTED, self.fight.as_deref()),
            (
                "NamespaceIncomplete",
                self.namespace.as_ref().and_then(NamespaceState::difference),
            ),
            (
                "EditedInMember",
                reconciled
                    .objects
                    .values()
                    .find_map(|object| object.additions.as_deref()),
            ),
        ];
        let difference = differences
            .into_iter()
            .find_map(|(reason, message)| Some((reason, message?)));
        status::set_difference(&mut status, &work, difference, clock::now());
        self.report_data(&mut status, &reconciled);
        self.report_old_pods(&mut status, &reconciled).await;
        status::set_repair(
            &mut status,
            &work,
            reconciled
                .objects
                .values()
                .filter_map(|object| object.repair.as_deref()),
        );
        self.write_status(&work, &status, &mut reconciled).await;
        reconciled
    }

    /// Reports the images of the pods for a workload that does not replace them. Nothing runs those of its pod template.
    pub(super) async fn report_old_pods(
        &self,
        status: &mut WorkStatus,
        reconciled: &ReconcileOutcome,
    ) {
        for reported in &mut status.manifest_statuses {
            let key = status::key_of(&reported.identifier);
            let Some(object) = reconciled
                .objects
                .get(&key)
                .filter(|object| object.keeps_old_pods)
            else {
                continue;
            };
            let images = match rest::read(&self.member, &object.mapping, &key).await {
                Ok(Some(live)) => pods::running_images(&self.member, &live).await,
                other => other.map(|_| Vec::new()),
            };
            if let Some(observed) = &mut reported.observed {
                // No image is better than one that may not run.
                observed.images = images.unwrap_or_default();
            }
        }
    }

    /// Says in a status whether the Work's custom resource holds data. Without evidence of the contrary, the last report stays.
    fn report_data(&self, status: &mut WorkStatus, reconciled: &ReconcileOutcome) {
        let Some(custom) = reconciled
            .objects
            .values()
            .find_map(|object| object.custom.as_ref())
        else {
            return;
        };
        let (reason, message) = match (&custom.finalizer, &self.data_owners) {
            (Some(name), _) => (
                "Finalizer",
                format!("The member has given it the finalizer {name}."),
            ),
            (None, Some(owners)) if owners.contains(&custom.uid) => {
                ("Claims", "It owns volume claims.".to_owned())
            }
            (None, Some(_)) => return status.conditions.retain(|known| known.type_ != HOLDS_DATA),
            (None, None) => return,
        };
        condition::set(
            &mut status.conditions,
            condition::new(HOLDS_DATA, "True", reason, &message, clock::now()),
        );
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
            match diagnosis::diagnose(&self.member, key, &applied.mapping, is_staged).await {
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

    /// Adds the agent's finalizer if it is missing, and returns the updated Work. It precedes any apply, to ensure cleanup.
    async fn ensure_finalizer(&self, work: &Work) -> Result<Option<Work>, RequestError> {
        let mut finalizers = work.metadata.finalizers.clone().unwrap_or_default();
        if finalizers.iter().any(|name| name == EXECUTION_FINALIZER) {
            return Ok(None);
        }
        finalizers.push(EXECUTION_FINALIZER.to_owned());
        self.set_finalizers(work, &finalizers).await.map(Some)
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
                    applied: None,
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
            if results[index].outcome.failure().is_none() {
                let object = reconciled.objects.get(&key);
                results[index].applied = object
                    .and_then(|object| object.observed.as_deref())
                    .cloned();
            }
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
}
