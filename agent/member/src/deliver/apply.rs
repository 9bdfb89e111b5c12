//! Applies one manifest to the member.

use evenkeel_shared::{
    well_known::{CONFLICT_OVERWRITE, CONFLICT_RESOLUTION_ANNOTATION},
    work::Work,
};
use serde_json::Value;

use super::{
    autoscaler,
    conflict::{Conflict, conflict},
    duplicate_keys, job, managed_fields,
    manifest::{ObjectKey, digest, unmarked},
    member,
    member::{Served, scoped},
    ownership::{Claim, belongs_to, claim, placed_by},
    reconcile::{Pass, Placed, Reconciler},
    redact::discreet,
    reflect::reflect,
    retention,
    status::Fate,
    tombstone,
};
use crate::client::Failure;

/// The maximum number of attempts at a write that is conditional on a resourceVersion, which any status update invalidates.
const ATTEMPTS: usize = 5;

impl Reconciler {
    /// Applies a manifest. On failure, returns the outcome to report in the Work's status.
    pub(super) async fn apply(
        &self,
        work: &Work,
        key: &ObjectKey,
        served: &Served,
        desired: &Value,
        pass: &mut Pass,
    ) -> Result<Placed, Fate> {
        let mut attempts = ATTEMPTS;
        loop {
            let live = member::read(&self.member, served, key).await;
            let live = live.map_err(|failure| {
                pass.catalogue_missed |= failure.is_not_found();
                if is_unavailable(&failure) {
                    Fate::Unasked(failure.to_string())
                } else {
                    Fate::Failed(failure.to_string())
                }
            })?;
            let live = live.as_ref();
            if let Some(fate) = job::not_recreated(work, key, live, pass.objects.get(key)) {
                return Err(fate);
            }
            let claim = self.check_claim(work, key, live, desired, pass).await?;
            let shared = claim == Claim::Share;
            let mut manifest = desired.clone();
            if shared {
                manifest = unmarked(manifest);
            }
            let path = served.path(key);
            attempts -= 1;
            match self.write(work, key, &path, &manifest, live, &claim).await {
                Ok(applied) => {
                    return Ok(Placed {
                        desired: digest(desired),
                        shared,
                        ..Placed::seen(served.clone(), &manifest, &applied)
                    });
                }
                Err(failure)
                    if attempts > 0 && failure.is_conflict() && conflict(&failure).is_none() => {}
                Err(failure) => {
                    let own = live.filter(|live| belongs_to(live, work.namespace(), work.name()));
                    let is_known = pass.objects.contains_key(key);
                    return Err(failed(&discreet(key, failure), own, is_known));
                }
            }
        }
    }

    /// Returns the Work's ownership of an object if it allows a write.
    async fn check_claim(
        &self,
        work: &Work,
        key: &ObjectKey,
        live: Option<&Value>,
        desired: &Value,
        pass: &mut Pass,
    ) -> Result<Claim, Fate> {
        let claim = claim(live, desired);
        let holder = live.and_then(|live| placed_by(live, work.namespace()));
        let why = match (&claim, holder.filter(|name| *name != work.name())) {
            (Claim::Going, _) => {
                "the object is being deleted in the member cluster and will be recreated when the deletion completes"
                    .to_owned()
            }
            (Claim::Refused, _) => {
                "the object already exists in the member cluster and is not managed by Evenkeel; to adopt it, \
                 set conflictResolution: Overwrite in the propagation policy"
                    .to_owned()
            }
            (_, Some(holder)) if self.still_places(work, holder, key).await? => {
                format!("the object belongs to the Work {holder}, and only one Work can manage an object")
            }
            _ => return Ok(claim),
        };
        pass.objects.remove(key);
        Err(Fate::Failed(why))
    }

    /// Returns whether the Work `holder` exists, is not being deleted, and still has a manifest for the object.
    async fn still_places(&self, work: &Work, holder: &str, key: &ObjectKey) -> Result<bool, Fate> {
        let holder = self.find_work(work.namespace(), holder).await;
        let holder = holder.map_err(|failure| Fate::Unasked(failure.to_string()))?;
        Ok(holder.is_some_and(|holder| {
            let manifests = holder.spec.workload.manifests.iter();
            let mut named = manifests.filter_map(|manifest| ObjectKey::of(manifest).ok());
            holder.metadata.deletion_timestamp.is_none()
                && named.any(|named| scoped(&self.catalogue, named).is_same(key))
        }))
    }

