//! Applies one manifest to the member.

use evenkeel_interpreter::{
    builtin::{self, retention::drift_checked_fields},
    drift,
};
use evenkeel_shared::{
    moves,
    well_known::{CONFLICT_OVERWRITE, CONFLICT_RESOLUTION_ANNOTATION},
    work::Work,
};
use serde_json::Value;

use super::{
    job,
    reconciler::{ReconcileOutcome, Reconciler},
    removal_decision::{is_irreparable, is_replaceable},
};
use crate::{
    client::RequestError,
    deliver::{
        member::{
            pod_security,
            rest::{self, RestMapping, with_effective_namespace},
        },
        object::{
            conflict::{Conflict, conflict},
            interpreter::{Interpretation, Rules},
            last_apply::LastApply,
            lost_field, managed_fields,
            manifest::{ObjectKey, digest, with_tracking_metadata, without_tracking_metadata},
            ownership::{Ownership, belongs_to, classify_ownership, other_cluster, owning_work},
            workload,
        },
        report::{
            applied::AppliedObject, namespace, redact::redact_secret_error, status::ApplyOutcome,
        },
    },
};

/// The maximum number of attempts at a write that is conditional on a resourceVersion, which any status update invalidates.
const MAX_ATTEMPTS: usize = 5;

impl Reconciler {
    /// Applies a manifest. On failure, returns the outcome to report in the Work's status.
    pub(crate) async fn apply(
        &self,
        work: &Work,
        key: &ObjectKey,
        mapping: &RestMapping,
        desired: &Value,
        reconciled: &mut ReconcileOutcome,
    ) -> Result<AppliedObject, ApplyOutcome> {
        let rules = Rules::of(work);
        let mut attempts = MAX_ATTEMPTS;
        let mut reverted = Vec::new();
        loop {
            let live = rest::read(&self.member, mapping, key).await;
            let live = live.map_err(|failure| {
                reconciled.needs_discovery |= failure.is_not_found();
                if is_unavailable(&failure) {
                    ApplyOutcome::Unavailable(failure.to_string())
                } else {
                    ApplyOutcome::Failed(failure.to_string())
                }
            })?;
            let live = live.as_ref();
            if let Some(outcome) = job::not_recreated(
                work,
                &self.unreported,
                key,
                desired,
                live,
                reconciled.objects.get(key),
            ) {
                return Err(outcome);
            }
            let namespace = self
                .namespace
                .as_ref()
                .filter(|state| state.name == key.namespace);
            if live.is_none()
                && let Some(why) = namespace.and_then(|state| state.obstacle(key))
            {
                return Err(ApplyOutcome::Failed(why.to_owned()));
            }
            let claim = self
                .check_ownership(work, key, live, desired, reconciled)
                .await?;
            let shared = claim == Ownership::Shared;
            let mut manifest = desired.clone();
            if shared {
                manifest = without_tracking_metadata(manifest);
            }
            let retained = match live.map(|live| (live, rules.retained(&manifest, live))) {
                Some((live, Err(why))) => {
                    let interpreted = rules.interpret(live);
                    return Err(ApplyOutcome::Rejected {
                        why,
                        status: interpreted.status,
                        observed: interpreted.observed,
                    });
                }
                Some((_, Ok(retained))) => {
                    retained.map(|retained| with_tracking_metadata(&retained, work))
                }
                None => None,
            };
            let path = mapping.path(key);
            // A Work that has been applied comes from a restored store, and its pods have run already.
            if !work.is_applied()
                && self.is_outdated_orphan(&rules, &path, live, desired).await
                && let Some(outcome) = self.replace_orphan(&path, live, desired).await
            {
                return Err(outcome);
            }
            attempts -= 1;
            if let Some(live) = live
                && attempts > 0
                && is_irreparable(work, &manifest, live)
                && rest::is_valid(&self.member, &path, &manifest).await
            {
                let deleted = self
                    .member
                    .delete(&path, &rest::delete_options(live, false))
                    .await;
                deleted.map_err(|failure| {
                    ApplyOutcome::Failed(format!(
                        "failed to replace the edited object, which is immutable: {failure}"
                    ))
                })?;
                reverted.push("its replacement by an immutable object with other data".to_owned());
                continue;
            }
            // Once the agent has seen an object, only an autoscaler leads here without a reason to doubt the Work's status.
            let trusts_status = reconciled
                .objects
                .get(key)
                .is_none_or(|known| known.autoscaled);
            let attempt = super::write::Attempt {
                work,
                trusts_status,
                key,
                path: &path,
                manifest: &manifest,
                retained,
            };
            let written = match self.check_pod_security(&attempt, live).await {
                Ok(()) => self.write(attempt, live, &claim, &mut reverted).await,
                Err(failure) => {
                    // The label may only have been removed, and the Namespace's Work then puts it back.
                    reconciled.lacks_namespace = true;
                    Err(failure)
                }
            };
            if live.is_none()
                && written.is_ok()
                && reconciled.objects.contains_key(key)
                && reverted.is_empty()
            {
                reverted.push("its deletion".to_owned());
            }
            let repair = reconciled.remember_repair(key, &reverted);
            match written {
                Ok((applied, retains_claims)) => {
                    if retains_claims {
                        reconciled.fail(format!(
                            "{key} retains its claims until the pods that move have ended"
                        ));
                    }
                    return Ok(AppliedObject {
                        manifest_hash: if retains_claims { 0 } else { digest(desired) },
                        repair,
                        shared,
                        additions: describe_additions(work, key, &applied),
                        ..AppliedObject::from_live(mapping.clone(), rules, &manifest, &applied)
                    });
                }
                Err(failure)
                    if attempts > 0 && failure.is_conflict() && conflict(&failure).is_none() => {}
                Err(failure)
                    if namespace.is_some() && namespace::is_missing(&failure, &key.namespace) =>
                {
                    reconciled.lacks_namespace = true;
                    let why = namespace.and_then(|state| state.failure());
                    return Err(ApplyOutcome::Failed(
                        why.map_or_else(|| failure.to_string(), str::to_owned),
                    ));
                }
                Err(failure)
                    if failure.code() == Some(422)
                        && let Some(outcome) = self.replace_orphan(&path, live, desired).await =>
                {
                    return Err(outcome);
                }
                Err(failure) if shared && conflict(&failure).is_some() => {
                    reconciled.has_conflicts = true;
                    return Err(ApplyOutcome::Failed(format!(
                        "the member keeps values of its own, and the others are applied: {failure}"
                    )));
                }
                Err(failure) => {
                    let own =
                        match live.filter(|live| belongs_to(live, work.namespace(), work.name())) {
                            Some(live) => Some(
                                self.interpret_refused(work, key, &rules, &manifest, live)
                                    .await,
                            ),
                            None => None,
                        };
                    let is_known = reconciled.objects.contains_key(key);
                    let edits = if failure.code() == Some(422) {
                        live.map(|live| {
                            lost_field::edits(
                                &drift_checked_fields(&manifest, live),
                                live,
                                LastApply::was_applied(work, &manifest, live),
                            )
                        })
                    } else {
                        None
                    };
                    let edits: Vec<_> = edits.into_iter().flatten().map(|(_, edit)| edit).collect();
                    return Err(failure_outcome(
                        &redact_secret_error(key, failure),
                        &edits,
                        own,
                        is_known,
                    ));
                }
            }
        }
    }

