//! Builds the OpenAPI v3 document of a group version.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use serde_json::{Map, Value, json};

use super::{definition_name, paths, structural};
use crate::kind::Kind;

pub(super) const OBJECT_META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta";
const LIST_META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.ListMeta";
const REFERENCE: &str = "#/components/schemas/";

pub(super) fn reference(name: &str) -> String {
    format!("{REFERENCE}{name}")
}

/// Indexes the text of [`Definitions`](super::Definitions) by schema name.
pub(super) fn by_name(text: &str) -> HashMap<&str, &str> {
    text.lines()
        .filter_map(|line| line.split_once(' '))
        .collect()
}

/// Builds the document for the kinds of one group version.
pub(super) fn build(
    kinds: &[&Kind],
    title: (&str, &str),
    definitions_by_name: &HashMap<&str, &str>,
) -> Value {
    let schemas = schemas(kinds, definitions_by_name);
    let mut paths = Map::new();
    for kind in kinds {
        let [name, list] = own_names(kind);
        paths::add(&mut paths, kind, &name, &list);
    }
    json!({
        "openapi": "3.0.0",
        "info": {"title": title.0, "version": title.1},
        "paths": paths,
        "components": {"schemas": schemas, "securitySchemes": {"BearerToken": {
            "type": "apiKey", "description": "Bearer Token authentication", "name": "authorization", "in": "header"}}},
    })
}

/// Returns the schema names of a kind and of its list.
pub(super) fn own_names(kind: &Kind) -> [String; 2] {
    let name = name(kind);
    let list = format!("{name}List");
    [name, list]
}

/// Returns the schemas of some kinds, with all that those refer to.
pub(super) fn schemas(
    kinds: &[&Kind],
    definitions_by_name: &HashMap<&str, &str>,
) -> BTreeMap<String, Value> {
    let mut schemas = BTreeMap::new();
    for kind in kinds {
        let [name, list] = own_names(kind);
        let mut schema = object(kind, &name, definitions_by_name);
        schema["x-kubernetes-group-version-kind"] =
            json!([{"group": kind.group, "version": kind.version, "kind": kind.kind}]);
        schemas.insert(list, list_of(kind, &name));
        schemas.insert(name, schema);
        for name in paths::definitions(kind) {
            add(&mut schemas, &name, definitions_by_name);
        }
    }
    // Add all referenced schemas, transitively.
    loop {
        let missing = schemas
            .values()
            .flat_map(references)
            .filter(|name| !schemas.contains_key(name))
            .collect::<BTreeSet<_>>();
        if missing.is_empty() {
            break;
        }
        for name in missing {
            add(&mut schemas, &name, definitions_by_name);
        }
    }
    schemas
}

fn add(
    schemas: &mut BTreeMap<String, Value>,
    name: &str,
    definitions_by_name: &HashMap<&str, &str>,
) {
    if schemas.contains_key(name) {
        return;
    }
    let schema = definitions_by_name
        .get(name)
        .and_then(|text| serde_json::from_str(text).ok())
        .unwrap_or_else(|| json!({"type": "object"}));
    schemas.insert(name.to_owned(), schema);
}

/// Returns the schema name of a kind: Kubernetes' name for a built-in kind, otherwise one based on the reversed group.
pub(super) fn name(kind: &Kind) -> String {
    if kind.builtin {
        return definition_name(kind.group, kind.version, kind.kind);
    }
    let mut parts = kind.group.split('.').collect::<Vec<_>>();
    parts.reverse();
    format!("{}.{}.{}", parts.join("."), kind.version, kind.kind)
}

fn object(kind: &Kind, name: &str, definitions_by_name: &HashMap<&str, &str>) -> Value {
    if let Some(packed) = &kind.openapi {
        return structural::root(packed.value(), kind.selectable_fields);
    }
    definitions_by_name
        .get(name)
        .and_then(|text| serde_json::from_str(text).ok())
        .unwrap_or_else(|| structural::root(Value::Null, kind.selectable_fields))
}

