//! Writes a manifest that its Work may apply, so that the agent owns its fields and the member keeps its own.

use evenkeel_interpreter::{
    Interpreter,
    builtin::{self, batch_job, retention},
    drift::fields::has_all,
};
use evenkeel_shared::{
    moves,
    well_known::{
        CONFLICT_OVERWRITE, CONFLICT_RESOLUTION_ANNOTATION, RETAIN_REPLICAS_LABEL,
        TEMPLATE_UID_ANNOTATION,
    },
    work::Work,
};
use serde_json::{Value, json};

use super::reconciler::Reconciler;
use crate::{
    client::RequestError,
    deliver::{
        member::{autoscaler, default_account, pod_security, rest, shrink},
        object::{
            conflict::{Conflict, conflict},
            displaced, duplicate_keys, emptied,
            last_apply::{self, LastApply},
            lost_field::{self, LostField},
            managed_fields,
            manifest::ObjectKey,
            ownership::Ownership,
            tombstone,
        },
        report::namespace,
    },
};

/// One manifest that is to be written.
pub(crate) struct Attempt<'a> {
    pub work: &'a Work,
    /// Whether the Work's status may vouch for an object that has no record of its last apply.
    pub trusts_status: bool,
    pub key: &'a ObjectKey,
    pub path: &'a str,
    pub manifest: &'a Value,
    /// The manifest with the values that are the member's.
    pub retained: Option<Value>,
}

impl Reconciler {
    /// Writes a manifest, makes the agent the only owner of its fields, and returns the stored object, with whether it
    /// [retains claims](shrink) for now. `reverted` gets a clause for each edit in the
    /// member that is taken back, also if a later request fails.
    pub(crate) async fn write(
        &self,
        attempt: Attempt<'_>,
        live: Option<&Value>,
        claim: &Ownership,
        reverted: &mut Vec<String>,
    ) -> Result<(Value, bool), RequestError> {
        let Attempt {
            work,
            trusts_status,
            key,
            path,
            manifest,
            retained,
        } = attempt;
        if *claim == Ownership::Shared {
            let manager = namespace::shared_manager(live, &self.cluster_uid);
            let manifest = &pod_security::without_weaker_level(manifest, live);
            let stored = match live {
                Some(live) if trusts_status && work.is_applied() && has_all(manifest, live) => {
                    live.clone()
                }
                _ if key.rank() == 0 => {
                    rest::apply_shared(&self.member, &manager, path, manifest).await?
                }
                _ => default_account::apply(&self.member, &manager, path, manifest).await?,
            };
            return Ok((stored, false));
        }
        let resolution = &manifest["metadata"]["annotations"][CONFLICT_RESOLUTION_ANNOTATION];
        let overwrite = resolution == CONFLICT_OVERWRITE;
        let mut sent = manifest.clone();
        tombstone::annotate(&mut sent, work, live);
        let has_read_live = retained.is_some();
        let retained = retained
            .filter(|retained| retained != manifest)
            .map(|mut retained| {
                tombstone::annotate(&mut retained, work, live);
                retained
            });
        let record = LastApply::new(&self.cluster_uid, work, manifest, live);
        let mut live = live.cloned();
        let mut retains_claims = false;
        let mut lost = Vec::new();
        if let Some(found) = live.take() {
            // An object of karmada-agent has the managed label, and is adopted without Overwrite.
            let takeover = *claim == Ownership::Adopt || !managed_fields::was_applied(&found);
            let found = if takeover {
                self.void_record(path, found).await?
            } else {
                found
            };
            let entries = managed_fields::inherit(&found, &sent, takeover);
            let inherited = rest::set_managed_fields(&self.member, path, found, entries).await?;
            // Retention depends on who owns the replicas now: the apply removes an inherited field that it does not name.
            if let Some(retained) = retained {
                retention::apply_retained(&mut sent, &retained, &inherited);
            }
            if has_read_live {
                // The retained values must still be the live ones, also if a script has changed nothing.
                sent["metadata"]["resourceVersion"] =
                    inherited["metadata"]["resourceVersion"].clone();
            }
            self.retain(work, &record, key, &mut sent, &inherited)
                .await?;
            let mut inherited = self
                .release_rolling_update(work, path, &sent, inherited)
                .await?;
            retains_claims =
                shrink::retain_claims(&self.member, work, path, &mut sent, &inherited).await?;
            if !takeover && record.holds(&sent, &inherited, trusts_status.then_some(work)) {
                return Ok((inherited, retains_claims));
            }
            if !takeover {
                lost = lost_field::edits(
                    &sent,
                    &inherited,
                    LastApply::was_applied(work, manifest, &inherited),
                );
            }
            if !lost.is_empty()
                && LastApply::was_applied(work, manifest, &inherited)
                && let Some((patch, removed)) =
                    displaced::renamed(&self.member, path, &sent, &inherited).await?
            {
                inherited = self
                    .clear_way(path, &mut sent, patch, removed, reverted)
                    .await?;
            }
            live = Some(inherited);
        }
        record.annotate(&mut sent);
        let scaling = live
            .as_ref()
            .and_then(|live| scaling_patch(&record, &sent, live));
        let stored = match scaling {
            Some(patch) => self.member.merge(path, &patch).await?,
            None => {
                self.store(
                    key,
                    path,
                    &mut sent,
                    live.as_ref(),
                    (&record, overwrite),
                    reverted,
                )
                .await?
            }
        };
        let remaining = if lost.is_empty() {
            Vec::new()
        } else {
            LostField::all(&sent, &stored)
        };
        reverted.splice(
            ..0,
            lost.into_iter()
                .filter(|(field, _)| !remaining.contains(field))
                .map(|(_, edit)| edit),
        );
        let entries = managed_fields::inherit(&stored, &sent, false);
        let stored = rest::set_managed_fields(&self.member, path, stored, entries).await?;
        let entries = managed_fields::disown_others(&stored, overwrite);
        let stored = rest::set_managed_fields(&self.member, path, stored, entries).await?;
        Ok((stored, retains_claims))
    }