    /// Fails if a manifest could start new kinds of pods in a namespace that lacks its Pod Security level. What runs can still be scaled.
    async fn check_pod_security(
        &self,
        attempt: &super::write::Attempt<'_>,
        live: Option<&Value>,
    ) -> Result<(), RequestError> {
        let namespace = self.namespace.as_ref();
        let Some(required) = namespace.and_then(|state| state.level_for(attempt.key)) else {
            return Ok(());
        };
        let is_running = live.is_some_and(|live| {
            let record = LastApply::new(
                &self.cluster_uid,
                attempt.work,
                attempt.manifest,
                Some(live),
            );
            record.only_scales(live) || LastApply::was_applied(attempt.work, attempt.manifest, live)
        });
        if is_running {
            return Ok(());
        }
        pod_security::check(&self.member, &attempt.key.namespace, required).await
    }

    /// Returns whether an orphan is a workload that would not run like a new one: a job that has finished, or one with another spec.
    async fn is_outdated_orphan(
        &self,
        rules: &Rules,
        path: &str,
        live: Option<&Value>,
        manifest: &Value,
    ) -> bool {
        let Some(live) = live.filter(|live| is_replaceable(live)) else {
            return false;
        };
        if rules.has_ended(live, live.get("status")) {
            return true;
        }
        if builtin::kind(manifest).is_none() || !workload::runs_pods(manifest) {
            return false;
        }
        let spec = |object: &Value| {
            let mut spec = object["spec"].as_object().cloned().unwrap_or_default();
            spec.remove("replicas");
            spec
        };
        self.member
            .dry_run_apply(path, manifest, true)
            .await
            .is_ok_and(|next| spec(&next) != spec(live))
    }

