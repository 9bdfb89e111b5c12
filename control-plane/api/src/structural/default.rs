//! Defaulting by a structural schema.

use evenkeel_shared::json::limits::{Extent, MAX_WEIGHT};
use serde_json::Value;

use super::{Additional, Props};

/// Sets the defaults of absent fields and of non-nullable nulls, and then drops the remaining non-nullable nulls.
pub(crate) fn object(value: &mut Value, props: &Props) {
    absent(value, props);
    drop_nulls(value, props);
}

/// Sets defaults without dropping nulls, so that an applied null without a default fails validation.
pub(crate) fn absent(value: &mut Value, props: &Props) {
    if props.has_defaults {
        fill(value, props, &mut 0);
    }
}

/// Sets defaults recursively, also inside defaults. It stops once `added` is so large that the object will be rejected.
fn fill(value: &mut Value, props: &Props, added: &mut usize) {
    if *added > MAX_WEIGHT {
        return;
    }
    match value {
        Value::Object(fields) => {
            for (name, props) in &props.properties {
                let Some(default) = &props.default else {
                    continue;
                };
                let absent = match fields.get(name) {
                    None => true,
                    Some(value) => value.is_null() && !props.is_nullable(),
                };
                if absent {
                    *added += name.len() + Extent::of(default).weight();
                    fields.insert(name.clone(), default.clone());
                }
            }
            for (name, value) in fields {
                if let Some(props) = field_with_defaults(props, name) {
                    fill_element(value, props, added);
                }
            }
        }
        Value::Array(items) => {
            if let Some(props) = &props.items {
                for item in items {
                    fill_element(item, props, added);
                }
            }
        }
        _ => {}
    }
}

fn field_with_defaults<'a>(props: &'a Props, name: &str) -> Option<&'a Props> {
    props.field(name).filter(|props| props.has_defaults)
}

fn fill_element(value: &mut Value, props: &Props, added: &mut usize) {
    if let Some(default) = &props.default
        && value.is_null()
        && !props.is_nullable()
        && *added <= MAX_WEIGHT
    {
        *added += Extent::of(default).weight();
        *value = default.clone();
    }
    if props.has_defaults {
        fill(value, props, added);
    }
}

/// Drops the null fields that are not nullable, because they count as absent.
fn drop_nulls(value: &mut Value, props: &Props) {
    match value {
        Value::Object(fields) => fields.retain(|name, value| {
            if value.is_null() {
                return match props.properties.get(name) {
                    Some(props) => props.is_nullable(),
                    None => match &props.additional {
                        Additional::Schema(props) => props.is_nullable(),
                        _ => true,
                    },
                };
            }
            if let Some(props) = props.field(name) {
                drop_nulls(value, props);
            }
            true
        }),
        Value::Array(items) => {
            if let Some(props) = &props.items {
                for item in items {
                    drop_nulls(item, props);
                }
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::{prune, read::read};

    /// The expected values come from the recorded scenario `crd-defaulting-pruning`.
    #[test]
    fn pruning_and_defaulting_match_kube_apiserver() {
        let props = read(&json!({"type": "object", "properties": {"spec": {
            "type": "object", "default": {"a": 1}, "properties": {
                "a": {"type": "integer", "default": 5},
                "b": {"type": "object", "properties": {"c": {"type": "string", "default": "cc"}}},
                "l": {"type": "array", "items": {"type": "object", "properties": {
                    "n": {"type": "string"}, "d": {"type": "string", "default": "dd"}}}},
                "nn": {"type": "string", "nullable": true, "default": "x"},
                "m": {"type": "object", "additionalProperties": {"type": "object", "properties": {
                    "v": {"type": "integer", "default": 9}}}},
                "free": {"type": "object", "x-kubernetes-preserve-unknown-fields": true},
                "any": {"type": "object", "x-kubernetes-embedded-resource": true,
                    "x-kubernetes-preserve-unknown-fields": true}}}}}));
        let table = [
            (
                "nothing",
                json!({}),
                json!({"spec": {"a": 1, "nn": "x"}}),
                vec![],
            ),
            (
                "an empty spec",
                json!({"spec": {}}),
                json!({"spec": {"a": 5, "nn": "x"}}),
                vec![],
            ),
            (
                "containers",
                json!({"spec": {"b": {}, "l": [{"n": "1"}, {}], "m": {"k": {}}}}),
                json!({"spec": {"a": 5, "b": {"c": "cc"}, "l": [{"d": "dd", "n": "1"}, {"d": "dd"}],
                    "m": {"k": {"v": 9}}, "nn": "x"}}),
                vec![],
            ),
            (
                "nulls and unknown fields",
                json!({"spec": {"a": null, "b": null, "nn": null, "zzz": 1, "l": [{"n": "1", "q": 2}]}, "other": 1}),
                json!({"spec": {"a": 5, "l": [{"d": "dd", "n": "1"}], "nn": null}}),
                vec!["other", "spec.l[0].q", "spec.zzz"],
            ),
            (
                "preserved unknown fields",
                json!({"apiVersion": "v1", "kind": "X", "metadata": {"name": "a"},
                    "spec": {"free": {"x": {"y": [1]}}, "any": {"kind": "K", "data": {"a": 1}}}}),
                json!({"apiVersion": "v1", "kind": "X", "metadata": {"name": "a"},
                    "spec": {"a": 5, "free": {"x": {"y": [1]}}, "any": {"kind": "K", "data": {"a": 1}}, "nn": "x"}}),
                vec![],
            ),
        ];
        for (name, mut value, want, unknown) in table {
            assert_eq!(prune::object(&mut value, &props), unknown, "{name}");
            super::object(&mut value, &props);
            assert_eq!(value, want, "{name}");
        }
    }
}