    /// Writes a manifest, makes the agent the only owner of its fields, and returns the stored object.
    async fn write(
        &self,
        work: &Work,
        key: &ObjectKey,
        path: &str,
        manifest: &Value,
        live: Option<&Value>,
        claim: &Claim,
    ) -> Result<Value, Failure> {
        if *claim == Claim::Share {
            return self.member.apply(path, manifest, false).await;
        }
        let resolution = &manifest["metadata"]["annotations"][CONFLICT_RESOLUTION_ANNOTATION];
        let overwrite = resolution == CONFLICT_OVERWRITE;
        let mut sent = manifest.clone();
        tombstone::mark(&mut sent, work, live);
        let mut live = live.cloned();
        if let Some(found) = live.take() {
            // An object of karmada-agent has the managed label, and is adopted without Overwrite.
            let takeover = *claim == Claim::TakeOver || !managed_fields::was_applied(&found);
            let entries = managed_fields::inherit(&found, &sent, takeover);
            let inherited = member::set_managed_fields(&self.member, path, found, entries).await?;
            // Retention depends on who owns the replicas now: the apply removes an inherited field that it does not name.
            self.retain(key, &mut sent, &inherited).await?;
            live = Some(inherited);
        }
        let mut stored = self.store(path, &sent, live.as_ref(), overwrite).await;
        if let Err(failure) = &stored
            && lacks_namespace(failure, &key.namespace)
        {
            member::make_namespace(&self.member, &key.namespace).await?;
            stored = self.store(path, &sent, None, overwrite).await;
        }
        if let Err(failure) = &stored
            && conflict(failure) == Some(Conflict::Changed)
        {
            stored = self.store(path, &sent, live.as_ref(), true).await;
        }
        let stored = stored?;
        let entries = managed_fields::inherit(&stored, &sent, false);
        let stored = member::set_managed_fields(&self.member, path, stored, entries).await?;
        let entries = managed_fields::disown_others(&stored, overwrite);
        member::set_managed_fields(&self.member, path, stored, entries).await
    }

    /// Adjusts a manifest so that applying it preserves the fields that the member controls.
    async fn retain(&self, key: &ObjectKey, sent: &mut Value, live: &Value) -> Result<(), Failure> {
        retention::retain_job_selector(sent, live);
        let replicas = |object: &Value| object["spec"]["replicas"].as_i64();
        if let Some((template, current)) = replicas(sent).zip(replicas(live))
            && retention::was_autoscaled(sent, live)
        {
            let overridden = match autoscaler::find(&self.member, key).await {
                Ok(Some(autoscaler)) => autoscaler.overridden(template, current),
                Ok(None) => Some(template),
                Err(failure) if failure.is_passing() => return Err(failure),
                // An agent that may not list autoscalers assumes that one exists.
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
    async fn store(
        &self,
        path: &str,
        sent: &Value,
        live: Option<&Value>,
        force: bool,
    ) -> Result<Value, Failure> {
        match self.member.apply(path, sent, force).await {
            Err(failure) if duplicate_keys::caused(&failure) => {}
            applied => return applied,
        }
        let Some(live) = live else {
            return member::create(&self.member, path, sent).await;
        };
        let unique = duplicate_keys::deduplicated(sent);
        let mut wanted: Value = self.member.dry_run_apply(path, &unique, force).await?;
        duplicate_keys::restore(&mut wanted, sent);
        for field in ["managedFields", "generation"] {
            wanted["metadata"][field] = live["metadata"][field].clone();
        }
        let mut patch = duplicate_keys::merge_patch(live, &wanted);
        patch["metadata"]["resourceVersion"] = live["metadata"]["resourceVersion"].clone();
        self.member.merge(path, &patch).await
    }
}

/// Returns whether a request failed because its namespace does not exist.
fn lacks_namespace(failure: &Failure, namespace: &str) -> bool {
    matches!(failure, Failure::Refused(status)
        if status.code == 404
            && !namespace.is_empty()
            && status
                .details
                .as_ref()
                .is_some_and(|details| details.kind == "namespaces" && details.name == namespace))
}

/// Returns whether the member did not handle a request at all. A 500 does not count: kube-apiserver sends it for a manifest
/// that does not fit the schema, and for a webhook that is down.
fn is_unavailable(failure: &Failure) -> bool {
    failure.is_passing() && failure.code() != Some(500)
}

/// Returns the outcome of a failed write. `own` is the live object if this Work created it, and `is_known` says whether this
/// process has applied it before. Only the first write after an agent restart may have been unnecessary.
fn failed(failure: &Failure, own: Option<&Value>, is_known: bool) -> Fate {
    let why = match conflict(failure) {
        Some(Conflict::Applied(fields)) => format!(
            "{fields}; to take ownership, set conflictResolution: Overwrite in the propagation policy"
        ),
        _ => failure.to_string(),
    };
    match own {
        Some(_) if is_unavailable(failure) && !is_known => Fate::Unasked(why),
        Some(live) => Fate::Rejected {
            why,
            status: reflect(live).ok().flatten(),
        },
        None => Fate::Failed(why),
    }
}