    /// Deletes an orphan without its pods, if the member would create its successor. Returns `None` if the object stays.
    async fn replace_orphan(
        &self,
        path: &str,
        live: Option<&Value>,
        manifest: &Value,
    ) -> Option<ApplyOutcome> {
        let live = live.filter(|live| is_replaceable(live))?;
        if !rest::is_valid(&self.member, path, manifest).await {
            return None;
        }
        let mut options = rest::delete_options(live, false);
        options["propagationPolicy"] = "Orphan".into();
        Some(ApplyOutcome::Unavailable(
            match self.member.delete(path, &options).await {
                Ok(()) => "the orphaned object is being replaced, and its pods stay".to_owned(),
                Err(failure) => failure.to_string(),
            },
        ))
    }

    /// Interprets an object that has not taken its manifest, and says whether that would have left its count to an autoscaler.
    async fn interpret_refused(
        &self,
        work: &Work,
        key: &ObjectKey,
        rules: &Rules,
        manifest: &Value,
        live: &Value,
    ) -> Interpretation {
        let mut interpreted = rules.interpret(live);
        let asked = &manifest["spec"]["replicas"];
        if let Some(Value::Object(status)) = &mut interpreted.status
            && status
                .get(moves::DESIRED_REPLICAS_FIELD)
                .is_some_and(|count| count != asked)
            && manifest["apiVersion"] == "apps/v1"
        {
            let mut sent = manifest.clone();
            let record = LastApply::new(&self.cluster_uid, work, manifest, Some(live));
            let is_retained = self
                .retain(work, &record, key, &mut sent, live)
                .await
                .is_ok()
                && sent["spec"]["replicas"] != *asked;
            if is_retained || asked.is_null() {
                status.insert(moves::AUTOSCALED_FIELD.to_owned(), true.into());
            }
        }
        interpreted
    }

