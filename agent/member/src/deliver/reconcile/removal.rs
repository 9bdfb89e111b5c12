//! Removes objects from the member, as far as [`decide`] allows it.

use std::{collections::BTreeSet, time::Duration};

use evenkeel_interpreter::builtin;
use evenkeel_shared::{
    condition,
    delivery::{BEING_DELETED, DELETION_BLOCKED},
    moves::{CLAIMS_DETACHED, Deletion},
    well_known::{
        EXECUTION_FINALIZER, RELEASED, TEMPLATE_UID_ANNOTATION, WORK_NAMESPACE_ANNOTATION,
    },
    work::Work,
};
use serde_json::Value;

use super::{
    reconciler::{ReconcileOutcome, Reconciler},
    removal_decision::{
        FINALIZERS, Instances, PODS_END, REPLACEMENTS, Removal, RemovalCause, decide, serving,
        wait_for_end,
    },
};
use crate::{
    backoff::Backoff,
    client::RequestError,
    clock,
    deliver::{
        member::default_account,
        member::{
            claims::OwnedClaims,
            finalizers,
            rest::{self, RestMapping, with_effective_namespace},
            survivors::awaited_pod,
        },
        object::ownership::is_managed,
        object::{
            manifest::ObjectKey,
            ownership::{ANY_TEMPLATE, owning_work},
        },
        report::namespace,
        report::{applied::AppliedObjects, status},
    },
};

/// The number of custom resources that are read to decide about their CRD.
const CUSTOM_RESOURCE_SAMPLE_SIZE: usize = 20;
/// The seconds for which the deleted Work of a CRD waits for the deletion of the Works of its custom resources. Then the CRD
/// is released, because its next Work cannot be created before this one is gone.
const CRD_WAIT_SECONDS: i64 = 30;
/// The seconds after which a finalizer that holds a deletion is reported. Most take less.
const FINALIZER_WAIT_SECONDS: i64 = 10;
/// The seconds after which any other wait is reported. A pod has 30 to end by default.
const PODS_WAIT_SECONDS: i64 = 35;

fn is_crd(key: &ObjectKey) -> bool {
    key.group_version().0 == "apiextensions.k8s.io" && key.kind == "CustomResourceDefinition"
}

impl Reconciler {
    /// Removes the objects that earlier generations of the Work applied and the current one does not name.
    pub(crate) async fn prune(
        &self,
        work: &Work,
        results: &[status::ManifestResult],
        reconciled: &mut ReconcileOutcome,
    ) {
        let desired: BTreeSet<&ObjectKey> = results
            .iter()
            .filter_map(|result| result.key.as_ref())
            .collect();
        // A manifest in another API version still names the same object.
        let is_named = |key: &ObjectKey| desired.iter().any(|desired| desired.is_same(key));
        reconciled
            .objects
            .retain(|key, _| desired.contains(key) || !is_named(key));
        let mut obsolete = self.reported(work);
        obsolete.extend(reconciled.objects.keys().cloned());
        obsolete.retain(|key| !is_named(key));
        if !obsolete.is_empty() && !self.may_prune {
            reconciled.removal_deferred = true;
            return;
        }
        self.remove_all(RemovalCause::ManifestDropped(work), obsolete, reconciled)
            .await;
    }

