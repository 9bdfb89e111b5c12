//! Moves the stored times of a template's waits along with a step of the wall clock, so that each lasts as long as it would have.

use jiff::{SignedDuration, Timestamp};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

use crate::{input::Snapshot, output::Action};

/// The fields whose times are no waits of ours. They have to equal what a user or a member has written.
const FOREIGN_TIMES: [&str; 3] = ["preservedLabelState", "rescheduledAt", "finishedIn"];

/// Returns the writes that shift the times in a template's binding, its rollout and its Works.
pub fn shift_waits(snapshot: &Snapshot<'_>, step: SignedDuration) -> Vec<Action> {
    let mut writes = Vec::new();
    if let Some(stored) = &snapshot.binding {
        let mut binding = stored.clone();
        shift(&mut binding.memory, step);
        shift(&mut binding.spec.graceful_eviction_tasks, step);
        if binding != *stored {
            writes.push(Action::UpdateBinding(binding));
        }
    }
    if let Some(stored) = &snapshot.rollout.own.stored {
        let mut rollout = stored.clone();
        shift(&mut rollout.memory, step);
        shift(&mut rollout.status, step);
        if rollout != *stored {
            writes.push(Action::WriteRollout {
                rollout,
                snapshots: Vec::new(),
            });
        }
    }
    for (cluster, stored) in &snapshot.works {
        let mut work = stored.clone();
        shift(&mut work.memory, step);
        if work != *stored {
            writes.push(Action::UpdateWork {
                cluster: cluster.clone(),
                work,
            });
        }
    }
    writes
}

/// Goes by the JSON form, so that a timer which is added later is shifted too.
fn shift<T: Serialize + DeserializeOwned>(part: &mut T, step: SignedDuration) {
    let mut value = serde_json::to_value(&*part).unwrap_or_default();
    shift_times(&mut value, step);
    if let Ok(shifted) = serde_json::from_value(value) {
        *part = shifted;
    }
}

fn shift_times(value: &mut Value, step: SignedDuration) {
    match value {
        Value::String(text) => {
            if let Ok(time) = text.parse::<Timestamp>()
                && let Ok(shifted) = time.checked_add(step)
            {
                *text = shifted.to_string();
            }
        }
        Value::Array(items) => {
            for item in items {
                shift_times(item, step);
            }
        }
        Value::Object(fields) => {
            for (name, field) in fields {
                if !FOREIGN_TIMES.contains(&name.as_str()) {
                    shift_times(field, step);
                }
            }
        }
        _ => {}
    }
}
