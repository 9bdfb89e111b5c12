//! Finds the field of a manifest that another manager has changed or removed.
//!
//! Such a write takes the field from the agent in managedFields. A mutating webhook does not, so its changes are no drift.

use serde_json::Value;

use super::managed_fields::{child, entries, is_agents_apply};

/// The steps to a field, in the syntax of managedFields, from the field up to the root.
#[derive(Default)]
pub struct LostField(Vec<String>);

impl LostField {
    /// Returns the first field that differs from the manifest, and that the agent does not own.
    pub fn find(manifest: &Value, live: &Value) -> Option<Self> {
        let own = entries(live).iter().find(|entry| is_agents_apply(entry));
        search(manifest, live, own.map(|entry| &entry["fieldsV1"]))
    }

    fn below(mut self, step: String) -> Self {
        self.0.push(step);
        self
    }

    /// Names the field and its manager. A removed field has none, so the last writer is named.
    pub fn describe(&self, live: &Value) -> String {
        let steps = || self.0.iter().rev();
        let path: String = steps()
            .map(|step| {
                step.strip_prefix("f:")
                    .map_or_else(|| format!("[{}]", &step[2..]), |name| format!(".{name}"))
            })
            .collect();
        let others = || {
            entries(live)
                .iter()
                .filter(|entry| !is_agents_apply(entry) && entry["subresource"] != "status")
        };
        let owner = others().find(|entry| {
            steps()
                .try_fold(&entry["fieldsV1"], |fields, step| fields.get(step))
                .is_some()
        });
        match (owner, others().max_by_key(|entry| entry["time"].as_str())) {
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

fn search(manifest: &Value, live: &Value, owned: Option<&Value>) -> Option<LostField> {
    let steps = owned
        .and_then(Value::as_object)
        .filter(|steps| !steps.is_empty());
    let inner = match (manifest, steps) {
        _ if manifest == live || manifest.is_null() => return None,
        (Value::Object(fields), _) if fields.is_empty() && !live.is_null() => return None,
        (Value::Object(fields), _) => fields.iter().find_map(|(name, field)| {
            let step = format!("f:{name}");
            let owned = steps.and_then(|steps| steps.get(&step));
            // An object without owned fields is owned as a whole, or has lost them all.
            let is_atomic = owned
                .and_then(Value::as_object)
                .is_some_and(serde_json::Map::is_empty)
                && (["nodeSelector", "selector"].contains(&name.as_str())
                    || has_all(field, &live[name]));
            Some(
                search(field, &live[name], owned)
                    .filter(|_| !is_atomic)?
                    .below(step),
            )
        }),
        (Value::Array(items), Some(steps)) => items.iter().find_map(|item| {
            let alone = Value::from(vec![item.clone()]);
            let Some((step, owned)) = steps.iter().find(|(step, _)| child(&alone, step).is_some())
            else {
                return Some(LostField::default());
            };
            Some(
                search(item, child(live, step).unwrap_or(&Value::Null), Some(owned))?
                    .below(step.clone()),
            )
        }),
        _ => None,
    };
    inner.or_else(|| owned.is_none().then(LostField::default))
}

/// Returns whether a live object has every field of a manifest, with its value.
pub fn has_all(manifest: &Value, live: &Value) -> bool {
    match (manifest, live) {
        (Value::Object(fields), _) => fields
            .iter()
            .all(|(name, field)| has_all(field, &live[name])),
        (Value::Array(items), Value::Array(others)) => {
            items.len() == others.len()
                && items
                    .iter()
                    .zip(others)
                    .all(|(item, other)| has_all(item, other))
        }
        _ => manifest.is_null() || manifest == live,
    }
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
                search(&manifest, &live, Some(&json!({"f:match": {}}))).is_some(),
                is_lost,
                "{live}"
            );
        }
    }
}