    /// Removes all objects of a Work that is being deleted, and then the agent's finalizer.
    pub(crate) async fn finalize(&self, work: &Work, cached: AppliedObjects) -> ReconcileOutcome {
        let mut reconciled = ReconcileOutcome::new(cached);
        let mut own = work.metadata.finalizers.clone().unwrap_or_default();
        if !own.iter().any(|name| name == EXECUTION_FINALIZER) {
            reconciled.finalized = true;
            return reconciled;
        }
        if !self.may_remove {
            reconciled.removal_deferred = true;
            return reconciled;
        }
        let mut keys = self.reported(work);
        keys.extend(reconciled.objects.keys().cloned());
        let manifests = work.spec.workload.manifests.iter();
        let named = manifests.filter_map(|manifest| ObjectKey::of(manifest).ok());
        keys.extend(named.map(|key| with_effective_namespace(&self.catalogue, key)));
        let released = self
            .remove_all(RemovalCause::WorkDeleted(work), keys, &mut reconciled)
            .await;
        if released.iter().any(is_crd) && !work.spec.preserve_resources_on_deletion {
            let message = "the member cluster still has custom resources of this kind";
            let status = status::released(work, "DataProtected", message, clock::now());
            self.write_status(work, &status, &mut reconciled).await;
        }
        if reconciled.error.is_none()
            && let Err(failure) = self
                .leave_record(reconciled.work.as_ref().unwrap_or(work))
                .await
        {
            let why = format!("failed to record what the Work leaves behind: {failure}");
            if RemovalCause::WorkDeleted(work).has_lasted(FINALIZER_WAIT_SECONDS) {
                reconciled.blocked_deletion = Some(why.clone());
            }
            reconciled.fail(why);
        }
        if reconciled.error.is_some() {
            let latest = reconciled.work.clone().unwrap_or_else(|| work.clone());
            let mut status = latest.status.clone().unwrap_or_default();
            let difference = Some(DELETION_BLOCKED).zip(reconciled.blocked_deletion.as_deref());
            status::set_difference(&mut status, &latest, difference, clock::now());
            self.write_status(&latest, &status, &mut reconciled).await;
            return reconciled;
        }
        own.retain(|name| name != EXECUTION_FINALIZER);
        let latest = reconciled.work.as_ref().unwrap_or(work);
        match self.set_finalizers(latest, &own).await {
            Ok(_) => reconciled.finalized = true,
            Err(failure) if failure.is_not_found() => reconciled.finalized = true,
            Err(failure) => {
                reconciled.fail(format!("failed to remove finalizer from Work: {failure}"));
            }
        }
        reconciled
    }

    /// Deletes an object again that a restore of the member brought back.
    pub(crate) async fn remove_restored(self, key: ObjectKey, uid: String) {
        const MAX_ATTEMPTS: usize = 10;
        let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
        for _ in 0..MAX_ATTEMPTS {
            if self.try_remove_restored(&key, &uid).await {
                return;
            }
            tokio::time::sleep(backoff.wait()).await;
        }
    }

    /// Returns whether the attempt has succeeded.
    pub(crate) async fn try_remove_restored(&self, key: &ObjectKey, uid: &str) -> bool {
        let mut reconciled = ReconcileOutcome::new(AppliedObjects::new());
        let keys = BTreeSet::from([key.clone()]);
        self.remove_all(RemovalCause::Restored(uid), keys, &mut reconciled)
            .await;
        if let Some(error) = &reconciled.error {
            tracing::warn!(object = %key, error, "failed to delete a restored object");
        }
        reconciled.error.is_none()
    }

    /// Returns the objects that the Work's status lists.
    fn reported(&self, work: &Work) -> BTreeSet<ObjectKey> {
        let reports = work.status.iter().flat_map(|all| &all.manifest_statuses);
        reports
            .map(|report| {
                with_effective_namespace(&self.catalogue, status::key_of(&report.identifier))
            })
            .collect()
    }

    /// Removes objects, Namespaces and CRDs last, and returns those that were released.
    async fn remove_all(
        &self,
        cause: RemovalCause<'_>,
        keys: BTreeSet<ObjectKey>,
        reconciled: &mut ReconcileOutcome,
    ) -> Vec<ObjectKey> {
        let mut keys: Vec<_> = keys.into_iter().collect();
        keys.sort_by_key(|key| std::cmp::Reverse(key.rank()));
        let mut released = Vec::new();
        for key in keys {
            if let Some(workload) = &self.awaited_workload {
                let why = format!("{key} stays until {} is deleted", workload.key);
                reconciled.blocked_deletion = workload.is_blocked.then(|| why.clone());
                reconciled.fail(why);
                continue;
            }
            match self.remove(cause, &key, reconciled).await {
                Ok(Removal::Wait(what)) => reconciled.fail(format!("{key} waits for {what}")),
                Ok(removal) => {
                    reconciled.objects.remove(&key);
                    if removal == Removal::Release {
                        released.push(key);
                    }
                }
                Err(failure) => {
                    reconciled.fail_removal(&failure, format!("failed to remove {key}: {failure}"));
                }
            }
        }
        released
    }

