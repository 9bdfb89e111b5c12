//! The OpenAPI v2 document, with the definitions of all kinds and no paths. Kubernetes clients fall back to v2 for anything that
//! they do not find in v3 (kubectl does so before it reports that a kind is not served), and GitOps tools read merge keys
//! from it.

use serde_json::{Map, Value, json};

const OLD: &str = "#/definitions/";
const NEW: &str = "#/components/schemas/";

/// Builds the v2 document from v3 schemas.
pub(super) fn document(schemas: &Map<String, Value>, title: (&str, &str)) -> Value {
    let definitions = schemas
        .iter()
        .map(|(name, schema)| (name.clone(), older(schema)))
        .collect::<Map<_, _>>();
    json!({
        "swagger": "2.0",
        "info": {"title": title.0, "version": title.1},
        "paths": {},
        "definitions": definitions,
    })
}

/// Converts a v3 schema to v2: drops `oneOf`, `anyOf`, `not` and `nullable`, and inlines `allOf`.
fn older(schema: &Value) -> Value {
    let Some(fields) = schema.as_object() else {
        return schema.clone();
    };
    let mut made = Map::new();
    for (field, value) in fields {
        match (field.as_str(), value) {
            ("oneOf" | "anyOf" | "not" | "nullable", _) => {}
            ("$ref", Value::String(name)) => {
                let name = name.strip_prefix(NEW).unwrap_or(name);
                made.insert("$ref".into(), format!("{OLD}{name}").into());
            }
            ("allOf", Value::Array(parts)) => {
                for (field, value) in parts
                    .iter()
                    .filter_map(|part| Some(older(part).as_object()?.clone()))
                    .flatten()
                {
                    made.entry(field).or_insert(value);
                }
            }
            ("properties", Value::Object(properties)) => {
                let properties = properties
                    .iter()
                    .map(|(name, schema)| (name.clone(), older(schema)));
                made.insert(
                    "properties".into(),
                    properties.collect::<Map<_, _>>().into(),
                );
            }
            ("items" | "additionalProperties", value) => {
                made.insert(field.clone(), older(value));
            }
            (_, value) => {
                made.insert(field.clone(), value.clone());
            }
        }
    }
    if fields
        .get("format")
        .is_some_and(|format| format == "int-or-string")
    {
        made.insert("type".into(), "string".into());
    }
    made.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schemas_lose_what_v2_has_no_words_for() {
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
            assert_eq!(older(&schema), want, "{name}");
        }
    }
}
