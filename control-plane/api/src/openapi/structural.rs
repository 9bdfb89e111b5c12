//! The published form of a CRD's schema, with `apiVersion`, `kind` and `metadata` added.

use serde_json::{Map, Value, json};

use super::document::{OBJECT_META, reference};

/// Returns the published schema of a resource.
pub(super) fn root(mut schema: Value, selectable: &[&str]) -> Value {
    if !schema.is_object() {
        schema = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    }
    publish_node(&mut schema);
    add_resource_fields(
        &mut schema,
        "APIVersion",
        "Kind",
        "the REST resource this object represents. Servers may infer this from the endpoint the client submits requests to. Cannot be updated",
    );
    if !selectable.is_empty() {
        schema["x-kubernetes-selectable-fields"] = selectable
            .iter()
            .map(|field| json!({"fieldPath": field}))
            .collect();
    }
    schema
}

/// Adds `apiVersion`, `kind` and `metadata` to the schema of a resource or of an embedded resource.
fn add_resource_fields(schema: &mut Value, version: &str, kind: &str, kind_description: &str) {
    let versions = if version == "APIVersion" {
        " Servers should convert recognized schemas to the latest internal value, and may reject unrecognized values."
    } else {
        ""
    };
    let Some(schema) = schema.as_object_mut() else {
        return;
    };
    let properties = schema
        .entry("properties")
        .or_insert_with(|| Map::new().into());
    if !properties.is_object() {
        *properties = json!({});
    }
    properties["apiVersion"] = json!({
        "type": "string",
        "description": format!("{version} defines the versioned schema of this representation of an object.{versions} More info: https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md#resources"),
    });
    properties["kind"] = json!({
        "type": "string",
        "description": format!("{kind} is a string value representing {kind_description}. In CamelCase. More info: https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md#types-kinds"),
    });
    properties["metadata"] = json!({
        "description": "Standard object's metadata. More info: https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md#metadata",
        "allOf": [{"$ref": reference(OBJECT_META)}],
    });
}

fn publish_node(schema: &mut Value) {
    let Some(parts) = schema.as_object_mut() else {
        return;
    };
    for (name, part) in parts.iter_mut() {
        match (name.as_str(), part) {
            ("properties", Value::Object(properties)) => {
                properties.values_mut().for_each(publish_node);
            }
            ("items" | "additionalProperties", part) => publish_node(part),
            _ => {}
        }
    }
    if schema["x-kubernetes-int-or-string"] == true && schema.get("anyOf").is_none() {
        schema["anyOf"] = json!([{"type": "integer"}, {"type": "string"}]);
    }
    if schema["x-kubernetes-embedded-resource"] == true {
        let kind_description = "the type of this object";
        add_resource_fields(schema, "apiVersion", "kind", kind_description);
        if schema.get("required").is_none() {
            schema["required"] = json!(["kind", "apiVersion"]);
        }
    }
}