    /// Carries out the decision about one object. A kind that the member no longer serves has no objects.
    async fn remove(
        &self,
        cause: RemovalCause<'_>,
        key: &ObjectKey,
        reconciled: &mut ReconcileOutcome,
    ) -> Result<Removal, RequestError> {
        let Some(mapping) = RestMapping::locate(&self.catalogue, key)? else {
            return Ok(Removal::Skip);
        };
        let key = mapping.normalize_key(key);
        let Some(live) = rest::read(&self.member, &mapping, &key).await? else {
            return self.await_survivors(cause, &key, reconciled).await;
        };
        if builtin::default_account::is(&live)
            && !is_managed(&live)
            && matches!(cause, RemovalCause::WorkDeleted(work) if !work.spec.preserve_resources_on_deletion)
        {
            let manager = namespace::shared_manager(Some(&live), &self.cluster_uid);
            default_account::withdraw(&self.member, &manager, &mapping.path(&key), &live).await?;
            return Ok(Removal::Skip);
        }
        let instances = if is_crd(&key) {
            self.instances(&live, cause.has_lasted(CRD_WAIT_SECONDS))
                .await?
        } else {
            Instances::None
        };
        let removal = decide(cause, &self.cluster_uid, &live, instances);
        tracing::debug!(object = %key, ?removal, "removal decided");
        let metadata = &live["metadata"];
        let path = mapping.path(&key);
        let unwanted = cause.unwanted_finalizers(&live);
        match removal {
            // The finalizer has left the template during the deletion. One that was to move is left to the operator that has begun.
            Removal::Wait(FINALIZERS) if !unwanted.is_empty() && !cause.keeps_data() => {
                finalizers::withdraw(&self.member, &path, &live, &unwanted).await?;
            }
            Removal::Wait(FINALIZERS) if cause.has_lasted(FINALIZER_WAIT_SECONDS) => {
                reconciled.blocked_deletion = Some(format!(
                    "{key} {BEING_DELETED}, and waits for the finalizers {}",
                    finalizers::of(&live).join(", ")
                ));
            }
            Removal::Wait(REPLACEMENTS) => {
                reconciled.blocked_deletion = Some(format!(
                    "{key} has {} available replicas, and is deleted once as many are available elsewhere",
                    serving(&live)
                ));
            }
            Removal::Wait(what) if cause.has_lasted(PODS_WAIT_SECONDS) => {
                reconciled.blocked_deletion =
                    Some(format!("{key} {BEING_DELETED}, and waits for {what}"));
            }
            Removal::Skip | Removal::Wait(_) => {}
            Removal::Release => {
                let template = cause
                    .is_orphaned()
                    .then_some(ANY_TEMPLATE)
                    .or(metadata["annotations"][TEMPLATE_UID_ANNOTATION].as_str());
                rest::release(&self.member, &mapping, &key, template).await?;
            }
            Removal::Delete => {
                let foreground = cause.is_foreground();
                let mut options = rest::delete_options(&live, foreground);
                if cause.keeps_data() {
                    let claims =
                        OwnedClaims::find(&self.member, &self.catalogue, &path, &live).await?;
                    if foreground && let Some(pod) = claims.surviving_pod.as_ref() {
                        reconciled.blocked_deletion = Some(format!(
                            "{key} owns a Namespace with claims, which stays. Stop its pod {pod}, which would run beside the replacement"
                        ));
                        return Ok(Removal::Wait(PODS_END));
                    }
                    self.report_claims(cause, &claims.names(), reconciled).await;
                    if !claims
                        .detach(&self.member, cause.work().map(Work::name))
                        .await?
                    {
                        return Ok(Removal::Wait("its claims to be detached"));
                    }
                }
                if !unwanted.is_empty() {
                    finalizers::withdraw_before(
                        &mut options,
                        &self.member,
                        &path,
                        &live,
                        &unwanted,
                    )
                    .await?;
                }
                self.member.delete(&path, &options).await?;
                let uid = metadata["uid"].as_str().unwrap_or_default();
                reconciled.deleted.push((mapping, uid.to_owned()));
                let may_linger = foreground
                    || key.kind == "Pod"
                    || is_crd(&key)
                    || !finalizers::of(&live).is_empty();
                if may_linger && matches!(cause, RemovalCause::WorkDeleted(_)) {
                    return Ok(wait_for_end(&live));
                }
            }
        }
        Ok(removal)
    }