fn list_of(kind: &Kind, name: &str) -> Value {
    let list_kind = kind.list_kind();
    json!({
        "description": format!("{list_kind} is a list of {}", kind.kind),
        "type": "object",
        "required": ["items"],
        "properties": {
            "apiVersion": {"type": "string", "description": "The API version of the list."},
            "kind": {"type": "string", "description": "The kind of the list."},
            "metadata": {"description": "Standard list metadata.", "allOf": [{"$ref": reference(LIST_META)}]},
            "items": {"type": "array", "description": format!("List of {}.", kind.plural),
                "items": {"allOf": [{"$ref": reference(name)}]}},
        },
        "x-kubernetes-group-version-kind": [{"group": kind.group, "version": kind.version, "kind": list_kind}],
    })
}

/// Returns the names of the schemas that a schema references.
fn references(schema: &Value) -> Vec<String> {
    match schema {
        Value::Object(fields) => fields
            .iter()
            .flat_map(|(field, value)| match value.as_str() {
                Some(text) if field == "$ref" => text
                    .strip_prefix(REFERENCE)
                    .map(str::to_owned)
                    .into_iter()
                    .collect(),
                _ => references(value),
            })
            .collect(),
        Value::Array(items) => items.iter().flat_map(references).collect(),
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        kind::{Subresource, SubresourceKind},
        openapi::Packed,
    };

    fn document() -> Value {
        let schema = json!({"type": "object", "properties": {
            "port": {"x-kubernetes-int-or-string": true},
            "template": {"type": "object", "x-kubernetes-embedded-resource": true},
            "parts": {"type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"],
                "items": {"type": "object"}}}});
        let status = Subresource {
            name: "status",
            kind: SubresourceKind::Status,
        };
        let custom = Kind {
            subresources: vec![status],
            selectable_fields: &["spec.color"],
            openapi: Some(Packed::of_value(&schema)),
            ..Kind::new("things.example.org", "v1", "Thing", "things", "thing")
        };
        let definitions = Packed::pack(
            format!(
                "{OBJECT_META} {{\"properties\":{{\"at\":{{\"$ref\":\"{}\"}}}}}}\na.Time {{\"type\":\"string\"}}\n",
                reference("a.Time")
            )
            .as_bytes(),
        );
        build(&[&custom], ("t", "1"), &by_name(&definitions.text()))
    }

    #[test]
    fn a_document_includes_all_referenced_schemas() {
        let document = document();
        let schemas = &document["components"]["schemas"];
        let thing = &schemas["org.example.things.v1.Thing"];
        assert_eq!(
            thing["x-kubernetes-group-version-kind"],
            json!([{"group": "things.example.org", "version": "v1", "kind": "Thing"}])
        );
        assert_eq!(
            thing["x-kubernetes-selectable-fields"],
            json!([{"fieldPath": "spec.color"}])
        );
        let properties = &thing["properties"];
        assert_eq!(
            properties["port"]["anyOf"],
            json!([{"type": "integer"}, {"type": "string"}])
        );
        assert_eq!(
            properties["parts"]["x-kubernetes-list-map-keys"],
            json!(["name"])
        );
        assert_eq!(
            properties["template"]["required"],
            json!(["kind", "apiVersion"])
        );
        for field in ["apiVersion", "kind"] {
            assert_eq!(properties[field]["type"], "string", "{field}");
            assert_eq!(
                properties["template"]["properties"][field]["type"],
                "string"
            );
        }
        assert_eq!(
            properties["metadata"]["allOf"][0]["$ref"],
            reference(OBJECT_META)
        );
        for name in references(&document) {
            assert!(schemas.get(&name).is_some(), "{name} is referred to");
        }
        assert_eq!(schemas["a.Time"]["type"], "string");
    }

    /// kubectl leaves validation to the server when it finds this parameter.
    #[test]
    fn patches_take_field_validation() {
        let document = document();
        let path = "/apis/things.example.org/v1/namespaces/{namespace}/things/{name}";
        let patch = &document["paths"][path]["patch"];
        let names = patch["parameters"].as_array().expect("parameters").iter();
        assert!(
            names
                .map(|one| &one["name"])
                .any(|name| name == "fieldValidation")
        );
        assert_eq!(patch["x-kubernetes-group-version-kind"]["kind"], "Thing");
        assert!(document["paths"][format!("{path}/status")]["put"].is_object());
        assert!(document["paths"]["/apis/things.example.org/v1/things"]["get"].is_object());
    }
}
