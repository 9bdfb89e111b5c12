//! Empties an object of a custom resource, as in `spec: {}`.
//!
//! Server-side apply turns an object into null when it removes its last field, and the schema then rejects that. A merge patch
//! removes the fields first.

use serde_json::{Map, Value};

use super::managed_fields::{entries, is_agents_apply};
use crate::client::RequestError;

/// Returns the patch after which the member takes a manifest that it has rejected for that reason.
pub(crate) fn patch(rejection: &RequestError, sent: &Value, live: &Value) -> Option<Value> {
    if evenkeel_interpreter::builtin::kind(sent).is_some()
        || !rejection.to_string().contains("null")
    {
        return None;
    }
    let own = entries(live).iter().find(|entry| is_agents_apply(entry))?;
    let mut patch = removals(sent, &own["fieldsV1"])?;
    patch["metadata"]["resourceVersion"] = live["metadata"]["resourceVersion"].clone();
    Some(patch)
}

/// Returns a merge patch that removes the `owned` fields from each object that is empty in `sent`.
fn removals(sent: &Value, owned: &Value) -> Option<Value> {
    let sent = sent.as_object()?;
    let removal = |(step, owned): (&String, &Value)| {
        let name = step.strip_prefix("f:")?;
        let value = match sent.get(name) {
            Some(inner) => removals(inner, owned)?,
            None => sent.is_empty().then_some(Value::Null)?,
        };
        Some((name.to_owned(), value))
    };
    let patch: Map<_, _> = owned.as_object()?.iter().filter_map(removal).collect();
    if patch.is_empty() {
        return None;
    }

    Some(patch.into())
}
