//! Applies one manifest to the member.

use evenkeel_interpreter::builtin::retention;
use evenkeel_shared::{
    moves,
    well_known::{CONFLICT_OVERWRITE, CONFLICT_RESOLUTION_ANNOTATION, RETAIN_REPLICAS_LABEL},
    work::Work,
};
use serde_json::{Value, json};

use super::{
    autoscaler,
    conflict::{Conflict, conflict},
    duplicate_keys, emptied,
    interpreter::{Interpretation, Rules},
    job,
    lost_field::has_all,
    managed_fields,
    manifest::{ObjectKey, digest, with_tracking_metadata, without_tracking_metadata},
    member,
    member::{RestMapping, with_effective_namespace},
    namespace,
    ownership::{Ownership, belongs_to, classify_ownership, other_cluster, owning_work},
    reconcile::{AppliedObject, ReconcileOutcome, Reconciler},
    record::{self, Record},
    redact::redact_secret_error,
    removal_decision::is_replaceable,
    shrink,
    status::ApplyOutcome,
    tombstone,
};
use crate::client::RequestError;

/// The maximum number of attempts at a write that is conditional on a resourceVersion, which any status update invalidates.
const MAX_ATTEMPTS: usize = 5;

impl Reconciler {
    /// Applies a manifest. On failure, returns the outcome to report in the Work's status.
    pub(super) async fn apply(
        &self,
        work: &Work,
        key: &ObjectKey,
        mapping: &RestMapping,
        desired: &Value,
        reconciled: &mut ReconcileOutcome,
    ) -> Result<AppliedObject, ApplyOutcome> {
        let rules = Rules::of(work);
        let mut attempts = MAX_ATTEMPTS;
        loop {
            let live = member::read(&self.member, mapping, key).await;
            let live = live.map_err(|failure| {
                reconciled.needs_discovery |= failure.is_not_found();
                if is_unavailable(&failure) {
                    ApplyOutcome::Unavailable(failure.to_string())
                } else {
                    ApplyOutcome::Failed(failure.to_string())
                }
            })?;
            let live = live.as_ref();
            if let Some(outcome) = job::not_recreated(work, key, live, reconciled.objects.get(key))
            {
                return Err(outcome);
            }
            let namespace = self
                .namespace
                .as_ref()
                .filter(|state| state.name == key.namespace);
            if let Some(why) = namespace
                .filter(|_| live.is_none())
                .and_then(|state| state.obstacle(key))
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
                    return Err(ApplyOutcome::Rejected {
                        why,
                        status: rules.interpret(live).status,
                    });
                }
                Some((_, Ok(retained))) => {
                    retained.map(|retained| with_tracking_metadata(&retained, work))
                }
                None => None,
            };
            let path = mapping.path(key);
            // A Work that has been applied comes from a restored store, and its Job has run already.
            if job::is_job(key)
                && !work.is_applied()
                && live.is_some_and(|live| job::finished(&live["status"]).is_some())
                && let Some(outcome) = self.replace_orphan(&path, live, desired).await
            {
                return Err(outcome);
            }
            attempts -= 1;
            // Once the agent has seen an object, only an autoscaler leads here without a reason to doubt the Work's status.
            let trusts_status = reconciled
                .objects
                .get(key)
                .is_none_or(|known| known.autoscaled);
            match self
                .write(
                    (work, trusts_status),
                    key,
                    &path,
                    (&manifest, retained),
                    live,
                    &claim,
                )
                .await
            {
                Ok((applied, retains_claims)) => {
                    if retains_claims {
                        reconciled.fail(format!(
                            "{key} retains its claims until the pods that move have ended"
                        ));
                    }
                    return Ok(AppliedObject {
                        manifest_hash: if retains_claims { 0 } else { digest(desired) },
                        shared,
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
                                self.interpret_refused(work, key, &rules, (&manifest, live))
                                    .await,
                            ),
                            None => None,
                        };
                    let is_known = reconciled.objects.contains_key(key);
                    return Err(failure_outcome(
                        &redact_secret_error(key, failure),
                        own,
                        is_known,
                    ));
                }
            }
        }
    }

    /// Deletes an orphan without its pods, if the member would create its successor. Returns `None` if the object stays.
    async fn replace_orphan(
        &self,
        path: &str,
        live: Option<&Value>,
        manifest: &Value,
    ) -> Option<ApplyOutcome> {
        let live = live.filter(|live| is_replaceable(live))?;
        if !member::is_valid(&self.member, path, manifest).await {
            return None;
        }
        let mut options = member::delete_options(live, false);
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
        (manifest, live): (&Value, &Value),
    ) -> Interpretation {
        let (mut interpreted, asked) = (rules.interpret(live), &manifest["spec"]["replicas"]);
        if let Some(Value::Object(status)) = &mut interpreted.status
            && (status.get(moves::DESIRED_REPLICAS_FIELD)).is_some_and(|count| count != asked)
            && manifest["apiVersion"] == "apps/v1"
        {
            let mut sent = manifest.clone();
            let is_retained = self.retain(work, key, &mut sent, live).await.is_ok()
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
        if let Some(owner) = other.filter(|_| claim == Ownership::Managed && !overwrites) {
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

    /// Writes a manifest, makes the agent the only owner of its fields, and returns the stored object, with whether it
    /// [retains claims](shrink) for now. `retained` is the result of a `Retain` script.
    async fn write(
        &self,
        (work, trusts_status): (&Work, bool),
        key: &ObjectKey,
        path: &str,
        (manifest, retained): (&Value, Option<Value>),
        live: Option<&Value>,
        claim: &Ownership,
    ) -> Result<(Value, bool), RequestError> {
        if *claim == Ownership::Shared {
            let manager = namespace::shared_manager(live, &self.cluster_uid);
            return match live
                .filter(|live| trusts_status && work.is_applied() && has_all(manifest, live))
            {
                Some(live) => Ok((live.clone(), false)),
                None => Ok((
                    namespace::apply_shared(&self.member, &manager, path, manifest).await?,
                    false,
                )),
            };
        }
        let resolution = &manifest["metadata"]["annotations"][CONFLICT_RESOLUTION_ANNOTATION];
        let overwrite = resolution == CONFLICT_OVERWRITE;
        let mut sent = manifest.clone();
        tombstone::annotate(&mut sent, work, live);
        let has_script = retained.is_some();
        let retained = retained
            .filter(|retained| retained != manifest)
            .map(|mut retained| {
                tombstone::annotate(&mut retained, work, live);
                retained
            });
        let (record, mut live) = (
            Record::new(&self.cluster_uid, work, manifest, live),
            live.cloned(),
        );
        let mut retains_claims = false;
        if let Some(found) = live.take() {
            // An object of karmada-agent has the managed label, and is adopted without Overwrite.
            let takeover = *claim == Ownership::Adopt || !managed_fields::was_applied(&found);
            let entries = managed_fields::inherit(&found, &sent, takeover);
            let inherited = member::set_managed_fields(&self.member, path, found, entries).await?;
            // Retention depends on who owns the replicas now: the apply removes an inherited field that it does not name.
            if let Some(retained) = retained {
                retention::apply_retained(&mut sent, &retained, &inherited);
            }
            if has_script {
                // The values that the script has read must still be the live ones, also if it has changed nothing.
                sent["metadata"]["resourceVersion"] =
                    inherited["metadata"]["resourceVersion"].clone();
            }
            self.retain(work, key, &mut sent, &inherited).await?;
            let inherited = self.release_rolling_update(path, &sent, inherited).await?;
            retains_claims =
                shrink::retain_claims(&self.member, (work, path), &mut sent, &inherited).await?;
            if !takeover && record.holds(&sent, &inherited, trusts_status.then_some(work)) {
                return Ok((inherited, retains_claims));
            }
            live = Some(inherited);
        }
        record.annotate(&mut sent);
        let mut stored = self
            .apply_or_patch(path, &sent, live.as_ref(), overwrite)
            .await;
        if let Err(failure) = &stored
            && namespace::is_missing(failure, &key.namespace)
            && self
                .namespace
                .as_ref()
                .is_none_or(|state| state.name != key.namespace)
        {
            member::create_namespace(&self.member, &key.namespace).await?;
            stored = self.apply_or_patch(path, &sent, None, overwrite).await;
        }
        if let Err(failure) = &stored
            && conflict(failure) == Some(Conflict::Changed)
        {
            stored = self.apply_or_patch(path, &sent, live.as_ref(), true).await;
        }
        if let (Err(failure), Some(live)) = (&stored, &live)
            && let Some(patch) = emptied::patch(failure, &sent, live)
        {
            let patched: Value = self.member.merge(path, &patch).await?;
            if let Some(version) = sent.pointer_mut("/metadata/resourceVersion") {
                version.clone_from(&patched["metadata"]["resourceVersion"]);
            }
            stored = self
                .apply_or_patch(path, &sent, Some(&patched), overwrite)
                .await;
        }
        // A Job's pod template is immutable, so what the member has changed in it has to stay.
        if let (Err(failure), Some(live), Some(_)) = (&stored, &live, &record.pods)
            && failure.code() == Some(422)
            && Record::of(live).is_some_and(|earlier| earlier.pods == record.pods)
        {
            sent["spec"]["template"] = live["spec"]["template"].clone();
            stored = self.apply_or_patch(path, &sent, Some(live), true).await;
        }
        let stored = stored?;
        let entries = managed_fields::inherit(&stored, &sent, false);
        let stored = member::set_managed_fields(&self.member, path, stored, entries).await?;
        let entries = managed_fields::disown_others(&stored, overwrite);
        let stored = member::set_managed_fields(&self.member, path, stored, entries).await?;
        Ok((stored, retains_claims))
    }

    /// Makes the next apply remove a `rollingUpdate` that the member has defaulted and that the manifest's strategy forbids. An apply
    /// removes only what the agent owns (<https://github.com/kubernetes/kubernetes/issues/100151>).
    async fn release_rolling_update(
        &self,
        path: &str,
        sent: &Value,
        live: Value,
    ) -> Result<Value, RequestError> {
        let is_forbidden = |field: &&str| {
            sent["apiVersion"] == "apps/v1"
                && sent["kind"] != "DaemonSet"
                && matches!(
                    sent["spec"][field]["type"].as_str(),
                    Some("Recreate" | "OnDelete")
                )
                && live["spec"][field]["rollingUpdate"].is_object()
        };
        let entries = ["strategy", "updateStrategy"]
            .into_iter()
            .find(is_forbidden)
            .map(|field| {
                let parameters =
                    json!({".": {}, "f:maxSurge": {}, "f:maxUnavailable": {}, "f:partition": {}});
                managed_fields::with_fields(
                    &live,
                    &json!({"f:spec": {format!("f:{field}"): {"f:rollingUpdate": parameters}}}),
                )
            });
        member::set_managed_fields(&self.member, path, live, entries).await
    }

    /// Adjusts a manifest so that applying it preserves the fields that the member controls.
    async fn retain(
        &self,
        work: &Work,
        key: &ObjectKey,
        sent: &mut Value,
        live: &Value,
    ) -> Result<(), RequestError> {
        retention::retain_job_selector(sent, live);
        let replicas = |object: &Value| object["spec"]["replicas"].as_i64();
        record::retain_pull_secrets(sent, live);
        let is_retained = sent["metadata"]["labels"][RETAIN_REPLICAS_LABEL] == "true";
        if let Some(current) =
            replicas(live).filter(|_| managed_fields::owns(live, "/f:spec/f:replicas"))
        {
            // The template has stopped the workload, so the template starts it.
            if is_retained && current == 0 {
                return Ok(());
            }
            // Dropping the count from the apply would reset it under an autoscaler that has not written it yet.
            if replicas(sent).is_none() && sent["spec"].is_object() {
                let is_scaled = match autoscaler::find(&self.member, key).await {
                    Err(failure) if failure.is_passing() => return Err(failure),
                    found => is_retained || !matches!(found, Ok(None)),
                };
                if is_scaled {
                    sent["spec"]["replicas"] = current.max(1).into();
                }
                return Ok(());
            }
        }
        let was_autoscaled = retention::was_autoscaled(sent, live);
        let raise_to = moves::raise_to(work).unwrap_or(0);
        // An autoscaler that is content with the count has never written it, as when a replacement starts at the size that was serving.
        if let Some((template, current)) = replicas(sent).zip(replicas(live))
            && (was_autoscaled
                || (template < current.max(raise_to) && retention::has_own_replicas(sent, live)))
        {
            let overridden = match autoscaler::find(&self.member, key).await {
                Ok(Some(autoscaler)) => autoscaler
                    .replica_override(template, current, raise_to)
                    .or((!was_autoscaled).then_some(current.max(template))),
                Ok(None) => Some(template),
                Err(failure) if failure.is_passing() => return Err(failure),
                // An agent that may not list autoscalers assumes that the one that wrote the count exists.
                Err(_) => None,
            };
            if let Some(replicas) = overridden {
                sent["spec"]["replicas"] = replicas.into();
                return Ok(());
            }
        }
        retention::retain(sent, live);
        Ok(())
    }

    /// Stores a manifest by server-side apply, or as [`duplicate_keys`] describes where the member rejects that.
    async fn apply_or_patch(
        &self,
        path: &str,
        sent: &Value,
        live: Option<&Value>,
        force: bool,
    ) -> Result<Value, RequestError> {
        match self.member.apply(path, sent, force).await {
            Err(failure) if duplicate_keys::is_duplicate_key_error(&failure) => {}
            applied => return applied,
        }
        let Some(live) = live else {
            return member::create(&self.member, path, sent).await;
        };
        let unique = duplicate_keys::deduplicated(sent);
        let mut merged: Value = self.member.dry_run_apply(path, &unique, force).await?;
        duplicate_keys::restore(&mut merged, sent);
        for field in ["managedFields", "generation"] {
            merged["metadata"][field] = live["metadata"][field].clone();
        }
        let mut patch = duplicate_keys::merge_patch(live, &merged);
        patch["metadata"]["resourceVersion"] = live["metadata"]["resourceVersion"].clone();
        self.member.merge(path, &patch).await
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
    own: Option<Interpretation>,
    is_known: bool,
) -> ApplyOutcome {
    let why = match conflict(failure) {
        Some(Conflict::Applied(fields)) => format!(
            "{fields}; to take ownership, set conflictResolution: Overwrite in the propagation policy"
        ),
        _ => failure.to_string(),
    };
    match own {
        Some(_) if is_unavailable(failure) && !is_known => ApplyOutcome::Unavailable(why),
        Some(live) => ApplyOutcome::Rejected {
            why,
            status: live.status,
        },
        None => ApplyOutcome::Failed(why),
    }
}
