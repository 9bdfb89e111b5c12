//! The one OpenAPI v2 document of a server, with the definitions of all its kinds and no paths. Kubernetes' own clients
//! take from v2 what they do not find in v3 (kubectl asks it of kinds that are not served, before it says so); GitOps
//! tools read the merge keys of the kinds there.

use serde_json::{Map, Value, json};

const OLD: &str = "#/definitions/";
const NEW: &str = "#/components/schemas/";

/// Makes the document of definitions as v3 documents have them.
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

/// A schema in the words of v2, which has no choices and no references with something beside them in a list.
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
                "a number or a text",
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
