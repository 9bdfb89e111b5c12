//! Decides what an observation in the member means for the Work of its object.

use evenkeel_interpreter::builtin::retention::drift_checked_fields;
use evenkeel_shared::work::Work;
use serde_json::Value;

use super::entries::{Observation, WorkEntry};
use crate::deliver::{
    object::{
        lost_field::LostField,
        manifest::{ObjectKey, with_tracking_metadata},
        projection::projection,
        versions::version,
    },
    report::applied::{AppliedObject, CachedStatus},
};

/// The effect of an observation on the object's Work.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    Unchanged,
    /// The object's status or health differs from the reported one.
    StatusChanged,
    /// The object was changed or deleted since it was applied. The text says how, for the case that it recurs.
    Drift(String),
    /// The object must be read and applied again.
    Stale,
}

/// Returns the manifest of an object in the form in which it is applied.
fn desired(work: &Work, key: &ObjectKey) -> Option<Value> {
    let found = work.spec.workload.manifests.iter().find(|manifest| {
        ObjectKey::of(manifest).is_ok_and(|other| {
            other.api_version == key.api_version
                && other.kind == key.kind
                && other.name == key.name
                && (other.namespace == key.namespace || other.namespace.is_empty())
        })
    });
    found.map(|manifest| with_tracking_metadata(manifest, work))
}

/// Records an observation in the cached state of an object, and returns its effect.
pub(crate) fn observation_effect(
    entry: &mut WorkEntry,
    work: impl FnOnce() -> Option<Work>,
    key: &ObjectKey,
    observation: &Observation,
) -> Effect {
    let is_gone = matches!(observation, Observation::Deleted(_) | Observation::Missing);
    // The Work may wait for the end of the object.
    if entry.work.is_terminating || (entry.is_failing && entry.object_mut(key).is_none()) {
        return if is_gone {
            Effect::Stale
        } else {
            Effect::Unchanged
        };
    }
    let deleted = || Effect::Drift("it keeps being deleted".to_owned());
    let Some(placed) = entry.object_mut(key) else {
        return Effect::Unchanged;
    };
    let invalidate = |placed: &mut AppliedObject, observation_effect: Effect| {
        placed.version = 0;
        placed
            .projection
            .take()
            .map_or(Effect::Unchanged, |_| observation_effect)
    };
    let live = match observation {
        Observation::Deleted(last) => {
            placed.status = CachedStatus::new(placed.rules.interpret(last).status.as_ref());
            placed.deletion_observed = true;
            return invalidate(placed, deleted());
        }
        Observation::Missing => return invalidate(placed, deleted()),
        Observation::Recheck => return invalidate(placed, Effect::Stale),
        Observation::Listed(live) if version(live) < placed.version => {
            return invalidate(placed, Effect::Stale);
        }
        // The event is older than the response to the last apply.
        Observation::Changed(live) if version(live) < placed.version => return Effect::Unchanged,
        Observation::Listed(live) | Observation::Changed(live) => live,
    };
    let Some(desired) = work().and_then(|work| desired(&work, key)) else {
        return Effect::Unchanged;
    };
    let seen =
        AppliedObject::from_live(placed.mapping.clone(), placed.rules.clone(), &desired, live);
    placed.version = seen.version;
    if placed.projection.is_none() {
        return Effect::Unchanged;
    }
    if !live["metadata"]["deletionTimestamp"].is_null() {
        return invalidate(placed, deleted());
    }
    if placed.projection != seen.projection {
        // A change that an apply would retain is no drift.
        let retained = placed.rules.retained(&desired, live).ok().flatten();
        if retained
            .as_ref()
            .is_none_or(|retained| projection(&desired, retained) != projection(&desired, live))
        {
            placed.projection = None;
            let lost = LostField::find(
                &drift_checked_fields(retained.as_ref().unwrap_or(&desired), live),
                live,
            );
            return match lost {
                Some(field) => Effect::Drift(field.describe(live)),
                // Another agent writes as the same field manager.
                None if seen.record_hash != placed.record_hash => {
                    Effect::Drift("the agent of another Cluster keeps applying it".to_owned())
                }
                None => Effect::Stale,
            };
        }
        placed.projection = seen.projection;
    }
    if placed.status != seen.status
        || placed.health != seen.health
        || placed.script_error != seen.script_error
        || placed.needs_diagnosis != seen.needs_diagnosis
        || placed.custom != seen.custom
        || placed.observed != seen.observed
    {
        placed.observed = seen.observed;
        placed.keeps_old_pods = seen.keeps_old_pods;
        placed.custom = seen.custom;
        placed.needs_diagnosis = seen.needs_diagnosis;
        placed.script_error = seen.script_error;
        placed.status = seen.status;
        placed.health = seen.health;
        return Effect::StatusChanged;
    }
    Effect::Unchanged
}