    /// Returns the Work's ownership of an object if it allows a write.
    async fn check_ownership(
        &self,
        work: &Work,
        key: &ObjectKey,
        live: Option<&Value>,
        desired: &Value,
        reconciled: &mut ReconcileOutcome,
    ) -> Result<Ownership, ApplyOutcome> {
        let claim = classify_ownership(live, desired);
        let holder = live.and_then(|live| owning_work(live, work.namespace()));
        let other = live.and_then(|live| other_cluster(live, work, desired, &self.cluster_uid));
        let overwrites = desired["metadata"]["annotations"][CONFLICT_RESOLUTION_ANNOTATION]
            == CONFLICT_OVERWRITE;
        if claim == Ownership::Managed
            && !overwrites
            && let Some(owner) = other
        {
            if key.rank() == 0 {
                return Ok(Ownership::Shared);
            }
            reconciled.objects.remove(key);
            return Err(ApplyOutcome::Failed(format!(
                "the object belongs to {owner}; to take it over, set conflictResolution: Overwrite in the propagation policy"
            )));
        }
        let why = match (&claim, holder.filter(|name| *name != work.name())) {
            (Ownership::Terminating, _) => {
                "the object is being deleted in the member cluster and will be recreated when the deletion completes"
                    .to_owned()
            }
            (Ownership::Unmanaged, _) => {
                "the object already exists in the member cluster and is not managed by Evenkeel; to adopt it, \
                 set conflictResolution: Overwrite in the propagation policy"
                    .to_owned()
            }
            (_, Some(holder)) if self.still_manages(work, holder, key).await? => {
                format!("the object belongs to the Work {holder}, and only one Work can manage an object")
            }
            _ => return Ok(claim),
        };
        reconciled.objects.remove(key);
        Err(ApplyOutcome::Failed(why))
    }

    /// Returns whether the Work `holder` exists, is not being deleted, and still has a manifest for the object.
    async fn still_manages(
        &self,
        work: &Work,
        holder: &str,
        key: &ObjectKey,
    ) -> Result<bool, ApplyOutcome> {
        let holder = self.find_work(work.namespace(), holder).await;
        let holder = holder.map_err(|failure| ApplyOutcome::Unavailable(failure.to_string()))?;
        Ok(holder.is_some_and(|holder| {
            let manifests = holder.spec.workload.manifests.iter();
            let mut named = manifests.filter_map(|manifest| ObjectKey::of(manifest).ok());
            holder.metadata.deletion_timestamp.is_none()
                && named.any(|named| with_effective_namespace(&self.catalogue, named).is_same(key))
        }))
    }
}

/// Returns whether the member did not handle a request at all. A 500 does not count: kube-apiserver sends it for a manifest
/// that does not fit the schema, and for a webhook that is down.
fn is_unavailable(failure: &RequestError) -> bool {
    failure.is_passing() && failure.code() != Some(500)
}

/// Returns the outcome of a failed write. `own` describes the live object if this Work created it, and `is_known` says whether this
/// process has applied it before. Only the first write after an agent restart may have been unnecessary.
fn failure_outcome(
    failure: &RequestError,
    edits: &[String],
    own: Option<Interpretation>,
    is_known: bool,
) -> ApplyOutcome {
    let why = match conflict(failure) {
        Some(Conflict::Applied(fields)) => format!(
            "{fields}; to take ownership, set conflictResolution: Overwrite in the propagation policy"
        ),
        _ if edits.is_empty() => failure.to_string(),
        _ => format!("failed to revert {}: {failure}", lost_field::join(edits)),
    };
    match own {
        Some(_) if is_unavailable(failure) && !is_known => ApplyOutcome::Unavailable(why),
        Some(live) => ApplyOutcome::Rejected {
            why,
            status: live.status,
            observed: live.observed,
        },
        None => ApplyOutcome::Failed(why),
    }
}

/// Names the fields that people have added to an object. They stay, because the manifest does not set them, and so have to be reported.
fn describe_additions(work: &Work, key: &ObjectKey, live: &Value) -> Option<Box<str>> {
    if work.spec.workload.manifests.len() != 1 || managed_fields::by_hand(live).next().is_none() {
        return None;
    }
    let difference = drift::compare(work, live)?;
    let additions: Vec<_> = difference
        .added_by_hand()
        .map(|(manager, change)| format!("{} by {manager}", change.path))
        .collect();
    if additions.is_empty() {
        return None;
    }
    let additions = lost_field::join(&additions);
    Some(format!("{key} has fields that its manifest does not set: {additions}. Remove them in the member, or add them to the template").into())
}
