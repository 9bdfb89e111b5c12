//! Removes objects from the member. [`decide`] is the only function that allows a deletion.

use std::{collections::BTreeSet, time::Duration};

use evenkeel_shared::{
    well_known::{EXECUTION_FINALIZER, TEMPLATE_UID_ANNOTATION, WORK_NAMESPACE_ANNOTATION},
    work::Work,
};
use serde_json::Value;

use super::{
    manifest::ObjectKey,
    member,
    member::{Served, scoped},
    ownership::{belongs_to, placed_by},
    reconcile::{Objects, Pass, Reconciler},
    status, tombstone,
};
use crate::{backoff::Backoff, client::Failure, clock};

/// The number of custom resources that are read to decide about their CRD.
const SAMPLE: usize = 20;
/// The seconds for which the deleted Work of a CRD waits for the deletion of the Works of its custom resources. Then the CRD
/// is released, because its next Work cannot be created before this one is gone.
const CRD_WAITS: i64 = 30;
const VOLUMES: [&str; 2] = ["PersistentVolumeClaim", "PersistentVolume"];

/// The reason for which an object is to be removed.
#[derive(Clone, Copy, Debug)]
enum Occasion<'a> {
    /// Its Work is being deleted.
    WorkDeleted(&'a Work),
    /// Its Work no longer names it.
    ManifestDropped(&'a Work),
    /// The agent deleted the object with this uid, and a restore of the member brought it back.
    Restored(&'a str),
}

impl Occasion<'_> {
    fn is_overdue(self) -> bool {
        let Self::WorkDeleted(work) = self else {
            return false;
        };
        let deleted = work.metadata.deletion_timestamp.as_ref();
        deleted.is_some_and(|at| clock::now().as_second() - at.0.as_second() > CRD_WAITS)
    }
}

/// The custom resources of a CRD in the member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Instances {
    /// There are none, or the object is not a CRD.
    None,
    /// All of them belong to Works of this cluster.
    Placed,
    /// Some are unmanaged, or they cannot be listed.
    Foreign,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Removal {
    /// The object is not modified.
    Skip,
    /// The object stays and loses its tracking labels and annotations.
    Release,
    /// The object stays until the managed custom resources are deleted.
    Wait,
    Delete,
}

/// Decides whether an object is deleted in the member. These reasons speak against it, in this order:
///
/// 1. The Work does not own the object.
/// 2. The Work is older than the object, as after a restore of the control plane ([`tombstone`]).
/// 3. The object is already being deleted.
/// 4. The Work has `preserveResourcesOnDeletion`. The control plane sets it as the policy asks, on every Namespace, and on
///    every PersistentVolumeClaim and PersistentVolume until its template is deleted.
/// 5. The object is a CRD with custom resources, which Kubernetes would delete with it.
fn decide(occasion: Occasion<'_>, live: &Value, instances: Instances) -> Removal {
    let is_covered = match occasion {
        Occasion::WorkDeleted(work) | Occasion::ManifestDropped(work) => {
            belongs_to(live, work.namespace(), work.name()) && tombstone::is_newer(work, live)
        }
        Occasion::Restored(uid) => live["metadata"]["uid"] == uid,
    };
    if !is_covered || !live["metadata"]["deletionTimestamp"].is_null() {
        return Removal::Skip;
    }
    match (occasion, instances) {
        (Occasion::WorkDeleted(work), _) if work.spec.preserve_resources_on_deletion => {
            Removal::Release
        }
        // An override has renamed the object, which is a move.
        (Occasion::ManifestDropped(work), _)
            if work.spec.preserve_resources_on_deletion && is_never_moved(live) =>
        {
            Removal::Release
        }
        (_, Instances::Foreign) => Removal::Release,
        (_, Instances::Placed) => Removal::Wait,
        (_, Instances::None) => Removal::Delete,
    }
}

/// Returns whether an object has content that a replacement would lack.
fn is_never_moved(live: &Value) -> bool {
    let kind = live["kind"].as_str().unwrap_or_default();
    live["apiVersion"] == "v1" && (kind == "Namespace" || VOLUMES.contains(&kind))
}

fn is_crd(key: &ObjectKey) -> bool {
    key.group_version().0 == "apiextensions.k8s.io" && key.kind == "CustomResourceDefinition"
}

/// Returns whether deleting an object deletes data. A later Work may adopt such an object after its release.
fn holds_data(key: &ObjectKey) -> bool {
    is_crd(key) || (key.api_version == "v1" && VOLUMES.contains(&key.kind.as_str()))
}

impl Reconciler {
    /// Removes the objects that earlier generations of the Work applied and the current one does not name.
    pub(super) async fn prune(&self, work: &Work, results: &[status::Result], pass: &mut Pass) {
        let wanted: BTreeSet<&ObjectKey> = results
            .iter()
            .filter_map(|result| result.key.as_ref())
            .collect();
        // A manifest in another API version still names the same object.
        let is_named = |key: &ObjectKey| wanted.iter().any(|wanted| wanted.is_same(key));
        pass.objects
            .retain(|key, _| wanted.contains(key) || !is_named(key));
        let mut left = self.reported(work);
        left.extend(pass.objects.keys().cloned());
        left.retain(|key| !is_named(key));
        if !left.is_empty() && !self.may_remove {
            pass.held = true;
            return;
        }
        self.remove_all(Occasion::ManifestDropped(work), left, pass)
            .await;
    }

    /// Removes all objects of a Work that is being deleted, and then the agent's finalizer.
    pub(super) async fn retire(&self, work: &Work, known: Objects) -> Pass {
        let mut pass = Pass::new(known);
        let mut finalizers = work.metadata.finalizers.clone().unwrap_or_default();
        if !finalizers.iter().any(|name| name == EXECUTION_FINALIZER) {
            pass.retired = true;
            return pass;
        }
        if !self.may_remove {
            pass.held = true;
            return pass;
        }
        let mut keys = self.reported(work);
        keys.extend(pass.objects.keys().cloned());
        let manifests = work.spec.workload.manifests.iter();
        let named = manifests.filter_map(|manifest| ObjectKey::of(manifest).ok());
        keys.extend(named.map(|key| scoped(&self.catalogue, key)));
        let released = self
            .remove_all(Occasion::WorkDeleted(work), keys, &mut pass)
            .await;
        if released.iter().any(is_crd) && !work.spec.preserve_resources_on_deletion {
            let message = "the member cluster still has custom resources of this kind";
            let status = status::released(work, message, clock::now());
            self.write_status(work, &status, &mut pass).await;
        }
        if pass.unfinished.is_some() {
            return pass;
        }
        finalizers.retain(|name| name != EXECUTION_FINALIZER);
        let latest = pass.work.as_ref().unwrap_or(work);
        match self.set_finalizers(latest, &finalizers).await {
            Ok(_) => pass.retired = true,
            Err(failure) if failure.is_not_found() => pass.retired = true,
            Err(failure) => pass.fail(format!("failed to remove finalizer from Work: {failure}")),
        }
        pass
    }

    /// Deletes an object again that a restore of the member brought back.
    pub(super) async fn remove_restored(self, key: ObjectKey, uid: String) {
        const ATTEMPTS: usize = 10;
        let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
        for _ in 0..ATTEMPTS {
            let mut pass = Pass::new(Objects::new());
            let keys = BTreeSet::from([key.clone()]);
            self.remove_all(Occasion::Restored(&uid), keys, &mut pass)
                .await;
            let Some(error) = pass.unfinished else { return };
            tracing::warn!(object = %key, error, "failed to delete a restored object");
            tokio::time::sleep(backoff.wait()).await;
        }
    }

    /// Returns the objects that the Work's status lists.
    fn reported(&self, work: &Work) -> BTreeSet<ObjectKey> {
        let reports = work.status.iter().flat_map(|all| &all.manifest_statuses);
        reports
            .map(|report| scoped(&self.catalogue, status::key_of(&report.identifier)))
            .collect()
    }

    /// Removes objects, Namespaces and CRDs last, and returns those that were released.
    async fn remove_all(
        &self,
        occasion: Occasion<'_>,
        keys: BTreeSet<ObjectKey>,
        pass: &mut Pass,
    ) -> Vec<ObjectKey> {
        let mut keys: Vec<_> = keys.into_iter().collect();
        keys.sort_by_key(|key| std::cmp::Reverse(key.rank()));
        let mut released = Vec::new();
        for key in keys {
            match self.remove(occasion, &key, pass).await {
                Ok(Removal::Wait) => {
                    pass.fail(format!(
                        "waiting for the custom resources of {key} to be deleted"
                    ));
                }
                Ok(removal) => {
                    pass.objects.remove(&key);
                    released.extend((removal == Removal::Release).then_some(key));
                }
                Err(failure) => pass.kept(&failure, format!("failed to remove {key}: {failure}")),
            }
        }
        released
    }

    /// Carries out the decision about one object. A kind that the member no longer serves has no objects.
    async fn remove(
        &self,
        occasion: Occasion<'_>,
        key: &ObjectKey,
        pass: &mut Pass,
    ) -> Result<Removal, Failure> {
        let Some(served) = Served::locate(&self.catalogue, key)? else {
            return Ok(Removal::Skip);
        };
        let key = served.placed(key);
        let Some(live) = member::read(&self.member, &served, &key).await? else {
            return Ok(Removal::Skip);
        };
        let instances = if is_crd(&key) {
            self.instances(&live, occasion.is_overdue()).await?
        } else {
            Instances::None
        };
        let removal = decide(occasion, &live, instances);
        tracing::debug!(object = %key, ?removal, "removal decided");
        let metadata = &live["metadata"];
        match removal {
            Removal::Skip | Removal::Wait => {}
            Removal::Release => {
                let template = metadata["annotations"][TEMPLATE_UID_ANNOTATION].as_str();
                let template = template.filter(|_| holds_data(&key));
                member::release(&self.member, &served, &key, template).await?;
            }
            Removal::Delete => {
                member::delete(&self.member, &served, &key, &live).await?;
                let uid = metadata["uid"].as_str().unwrap_or_default();
                pass.deleted.push((served, uid.to_owned()));
            }
        }
        Ok(removal)
    }

    /// Determines who owns a CRD's custom resources. Once the removal `is_overdue`, those of live Works count as unmanaged.
    async fn instances(&self, crd: &Value, is_overdue: bool) -> Result<Instances, Failure> {
        let spec = &crd["spec"];
        let versions = spec["versions"].as_array().into_iter().flatten();
        let served = versions.filter(|version| version["served"] == true);
        // The storage version needs no conversion webhook.
        let Some(version) = served.max_by_key(|version| version["storage"] == true) else {
            return Ok(Instances::Foreign);
        };
        let [group, version, plural] = [&spec["group"], &version["name"], &spec["names"]["plural"]]
            .map(|name| name.as_str().unwrap_or_default());
        let path = format!("/apis/{group}/{version}/{plural}?limit={SAMPLE}");
        let list: Value = match self.member.get(&path).await {
            Ok(list) => list,
            Err(failure) if failure.is_passing() && failure.code() != Some(500) => {
                return Err(failure);
            }
            Err(_) => return Ok(Instances::Foreign),
        };
        let namespace = crd["metadata"]["annotations"][WORK_NAMESPACE_ANNOTATION].as_str();
        let namespace = namespace.unwrap_or_default();
        let mut instances = Instances::None;
        for object in list["items"].as_array().into_iter().flatten() {
            let work = match placed_by(object, namespace) {
                Some(name) => self.find_work(namespace, name).await?,
                None => None,
            };
            let work =
                work.filter(|work| !is_overdue || work.metadata.deletion_timestamp.is_some());
            // The Work may have been removed, with its object, since the list.
            if work.is_none() && self.exists(group, version, plural, object).await? {
                return Ok(Instances::Foreign);
            }
            instances = Instances::Placed;
        }
        Ok(instances)
    }

    async fn exists(
        &self,
        group: &str,
        version: &str,
        plural: &str,
        object: &Value,
    ) -> Result<bool, Failure> {
        let metadata = &object["metadata"];
        let name = metadata["name"].as_str().unwrap_or_default();
        let scope = metadata["namespace"].as_str();
        let scope = scope.map_or_else(String::new, |namespace| format!("namespaces/{namespace}/"));
        let path = format!("/apis/{group}/{version}/{scope}{plural}/{name}");
        Ok(self.member.find::<Value>(&path).await?.is_some())
    }
}
