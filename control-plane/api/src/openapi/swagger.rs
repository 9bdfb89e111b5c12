//! The OpenAPI v2 document, with the definitions of all kinds and no paths. Kubernetes clients fall back to v2 for anything that
//! they do not find in v3 (kubectl does so before it reports that a kind is not served), and GitOps tools read merge keys
//! from it.

use std::collections::HashSet;

use serde_json::{Map, Value, json};

use super::{Definitions, Packed, document, swagger_proto};
use crate::{kind::Table, packed::Packer};

const V2_REF_PREFIX: &str = "#/definitions/";
const V3_REF_PREFIX: &str = "#/components/schemas/";

/// The document in both encodings.
pub(super) struct Encodings {
    pub json: Packed,
    pub protobuf: Packed,
}

/// Builds the document one kind at a time, because the schemas of all CRDs together would take hundreds of megabytes.
pub(super) fn build(table: &Table, title: (&str, &str), definitions: &Definitions) -> Encodings {
    let text = definitions.text();
    let known = document::by_name(&text);
    let info = json!({"title": title.0, "version": title.1});
    let mut json = Packer::default();
    json.add(
        format!(r#"{{"swagger":"2.0","info":{info},"paths":{{}},"definitions":{{"#).as_bytes(),
    );
    let mut protobuf = Packer::default();
    protobuf.add(&swagger_proto::head(title.0, title.1));

    let of_kinds: HashSet<_> = table
        .kinds
        .iter()
        .flat_map(|kind| document::own_names(kind))
        .collect();
    let mut written = HashSet::new();
    for kind in &table.kinds {
        let own = document::own_names(kind);
        for (name, schema) in document::schemas(&[kind], &known) {
            // A schema has its group, version and kind only where its own kind gives it.
            let is_of_other_kind = of_kinds.contains(&name) && !own.contains(&name);
            if is_of_other_kind || written.contains(&name) {
                continue;
            }
            let schema = to_v2(&schema);
            let separator = if written.is_empty() { "" } else { "," };
            json.add(format!("{separator}{}:{schema}", json!(name)).as_bytes());
            protobuf.add(&swagger_proto::definition(&name, &schema));
            written.insert(name);
        }
    }
    json.add(b"}}");
    Encodings {
        json: json.finish(),
        protobuf: protobuf.finish(),
    }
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