    /// Decides about an object that is gone. A replacement that waits for this deletion also waits for the pods that are left.
    async fn await_survivors(
        &self,
        cause: RemovalCause<'_>,
        key: &ObjectKey,
        reconciled: &mut ReconcileOutcome,
    ) -> Result<Removal, RequestError> {
        let is_awaited = cause.asks_for(&Deletion::Foreground)
            && cause
                .work()
                .is_some_and(|work| !work.spec.preserve_resources_on_deletion);
        if !is_awaited {
            return Ok(Removal::Skip);
        }
        let Some(manifest) = cause.manifest() else {
            return Ok(Removal::Skip);
        };
        let Some(what) = awaited_pod(&self.member, key, manifest).await? else {
            return Ok(Removal::Skip);
        };
        if cause.has_lasted(PODS_WAIT_SECONDS) {
            reconciled.blocked_deletion =
                Some(format!("{key} {BEING_DELETED}, and waits for {what}"));
        }
        Ok(Removal::Wait(PODS_END))
    }

    /// Names the claims that stay in the Work's status, from which the control plane records an event.
    async fn report_claims(
        &self,
        cause: RemovalCause<'_>,
        claims: &[String],
        reconciled: &mut ReconcileOutcome,
    ) {
        let RemovalCause::WorkDeleted(work) = cause else {
            return;
        };
        let is_reported = work
            .status
            .as_ref()
            .is_some_and(|status| condition::find(&status.conditions, RELEASED).is_some());
        if !claims.is_empty() && !is_reported {
            let status = status::released(work, CLAIMS_DETACHED, &claims.join(", "), clock::now());
            self.write_status(work, &status, reconciled).await;
        }
    }

    /// Determines who owns a CRD's custom resources. Once the removal `is_overdue`, those of live Works count as unmanaged.
    async fn instances(&self, crd: &Value, is_overdue: bool) -> Result<Instances, RequestError> {
        let spec = &crd["spec"];
        let versions = spec["versions"].as_array().into_iter().flatten();
        let mapping = versions.filter(|version| version["served"] == true);
        // The storage version needs no conversion webhook.
        let Some(version) = mapping.max_by_key(|version| version["storage"] == true) else {
            return Ok(Instances::Unmanaged);
        };
        let [group, version, plural] = [&spec["group"], &version["name"], &spec["names"]["plural"]]
            .map(|name| name.as_str().unwrap_or_default());
        let path = format!("/apis/{group}/{version}/{plural}?limit={CUSTOM_RESOURCE_SAMPLE_SIZE}");
        let list: Value = match self.member.get(&path).await {
            Ok(list) => list,
            Err(failure) if failure.is_passing() && failure.code() != Some(500) => {
                return Err(failure);
            }
            Err(_) => return Ok(Instances::Unmanaged),
        };
        let namespace = crd["metadata"]["annotations"][WORK_NAMESPACE_ANNOTATION].as_str();
        let namespace = namespace.unwrap_or_default();
        let mut instances = Instances::None;
        for object in list["items"].as_array().into_iter().flatten() {
            let work = match owning_work(object, namespace) {
                Some(name) => self.find_work(namespace, name).await?,
                None => None,
            };
            let work =
                work.filter(|work| !is_overdue || work.metadata.deletion_timestamp.is_some());
            // The Work may have been removed, with its object, since the list.
            if work.is_none() && self.exists(group, version, plural, object).await? {
                return Ok(Instances::Unmanaged);
            }
            instances = Instances::Managed;
        }
        Ok(instances)
    }

    async fn exists(
        &self,
        group: &str,
        version: &str,
        plural: &str,
        object: &Value,
    ) -> Result<bool, RequestError> {
        let metadata = &object["metadata"];
        let name = metadata["name"].as_str().unwrap_or_default();
        let scope = metadata["namespace"].as_str();
        let scope = scope.map_or_else(String::new, |namespace| format!("namespaces/{namespace}/"));
        let path = format!("/apis/{group}/{version}/{scope}{plural}/{name}");
        Ok(self.member.find::<Value>(&path).await?.is_some())
    }
}
