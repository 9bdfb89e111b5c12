//! Uniqueness validation for lists with `x-kubernetes-list-type` `set` or `map`.

use std::collections::HashSet;

use evenkeel_shared::field::FieldError;
use serde_json::{Map, Value};

use super::{ListKind, Props, push_field, push_index};

/// Returns an error for each duplicated element or key in an object's lists.
pub(crate) fn object(props: &Props, value: &Value) -> Vec<FieldError> {
    let mut errors = Vec::new();
    validate_node(props, value, &mut String::new(), &mut errors);
    errors
}

fn validate_node(props: &Props, value: &Value, path: &mut String, errors: &mut Vec<FieldError>) {
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                if let Some(props) = props.field(name) {
                    let length = push_field(path, name);
                    validate_node(props, value, path, errors);
                    path.truncate(length);
                }
            }
        }
        Value::Array(items) => {
            report_duplicates(props, items, path, errors);
            if let Some(props) = &props.items {
                for (index, item) in items.iter().enumerate() {
                    let length = push_index(path, index);
                    validate_node(props, item, path, errors);
                    path.truncate(length);
                }
            }
        }
        _ => {}
    }
}

fn report_duplicates(
    props: &Props,
    items: &[Value],
    path: &mut String,
    errors: &mut Vec<FieldError>,
) {
    if props.list == ListKind::Atomic {
        return;
    }
    let mut seen = HashSet::new();
    let mut reported = HashSet::new();
    for (index, item) in items.iter().enumerate() {
        let key = match &props.list {
            ListKind::Map(keys) => {
                let Some(fields) = item.as_object() else {
                    continue;
                };
                let fields = keys
                    .iter()
                    .filter_map(|key| Some((key.clone(), fields.get(key)?.clone())))
                    .collect::<Map<_, _>>();
                Value::Object(fields)
            }
            _ => item.clone(),
        };
        let text = key.to_string();
        if !seen.insert(text.clone()) && reported.insert(text) {
            let length = push_index(path, index);
            errors.push(FieldError::duplicate(path.clone(), &key));
            path.truncate(length);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{super::read::read, *};

    #[test]
    fn a_duplicate_is_reported_once_by_its_key() {
        let props = read(&json!({"type": "object", "properties": {
            "tags": {"type": "array", "x-kubernetes-list-type": "set", "items": {"type": "string"}},
            "ports": {"type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["port", "protocol"],
                "items": {"type": "object"}}}}));
        let value = json!({"tags": ["a", "b", "a", "a"], "ports": [
            {"port": 80, "protocol": "TCP", "name": "x"}, {"port": 80, "protocol": "UDP"}, {"port": 80, "protocol": "TCP"}]});
        let texts = object(&props, &value)
            .iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>();
        assert_eq!(
            texts,
            [
                "ports[2]: Duplicate value: {\"port\":80,\"protocol\":\"TCP\"}",
                "tags[2]: Duplicate value: \"a\"",
            ]
        );
    }
}
