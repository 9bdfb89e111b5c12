//! A Work that is suspended or paused changes nothing in the member, and still reports its objects. Moves count on those reports.

use evenkeel_interpreter::builtin::retention::drift_checked_fields;
use evenkeel_shared::{
    condition,
    pause::{CHANGES_PAUSED, COMPARED, Comparison, Confirmation},
    well_known::{DEGRADED, DISPATCHING, TEMPLATE_GENERATION_ANNOTATION},
    work::{Health, ManifestStatus, ObservedContent, Work, WorkStatus},
};
use serde_json::Value;

use super::reconciler::{ReconcileOutcome, Reconciler};
use crate::{
    client::RequestError,
    clock,
    deliver::{
        member::rest::{self, RestMapping, with_effective_namespace},
        object::{
            interpreter::Rules,
            last_apply::LastApply,
            lost_field::LostField,
            manifest::{ObjectKey, digest, with_tracking_metadata},
            ownership::belongs_to,
        },
        report::{
            applied::{AppliedObject, AppliedObjects},
            status,
        },
    },
};

impl Reconciler {
    pub(crate) async fn observe_suspended(
        &self,
        work: &Work,
        cached: AppliedObjects,
    ) -> ReconcileOutcome {
        let (mut reconciled, mut status, _) = self.observe(work, cached).await;
        status
            .conditions
            .retain(|condition| condition.reason != CHANGES_PAUSED && condition.type_ != COMPARED);
        self.write_status(work, &status, &mut reconciled).await;
        reconciled
    }

    /// Observes the Work of a paused cluster, or one that awaits a confirmation, and reports what applying it would change.
    pub(crate) async fn observe_paused(
        &self,
        work: &Work,
        cached: AppliedObjects,
    ) -> ReconcileOutcome {
        let (mut reconciled, mut status, mut difference) = self.observe(work, cached).await;
        if work.metadata.deletion_timestamp.is_some() {
            let fate = if work.spec.preserve_resources_on_deletion {
                "released"
            } else {
                "deleted"
            };
            difference = Some(format!("The object is {fate} when changes resume"));
        } else if work.spec.suspend_dispatching {
            difference = None;
        }
        if !work.spec.suspend_dispatching {
            let before = work
                .status
                .as_ref()
                .and_then(|status| condition::find(&status.conditions, DISPATCHING));
            status
                .conditions
                .retain(|condition| condition.type_ != DISPATCHING || before.is_some());
            for (now, before) in status
                .conditions
                .iter_mut()
                .filter(|condition| condition.type_ == DISPATCHING)
                .zip(before)
            {
                now.clone_from(before);
            }
        }
        status.conditions.retain(|known| known.type_ != COMPARED);
        if Confirmation::of(work).is_some() {
            match self.compare(work).await {
                Ok(comparison) => {
                    status::set_comparison(&mut status, work, &comparison, clock::now());
                }
                Err(failure) => reconciled.fail(format!(
                    "failed to compare a Work with its object: {failure}"
                )),
            }
        }
        if reconciled.error.is_none() {
            let difference = difference.as_deref().map(|text| (CHANGES_PAUSED, text));
            status::set_difference(&mut status, work, difference, clock::now());
        }
        self.write_status(work, &status, &mut reconciled).await;
        reconciled
    }

    /// Says whether the member runs a Work's manifest already. The control plane then needs no confirmation for it.
    async fn compare(&self, work: &Work) -> Result<Comparison, RequestError> {
        let [manifest] = work.spec.workload.manifests.as_slice() else {
            return Ok(Comparison::Different);
        };
        let mut desired = with_tracking_metadata(manifest, work);
        let Ok(key) = ObjectKey::of(&desired) else {
            return Ok(Comparison::Different);
        };
        let key = with_effective_namespace(&self.catalogue, key);
        let Some(mapping) = RestMapping::find(&self.catalogue, &key) else {
            return Ok(Comparison::Different);
        };
        let Some(live) = rest::read(&self.member, &mapping, &key).await? else {
            return Ok(Comparison::Missing);
        };
        // The restored template has had other edits than the lost one, so the same content has another generation.
        if let Some(generation) =
            live["metadata"]["annotations"].get(TEMPLATE_GENERATION_ANNOTATION)
        {
            desired["metadata"]["annotations"][TEMPLATE_GENERATION_ANNOTATION] = generation.clone();
        }
        let was_applied = LastApply::of(&live).is_some_and(|record| record.is_of(work, &desired));
        let completed = Rules::of(work).with_members_fields(&desired, &live);
        let has_drifted =
            LostField::find(&drift_checked_fields(&completed, &live), &live).is_some();
        if was_applied && !has_drifted {
            Ok(Comparison::Same)
        } else {
            Ok(Comparison::Different)
        }
    }

