//! The OpenAPI v2 document, with the definitions of all kinds and no paths. Kubernetes clients fall back to v2 for anything that
//! they do not find in v3 (kubectl does so before it reports that a kind is not served), and GitOps tools read merge keys
//! from it.

use serde_json::{Map, Value, json};

const V2_REF_PREFIX: &str = "#/definitions/";
const V3_REF_PREFIX: &str = "#/components/schemas/";

/// Builds the v2 document from v3 schemas.
pub(super) fn document(schemas: &Map<String, Value>, title: (&str, &str)) -> Value {
    let definitions = schemas
        .iter()
        .map(|(name, schema)| (name.clone(), to_v2(schema)))
        .collect::<Map<_, _>>();
    json!({
        "swagger": "2.0",
        "info": {"title": title.0, "version": title.1},
        "paths": {},
        "definitions": definitions,
    })
}

/// Converts a v3 schema to v2: drops `oneOf`, `anyOf`, `not` and `nullable`, and inlines `allOf`.
fn to_v2(schema: &Value) -> Value {
    let Some(fields) = schema.as_object() else {
        return schema.clone();
    };
    let mut converted = Map::new();
    for (field, value) in fields {
        match (field.as_str(), value) {
            ("oneOf" | "anyOf" | "not" | "nullable", _) => {}
            ("$ref", Value::String(name)) => {
                let name = name.strip_prefix(V3_REF_PREFIX).unwrap_or(name);
                converted.insert("$ref".into(), format!("{V2_REF_PREFIX}{name}").into());
            }
            ("allOf", Value::Array(parts)) => {
                for (field, value) in parts
                    .iter()
                    .filter_map(|part| Some(to_v2(part).as_object()?.clone()))
                    .flatten()
                {
                    converted.entry(field).or_insert(value);
                }
            }
            ("properties", Value::Object(properties)) => {
                let properties = properties
                    .iter()
                    .map(|(name, schema)| (name.clone(), to_v2(schema)));
                converted.insert(
                    "properties".into(),
                    properties.collect::<Map<_, _>>().into(),
                );
            }
            ("items" | "additionalProperties", value) => {
                converted.insert(field.clone(), to_v2(value));
            }
            (_, value) => {
                converted.insert(field.clone(), value.clone());
            }
        }
    }
    if fields
        .get("format")
        .is_some_and(|format| format == "int-or-string")
    {
        converted.insert("type".into(), "string".into());
    }
    converted.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keywords_that_v2_lacks_are_dropped() {
        for (name, schema, want) in [
            (
                "a reference with a description",
                json!({"description": "d", "allOf": [{"$ref": "#/components/schemas/a.B"}]}),
                json!({"description": "d", "$ref": "#/definitions/a.B"}),
            ),
            (
                "an integer or a string",
                json!({"format": "int-or-string", "oneOf": [{"type": "integer"}, {"type": "string"}]}),
                json!({"format": "int-or-string", "type": "string"}),
            ),
            (
                "a property with the name of a keyword",
                json!({"properties": {"oneOf": {"type": "string", "nullable": true}}}),
                json!({"properties": {"oneOf": {"type": "string"}}}),
            ),
            (
                "in lists and maps",
                json!({"items": {"$ref": "#/components/schemas/B"}, "additionalProperties": {"nullable": true}}),
                json!({"items": {"$ref": "#/definitions/B"}, "additionalProperties": {}}),
            ),
        ] {
            assert_eq!(to_v2(&schema), want, "{name}");
        }
    }
}
