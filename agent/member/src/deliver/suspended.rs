//! A Work whose dispatching is suspended changes nothing in the member, and still reports its objects. Moves count on those reports.

use evenkeel_shared::{
    well_known::DEGRADED,
    work::{Health, ManifestStatus, Work},
};
use serde_json::Value;

use super::{
    interpreter::Rules,
    job,
    manifest::{ObjectKey, digest, with_tracking_metadata},
    member::{self, RestMapping, with_effective_namespace},
    ownership::belongs_to,
    reconcile::{AppliedObject, AppliedObjects, ReconcileOutcome, Reconciler},
    status,
};
use crate::{client::RequestError, clock};

impl Reconciler {
    pub(super) async fn observe_suspended(
        &self,
        work: &Work,
        cached: AppliedObjects,
    ) -> ReconcileOutcome {
        let manifests = work.spec.workload.manifests.iter();
        let desired: Vec<_> = manifests
            .map(|one| with_tracking_metadata(one, work))
            .collect();
        let unchanged = (desired.iter().map(digest))
            .all(|hash| cached.values().any(|applied| applied.manifest_hash == hash));
        let mut reconciled = ReconcileOutcome::new(cached);
        let mut status = status::suspended(work, unchanged, clock::now());
        for reported in &mut status.manifest_statuses {
            let manifest = usize::try_from(reported.identifier.ordinal)
                .ok()
                .and_then(|at| desired.get(at));
            if let Some(manifest) = manifest
                && let Err(failure) = self
                    .refresh(work, manifest, reported, &mut reconciled.objects)
                    .await
            {
                reconciled.fail(format!(
                    "failed to read the object of a suspended Work: {failure}"
                ));
            }
        }
        if (status.manifest_statuses.iter()).all(|one| one.health == Some(Health::Healthy)) {
            status.conditions.retain(|one| one.type_ != DEGRADED);
        }
        self.write_status(work, &status, &mut reconciled).await;
        reconciled
    }

    /// Reads the object of a manifest into its `reported` status, and keeps it watched.
    async fn refresh(
        &self,
        work: &Work,
        desired: &Value,
        reported: &mut ManifestStatus,
        objects: &mut AppliedObjects,
    ) -> Result<(), RequestError> {
        let key = ObjectKey::of(desired).map(|key| with_effective_namespace(&self.catalogue, key));
        let Some((key, mapping)) = (key.ok().filter(|key| key.name == reported.identifier.name))
            .and_then(|key| Some((key.clone(), RestMapping::find(&self.catalogue, &key)?)))
        else {
            return Ok(());
        };
        match member::read(&self.member, &mapping, &key).await? {
            Some(live) if belongs_to(&live, work.namespace(), work.name()) => {
                let rules = Rules::of(work);
                let interpreted = rules.interpret(&live);
                (reported.status, reported.health) = (interpreted.status, Some(interpreted.health));
                let mut seen = AppliedObject::from_live(mapping, rules, desired, &live);
                // What has drifted, or was never seen to be applied, is applied when dispatching resumes.
                seen.manifest_hash = (objects.get(&key).filter(|known| known.projection.is_some()))
                    .map_or(0, |known| known.manifest_hash);
                objects.insert(key, seen);
            }
            // The status of a Job is the record that it ran.
            None if !job::is_job(&key) => {
                (reported.status, reported.health) = (None, Some(Health::Unknown));
            }
            _ => {}
        }
        Ok(())
    }
}
