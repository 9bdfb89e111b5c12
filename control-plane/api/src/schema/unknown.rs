//! Pruning of unknown fields from built-in kinds by their merge schema.

use serde_json::Value;

use super::{ResolvedType, Ty, TypeRef};

/// The maximum number of unknown fields that are reported.
const MAX_REPORTED_FIELDS: usize = 512;

/// Drops the fields that a built-in kind's schema lacks, except in the object's own `metadata`, and returns their paths in order.
/// Untyped values keep all their fields.
pub(crate) fn prune(ty: &TypeRef, object: &mut Value) -> Vec<String> {
    let mut dropped = Vec::new();
    let ty = ty.ty();
    if let (Some(map), Some(fields)) = (ty.map(), object.as_object_mut())
        && !map.fields.is_empty()
    {
        fields.retain(|name, value| {
            if matches!(name.as_str(), "metadata" | "apiVersion" | "kind") {
                return true;
            }
            prune_field(ty, name, value, name, &mut dropped)
        });
    }
    dropped
}

/// Returns whether a field is known, and prunes its children if so.
fn prune_field(
    ty: Ty<'_>,
    name: &str,
    value: &mut Value,
    path: &str,
    dropped: &mut Vec<String>,
) -> bool {
    let Some(map) = ty.map() else {
        return true;
    };
    if map.field(name).is_none() && map.element.is_none() {
        if dropped.len() < MAX_REPORTED_FIELDS {
            dropped.push(path.to_owned());
        }
        return false;
    }
    prune_children(ty.child(map, name), value, path, dropped);
    true
}

fn prune_children(ty: Ty<'_>, value: &mut Value, path: &str, dropped: &mut Vec<String>) {
    match (ty.resolve(value), value) {
        (ResolvedType::Map(_), Value::Object(fields)) => {
            fields.retain(|name, value| {
                let path = format!("{path}.{name}");
                prune_field(ty, name, value, &path, dropped)
            });
        }
        (ResolvedType::List(list), Value::Array(items)) => {
            for (index, item) in items.iter_mut().enumerate() {
                prune_children(
                    ty.at(list.element),
                    item,
                    &format!("{path}[{index}]"),
                    dropped,
                );
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::schema::Schemas;

    #[test]
    fn unknown_fields_are_dropped_and_reported() {
        let schemas = Schemas::from_value(&json!({
            "definitions": {"Thing": {"type": "object", "fields": {
                "metadata": {"type": "object", "fields": {"name": {"type": "string"}}},
                "spec": {"type": "object", "fields": {
                    "size": {"type": "integer"},
                    "labels": {"type": "object", "values": {"type": "string"}},
                    "parts": {"type": "array", "items": {"type": "object", "fields": {"name": {"type": "string"}}}},
                    "free": {}}}}}},
            "roots": {"v1 Thing": "Thing"}}))
        .unwrap();
        let ty = schemas.kind("v1", "Thing").unwrap();
        let mut object = json!({
            "apiVersion": "v1", "kind": "Thing", "metadata": {"odd": 1}, "other": 1,
            "spec": {"size": 1, "labels": {"a": "b"}, "parts": [{"name": "a"}, {"nome": "b"}], "free": {"x": {"y": 1}}, "sise": 2}});
        assert_eq!(
            prune(&ty, &mut object),
            ["other", "spec.parts[1].nome", "spec.sise"]
        );
        assert_eq!(
            object,
            json!({
                "apiVersion": "v1", "kind": "Thing", "metadata": {"odd": 1},
                "spec": {"size": 1, "labels": {"a": "b"}, "parts": [{"name": "a"}, {}], "free": {"x": {"y": 1}}}})
        );
        let mut free = json!({"apiVersion": "v1", "kind": "Any", "x": 1});
        assert_eq!(prune(&TypeRef::untyped(), &mut free), Vec::<String>::new());
    }
}