    /// Makes the record on an object that the agent has not written vouch for nothing. It has been copied from an earlier object, and once the
    /// agent owns the fields, it would hide that the apply fails.
    async fn void_record(&self, path: &str, live: Value) -> Result<Value, RequestError> {
        if !managed_fields::is_foreign(&live) {
            return Ok(live);
        }
        let Some(copied) = LastApply::of(&live) else {
            return Ok(live);
        };
        let mut patch =
            json!({"metadata": {"resourceVersion": live["metadata"]["resourceVersion"]}});
        copied.voided().annotate(&mut patch);
        self.member.merge(path, &patch).await
    }

    /// Applies a manifest, and removes the obstacles for which the member rejects it.
    async fn store(
        &self,
        key: &ObjectKey,
        path: &str,
        sent: &mut Value,
        live: Option<&Value>,
        (record, overwrite): (&LastApply, bool),
        reverted: &mut Vec<String>,
    ) -> Result<Value, RequestError> {
        let mut stored = self.apply_or_patch(path, sent, live, overwrite).await;
        if let Err(failure) = &stored
            && namespace::is_missing(failure, &key.namespace)
            && self
                .namespace
                .as_ref()
                .is_none_or(|state| state.name != key.namespace)
        {
            rest::create_namespace(&self.member, &key.namespace).await?;
            stored = self.apply_or_patch(path, sent, None, overwrite).await;
        }
        if stored
            .as_ref()
            .is_err_and(|failure| conflict(failure) == Some(Conflict::Changed))
        {
            stored = self.apply_or_patch(path, sent, live, true).await;
        }
        let (failure, live) = match (stored, live) {
            (Err(failure), Some(live)) if failure.code() == Some(422) => (failure, live),
            (stored, _) => return stored,
        };
        let settled = settled_parts(sent, live, record);
        let (patch, removed) = if let Some(patch) = emptied::patch(&failure, sent, live) {
            (patch, Vec::new())
        } else if settled.is_empty() {
            displaced::repair(&self.member, path, sent, live)
                .await?
                .ok_or(failure)?
        } else {
            for pointer in settled {
                if let Some((part, kept)) = sent.pointer_mut(pointer).zip(live.pointer(pointer)) {
                    part.clone_from(kept);
                }
            }
            return self.apply_or_patch(path, sent, Some(live), true).await;
        };
        let patched = self.clear_way(path, sent, patch, removed, reverted).await?;
        self.apply_or_patch(path, sent, Some(&patched), true).await
    }

    /// Sends a merge patch that removes what is in the way of an apply, and returns the object. The agent's apply inherits its fields.
    async fn clear_way(
        &self,
        path: &str,
        sent: &mut Value,
        patch: Value,
        removed: Vec<String>,
        reverted: &mut Vec<String>,
    ) -> Result<Value, RequestError> {
        let patched: Value = self.member.merge(path, &patch).await?;
        reverted.extend(removed);
        let entries = managed_fields::inherit(&patched, sent, false);
        let patched = rest::set_managed_fields(&self.member, path, patched, entries).await?;
        if let Some(version) = sent.pointer_mut("/metadata/resourceVersion") {
            version.clone_from(&patched["metadata"]["resourceVersion"]);
        }
        Ok(patched)
    }