    /// Reads the objects of a Work. Also returns how the first one differs from its manifest.
    async fn observe(
        &self,
        work: &Work,
        cached: AppliedObjects,
    ) -> (ReconcileOutcome, WorkStatus, Option<String>) {
        let manifests = work.spec.workload.manifests.iter();
        let desired: Vec<_> = manifests
            .map(|manifest| with_tracking_metadata(manifest, work))
            .collect();
        let unchanged = desired
            .iter()
            .map(digest)
            .all(|hash| cached.values().any(|applied| applied.manifest_hash == hash));
        let mut reconciled = ReconcileOutcome::new(cached);
        let mut status = status::suspended(work, unchanged, clock::now());
        let mut difference = (status.manifest_statuses.is_empty() && !desired.is_empty())
            .then(|| "The object is applied when changes resume".to_owned());
        for reported in &mut status.manifest_statuses {
            let manifest = usize::try_from(reported.identifier.ordinal)
                .ok()
                .and_then(|at| desired.get(at));
            let Some(manifest) = manifest else { continue };
            match self
                .refresh(work, manifest, reported, &mut reconciled.objects)
                .await
            {
                Ok(differs) => difference = difference.or(differs),
                Err(failure) => reconciled.fail(format!(
                    "failed to read the object of a Work that is not applied: {failure}"
                )),
            }
        }
        if status
            .manifest_statuses
            .iter()
            .all(|report| report.health == Some(Health::Healthy))
        {
            status
                .conditions
                .retain(|condition| condition.type_ != DEGRADED);
        }
        self.report_old_pods(&mut status, &reconciled).await;
        (reconciled, status, difference)
    }

    /// Reads the object of a manifest into its `reported` status, and keeps it watched. Returns how the two differ.
    async fn refresh(
        &self,
        work: &Work,
        desired: &Value,
        reported: &mut ManifestStatus,
        objects: &mut AppliedObjects,
    ) -> Result<Option<String>, RequestError> {
        let key = ObjectKey::of(desired).map(|key| with_effective_namespace(&self.catalogue, key));
        let Some((key, mapping)) = key
            .ok()
            .filter(|key| key.name == reported.identifier.name)
            .and_then(|key| Some((key.clone(), RestMapping::find(&self.catalogue, &key)?)))
        else {
            return Ok(None);
        };
        let rules = Rules::of(work);
        match rest::read(&self.member, &mapping, &key).await? {
            Some(live) if belongs_to(&live, work.namespace(), work.name()) => {
                let interpreted = rules.interpret(&live);
                reported.status = interpreted.status;
                reported.health = Some(interpreted.health);
                let last = reported.observed.take();
                reported.observed = interpreted
                    .observed
                    .map(|seen| status::seen_again(&seen, last.as_ref()));
                let completed = rules.with_members_fields(desired, &live);
                let mut seen = AppliedObject::from_live(mapping, rules, desired, &live);
                // What has drifted, or was never seen to be applied, is applied when dispatching resumes.
                seen.manifest_hash = objects
                    .get(&key)
                    .filter(|known| known.projection.is_some())
                    .map_or(0, |known| known.manifest_hash);
                let is_other =
                    LastApply::of(&live).is_some_and(|record| !record.is_of(work, desired));
                let lost = LostField::find(&drift_checked_fields(&completed, &live), &live);
                let difference = (is_other || lost.is_some()).then(|| {
                    format!("{key} differs from its Work, and is updated when changes resume")
                });
                objects.insert(key, seen);
                Ok(difference)
            }
            // The status of a job is the record that it ran.
            None if !rules.is_job(desired)
                && !rules.has_ended(desired, reported.status.as_ref()) =>
            {
                reported.status = None;
                reported.health = Some(Health::Unknown);
                // An empty version says that nothing runs. Without one, the agent would not have said.
                reported.observed = Some(ObservedContent::default());
                Ok(Some(format!(
                    "{key} is missing, and is created when changes resume"
                )))
            }
            _ => Ok(None),
        }
    }
}
