//! Moves the stored times of a template's waits along with a step of the wall clock, so that each lasts as long as it would have.

use evenkeel_shared::well_known::RESCHEDULED_ANNOTATION;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

use crate::{input::Snapshot, output::Action};

/// Returns the writes that shift the times in a template's binding, its rollout and its Works.
pub fn shift_waits(snapshot: &Snapshot<'_>, step: SignedDuration) -> Vec<Action> {
    let mut writes = Vec::new();
    if let Some(stored) = &snapshot.binding {
        let mut binding = stored.clone();
        shift_annotations(&mut binding.metadata, step);
        shift(&mut binding.spec.graceful_eviction_tasks, step);
        writes.extend((binding != *stored).then_some(Action::UpdateBinding(binding)));
    }
    if let Some(stored) = &snapshot.rollout.own.stored {
        let (mut rollout, snapshots) = (stored.clone(), Vec::new());
        shift_annotations(&mut rollout.metadata, step);
        shift(&mut rollout.status, step);
        writes.extend((rollout != *stored).then_some(Action::WriteRollout { rollout, snapshots }));
    }
    for (cluster, stored) in &snapshot.works {
        let (cluster, mut work) = (cluster.clone(), stored.clone());
        shift_annotations(&mut work.metadata, step);
        writes.extend((work != *stored).then_some(Action::UpdateWork { cluster, work }));
    }
    writes
}

/// Shifts the times in Evenkeel's annotations, except the one that has to equal a user's request.
fn shift_annotations(metadata: &mut ObjectMeta, step: SignedDuration) {
    for (key, text) in metadata.annotations.iter_mut().flatten() {
        if key.contains(".evenkeel.io/") && key != RESCHEDULED_ANNOTATION {
            let parts = text
                .split('"')
                .map(|part| shifted(part, step).unwrap_or_else(|| part.to_owned()));
            *text = parts.collect::<Vec<_>>().join("\"");
        }
    }
}

fn shifted(text: &str, step: SignedDuration) -> Option<String> {
    let time = text.parse::<Timestamp>().ok()?;
    Some(time.checked_add(step).ok()?.to_string())
}

fn shift<T: Serialize + DeserializeOwned>(part: &mut T, step: SignedDuration) {
    fn visit(value: &mut Value, step: SignedDuration) {
        match value {
            Value::String(text) => {
                *text = shifted(text, step).unwrap_or_else(|| std::mem::take(text));
            }
            Value::Array(items) => items.iter_mut().for_each(|item| visit(item, step)),
            Value::Object(fields) => (fields.iter_mut())
                .filter(|(name, _)| *name != "preservedLabelState")
                .for_each(|(_, field)| visit(field, step)),
            _ => {}
        }
    }
    let mut value = serde_json::to_value(&*part).unwrap_or_default();
    visit(&mut value, step);
    if let Ok(shifted) = serde_json::from_value(value) {
        *part = shifted;
    }
}