    /// Makes the next apply remove a `rollingUpdate` that the member has defaulted and that the manifest's strategy has no use for. An
    /// apply removes only what the agent owns (<https://github.com/kubernetes/kubernetes/issues/100151>).
    async fn release_rolling_update(
        &self,
        work: &Work,
        path: &str,
        sent: &Value,
        live: Value,
    ) -> Result<Value, RequestError> {
        // A DaemonSet may keep it with any strategy. It then stands in the Work's manifest, as a default that is not sent.
        let keeps_it = |whole: &Value| {
            whole["kind"] == "DaemonSet"
                && whole["spec"]["updateStrategy"]["rollingUpdate"].is_object()
        };
        let is_unused = |field: &&str| {
            sent["apiVersion"] == "apps/v1"
                && !work.spec.workload.manifests.iter().any(keeps_it)
                && matches!(
                    sent["spec"][field]["type"].as_str(),
                    Some("Recreate" | "OnDelete")
                )
                && live["spec"][field]["rollingUpdate"].is_object()
        };
        let entries = ["strategy", "updateStrategy"]
            .into_iter()
            .find(is_unused)
            .map(|field| {
                let parameters =
                    json!({".": {}, "f:maxSurge": {}, "f:maxUnavailable": {}, "f:partition": {}});
                managed_fields::with_fields(
                    &live,
                    &json!({"f:spec": {format!("f:{field}"): {"f:rollingUpdate": parameters}}}),
                )
            });
        rest::set_managed_fields(&self.member, path, live, entries).await
    }

    /// Adjusts a manifest so that applying it preserves the fields that the member controls.
    pub(crate) async fn retain(
        &self,
        work: &Work,
        record: &LastApply,
        key: &ObjectKey,
        sent: &mut Value,
        live: &Value,
    ) -> Result<(), RequestError> {
        retention::retain_job_selector(sent, live);
        retention::retain_suspension(sent, live, record.orders_suspension(live));
        let replicas = |object: &Value| object["spec"]["replicas"].as_i64();
        last_apply::retain_pull_secrets(sent, live);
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
        if !is_retained && record.orders_replicas(live) {
            return Ok(());
        }
        let was_autoscaled = retention::was_autoscaled(sent, live);
        let raise_to = moves::raise_to(work).unwrap_or(0);
        // An autoscaler that is content with the count has never written it, as when a replacement starts at the size that was serving.
        if let Some((template, current)) = replicas(sent).zip(replicas(live))
            && (was_autoscaled
                || ((template != current || raise_to > current)
                    && retention::has_own_replicas(sent, live)))
        {
            let overridden = match autoscaler::find(&self.member, key).await {
                Ok(Some(autoscaler)) => autoscaler
                    .replica_override(template, current, raise_to, was_autoscaled)
                    .or((!was_autoscaled).then_some(current)),
                Ok(None) if retention::was_scaled_by_keda(live) => None,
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
            return rest::create(&self.member, path, sent).await;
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

/// Returns the patch that only scales a workload, if an apply would also undo what a webhook has changed in its pod template at its
/// creation. That would replace every pod.
fn scaling_patch(record: &LastApply, sent: &Value, live: &Value) -> Option<Value> {
    let is_mutated = !has_all(&sent["spec"]["template"], &live["spec"]["template"]);
    if !is_mutated || !record.only_scales(live) {
        return None;
    }
    let mut patch = json!({"metadata": {"resourceVersion": live["metadata"]["resourceVersion"], "annotations": sent["metadata"]["annotations"]}});
    for field in ["replicas", "persistentVolumeClaimRetentionPolicy"] {
        if let Some(value) = sent["spec"].get(field) {
            patch["spec"][field] = value.clone();
        }
    }
    // An edit in the member, or a count that is dropped, needs the apply.
    let mut spec = sent["spec"].as_object()?.clone();
    let is_counted =
        spec.remove("replicas").is_some() || !managed_fields::owns(live, "/f:spec/f:replicas");
    let rest = json!({"metadata": {"labels": sent["metadata"]["labels"]}, "spec": spec});
    if LostField::find(&rest, live).is_some() || !is_counted {
        return None;
    }
    Some(patch)
}

/// Returns the parts of a rejected manifest that keep their live values. A Job or a Pod that has finished is not run otherwise any more,
/// and what the member has changed in a Job's immutable pod template has to stay.
fn settled_parts(sent: &Value, live: &Value, record: &LastApply) -> &'static [&'static str] {
    let template =
        |object: &Value| object["metadata"]["annotations"][TEMPLATE_UID_ANNOTATION].clone();
    let status = &live["status"];
    let has_ended = |has_finished: bool| has_finished && template(sent) == template(live);
    if builtin::kind(live) == Some("Pod")
        && has_ended(status["phase"] == "Succeeded" || status["phase"] == "Failed")
    {
        return &["/spec"];
    }
    if !batch_job::is_one(live) {
        return &[];
    }
    if has_ended(Interpreter::default().has_finished(live)) {
        return &["/spec/template", "/spec/completions"];
    }
    if LastApply::of(live).is_some_and(|earlier| earlier.pods == record.pods) {
        return &["/spec/template"];
    }
    &[]
}
