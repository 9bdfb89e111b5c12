//! Finds the field of a manifest that another manager has changed or removed.
//!
//! Such a write takes the field from the agent in managedFields. A mutating webhook does not, so its changes are no drift.

use evenkeel_interpreter::drift::fields::has_all;
use serde_json::Value;

use super::managed_fields::{child, entries, is_agents_apply, is_system};

/// The most edits that a message names.
const MAX_NAMED: usize = 5;

/// The steps to a field, in the syntax of managedFields, from the field up to the root.
#[derive(Default, PartialEq, Eq)]
pub(crate) struct LostField(Vec<String>);

/// Formats steps from the root to a field as a path.
pub(crate) fn path<'a>(steps: impl Iterator<Item = &'a String>) -> String {
    let part = |step: &String| {
        step.strip_prefix("f:")
            .map_or_else(|| format!("[{}]", &step[2..]), |name| format!(".{name}"))
    };
    steps.map(part).collect()
}

/// Joins the first few edits, and counts the others.
pub(crate) fn join(edits: &[String]) -> String {
    let (named, others) = edits.split_at(edits.len().min(MAX_NAMED));
    match others.len() {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}

/// Returns the fields of `sent` that someone has edited in the member, each with a clause that names it and its manager. A missing field
/// counts only if the same manifest `was_applied` before.
pub(crate) fn edits(sent: &Value, live: &Value, was_applied: bool) -> Vec<(LostField, String)> {
    let describe = |field: LostField| {
        let path = path(field.0.iter().rev());
        let exists = field
            .0
            .iter()
            .rev()
            .try_fold(live, |value, step| child(value, step))
            .is_some();
        let what = if exists { "change" } else { "removal" };
        let edit = match field.writers(live) {
            (Some(owner), _) if is_system(owner) => return None,
            (Some(owner), _) => format!("the change of {path} by {}", owner["manager"]),
            _ if !was_applied => return None,
            (None, Some(last)) => format!("the {what} of {path}, perhaps by {}", last["manager"]),
            (None, None) => format!("the {what} of {path}"),
        };
        Some((field, edit))
    };
    LostField::all(sent, live)
        .into_iter()
        .filter_map(describe)
        .collect()
}

impl LostField {
    /// Returns the fields that differ from the manifest, and that the agent does not own.
    pub(crate) fn all(manifest: &Value, live: &Value) -> Vec<Self> {
        let own = entries(live).iter().find(|entry| is_agents_apply(entry));
        search(manifest, live, own.map(|entry| &entry["fieldsV1"]))
    }

    /// Returns the first of those.
    pub(crate) fn find(manifest: &Value, live: &Value) -> Option<Self> {
        Self::all(manifest, live).into_iter().next()
    }

    /// Returns the entries in managedFields of the field's owner and of the object's last writer. A removed field has no owner.
    fn writers<'a>(&self, live: &'a Value) -> (Option<&'a Value>, Option<&'a Value>) {
        let others = || {
            entries(live)
                .iter()
                .filter(|entry| !is_agents_apply(entry) && entry["subresource"] != "status")
        };
        let owns = |entry: &&Value| {
            self.0
                .iter()
                .rev()
                .try_fold(&entry["fieldsV1"], |fields, step| fields.get(step))
                .is_some()
        };
        (
            others().find(owns),
            others().max_by_key(|entry| entry["time"].as_str()),
        )
    }

    /// Names the field and its manager, for a drift that recurs.
    pub(crate) fn describe(&self, live: &Value) -> String {
        let path = path(self.0.iter().rev());
        match self.writers(live) {
            (Some(owner), _) => format!(
                "the field manager {} keeps changing {path}",
                owner["manager"]
            ),
            (None, Some(last)) => format!(
                "{path} keeps being removed, perhaps by the field manager {}",
                last["manager"]
            ),
            (None, None) => format!("{path} keeps being removed"),
        }
    }
}

fn search(manifest: &Value, live: &Value, owned: Option<&Value>) -> Vec<LostField> {
    let steps = owned
        .and_then(Value::as_object)
        .filter(|steps| !steps.is_empty());
    let mut found = Vec::new();
    let mut descend = |step: &String, manifest: &Value, live: &Value, owned: Option<&Value>| {
        for mut field in search(manifest, live, owned) {
            field.0.push(step.clone());
            found.push(field);
        }
    };
    let mut is_changed = false;
    match (manifest, steps) {
        _ if manifest == live || manifest.is_null() => return Vec::new(),
        (Value::Object(fields), _) if fields.is_empty() && !live.is_null() => return Vec::new(),
        (Value::Object(fields), _) => {
            for (name, field) in fields {
                let step = format!("f:{name}");
                let owned = steps.and_then(|steps| steps.get(&step));
                // An object without owned fields is owned as a whole, or has lost them all.
                let is_atomic = owned
                    .and_then(Value::as_object)
                    .is_some_and(serde_json::Map::is_empty)
                    && (["nodeSelector", "selector"].contains(&name.as_str())
                        || has_all(field, &live[name]));
                if !is_atomic {
                    descend(&step, field, &live[name], owned);
                }
            }
        }
        (Value::Array(items), Some(steps)) => {
            let mut positions = Vec::new();
            for item in items {
                let alone = Value::from(vec![item.clone()]);
                let Some((step, owned)) =
                    steps.iter().find(|(step, _)| child(&alone, step).is_some())
                else {
                    is_changed = true;
                    continue;
                };
                let found = child(live, step).unwrap_or(&Value::Null);
                let position = live
                    .as_array()
                    .and_then(|all| all.iter().position(|object| std::ptr::eq(object, found)));
                positions.extend(position.filter(|at| !positions.contains(at)));
                descend(step, item, found, Some(owned));
            }
            // No manager owns the order, on which a variable that names another depends.
            is_changed |= !positions.is_sorted();
        }
        _ => {}
    }
    if is_changed || (found.is_empty() && owned.is_none()) {
        found.push(LostField::default());
    }
    found
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_default_in_an_atomic_object_is_no_loss_and_a_changed_value_is() {
        let manifest = json!({"match": {"rules": [{"verb": "a"}]}});
        for (rule, is_lost) in [
            (json!({"verb": "a", "scope": "*"}), false),
            (json!({"verb": "b"}), true),
        ] {
            let live = json!({"match": {"rules": [rule]}});
            assert_eq!(
                !search(&manifest, &live, Some(&json!({"f:match": {}}))).is_empty(),
                is_lost,
                "{live}"
            );
        }
    }
}
