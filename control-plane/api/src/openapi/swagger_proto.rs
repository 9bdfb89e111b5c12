//! The OpenAPI v2 document as the protobuf message `openapi.v2.Document`. The tags are those of gnostic's OpenAPIv2.proto.

use prost::Message;
use serde_json::Value;

#[derive(Message)]
struct Document {
    #[prost(string, optional, tag = "1")]
    swagger: Option<String>,
    #[prost(message, optional, tag = "2")]
    info: Option<Info>,
    #[prost(message, optional, tag = "8")]
    paths: Option<()>,
    #[prost(message, optional, tag = "9")]
    definitions: Option<NamedSchemas>,
}

#[derive(Message)]
struct Info {
    #[prost(string, optional, tag = "1")]
    title: Option<String>,
    #[prost(string, optional, tag = "2")]
    version: Option<String>,
}

#[derive(Message)]
struct NamedSchemas {
    #[prost(message, repeated, tag = "1")]
    entries: Vec<NamedSchema>,
}

#[derive(Message)]
struct NamedSchema {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, optional, tag = "2")]
    value: Option<Schema>,
}

#[derive(Message)]
struct NamedAny {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, optional, tag = "2")]
    value: Option<Any>,
}

#[derive(Message)]
struct Any {
    #[prost(string, tag = "2")]
    yaml: String,
}

#[derive(Message)]
struct AdditionalProperties {
    #[prost(message, optional, boxed, tag = "1")]
    schema: Option<Box<Schema>>,
    #[prost(bool, optional, tag = "2")]
    allowed: Option<bool>,
}

#[derive(Message)]
struct Types {
    #[prost(string, repeated, tag = "1")]
    names: Vec<String>,
}

#[derive(Message)]
struct Items {
    #[prost(message, repeated, tag = "1")]
    schemas: Vec<Schema>,
}

#[derive(Message)]
struct Schema {
    #[prost(string, optional, tag = "1")]
    reference: Option<String>,
    #[prost(string, optional, tag = "2")]
    format: Option<String>,
    #[prost(string, optional, tag = "3")]
    title: Option<String>,
    #[prost(string, optional, tag = "4")]
    description: Option<String>,
    #[prost(message, optional, tag = "5")]
    default: Option<Any>,
    #[prost(double, optional, tag = "6")]
    multiple_of: Option<f64>,
    #[prost(double, optional, tag = "7")]
    maximum: Option<f64>,
    #[prost(bool, optional, tag = "8")]
    exclusive_maximum: Option<bool>,
    #[prost(double, optional, tag = "9")]
    minimum: Option<f64>,
    #[prost(bool, optional, tag = "10")]
    exclusive_minimum: Option<bool>,
    #[prost(uint64, optional, tag = "11")]
    max_length: Option<u64>,
    #[prost(uint64, optional, tag = "12")]
    min_length: Option<u64>,
    #[prost(string, optional, tag = "13")]
    pattern: Option<String>,
    #[prost(uint64, optional, tag = "14")]
    max_items: Option<u64>,
    #[prost(uint64, optional, tag = "15")]
    min_items: Option<u64>,
    #[prost(bool, optional, tag = "16")]
    unique_items: Option<bool>,
    #[prost(uint64, optional, tag = "17")]
    max_properties: Option<u64>,
    #[prost(uint64, optional, tag = "18")]
    min_properties: Option<u64>,
    #[prost(string, repeated, tag = "19")]
    required: Vec<String>,
    #[prost(message, repeated, tag = "20")]
    values: Vec<Any>,
    #[prost(message, optional, tag = "21")]
    additional_properties: Option<AdditionalProperties>,
    #[prost(message, optional, tag = "22")]
    types: Option<Types>,
    #[prost(message, optional, tag = "23")]
    items: Option<Items>,
    #[prost(message, optional, tag = "25")]
    properties: Option<NamedSchemas>,
    #[prost(message, repeated, tag = "31")]
    extensions: Vec<NamedAny>,
}

/// Encodes a document without definitions.
pub(super) fn head(title: &str, version: &str) -> Vec<u8> {
    let document = Document {
        swagger: Some("2.0".to_owned()),
        info: Some(Info {
            title: Some(title.to_owned()),
            version: Some(version.to_owned()),
        }),
        paths: Some(()),
        definitions: None,
    };
    document.encode_to_vec()
}

/// Encodes a definition that is to follow the [`head`]. Protobuf merges messages that follow each other.
pub(super) fn definition(name: &str, json: &Value) -> Vec<u8> {
    let entries = vec![NamedSchema {
        name: name.to_owned(),
        value: Some(schema(json)),
    }];
    let document = Document {
        definitions: Some(NamedSchemas { entries }),
        ..Document::default()
    };
    document.encode_to_vec()
}

fn named_schemas(json: &Value) -> NamedSchemas {
    let entries = json.as_object().into_iter().flatten();
    let entries = entries.map(|(name, value)| NamedSchema {
        name: name.clone(),
        value: Some(schema(value)),
    });
    NamedSchemas {
        entries: entries.collect(),
    }
}

fn schema(json: &Value) -> Schema {
    let list = |name: &str| json[name].as_array().into_iter().flatten();
    let fields = json.as_object().into_iter().flatten();
    let extensions = fields.filter(|(name, _)| name.starts_with("x-"));
    Schema {
        reference: text(&json["$ref"]),
        format: text(&json["format"]),
        title: text(&json["title"]),
        description: text(&json["description"]),
        default: json.get("default").map(any),
        multiple_of: json["multipleOf"].as_f64(),
        maximum: json["maximum"].as_f64(),
        exclusive_maximum: json["exclusiveMaximum"].as_bool(),
        minimum: json["minimum"].as_f64(),
        exclusive_minimum: json["exclusiveMinimum"].as_bool(),
        max_length: json["maxLength"].as_u64(),
        min_length: json["minLength"].as_u64(),
        pattern: text(&json["pattern"]),
        max_items: json["maxItems"].as_u64(),
        min_items: json["minItems"].as_u64(),
        unique_items: json["uniqueItems"].as_bool(),
        max_properties: json["maxProperties"].as_u64(),
        min_properties: json["minProperties"].as_u64(),
        required: list("required").filter_map(text).collect(),
        values: list("enum").map(any).collect(),
        additional_properties: json
            .get("additionalProperties")
            .map(|value| AdditionalProperties {
                schema: (!value.is_boolean()).then(|| Box::new(schema(value))),
                allowed: value.as_bool(),
            }),
        types: json.get("type").map(|name| Types {
            names: Vec::from_iter(text(name)),
        }),
        items: json.get("items").map(|item| Items {
            schemas: vec![schema(item)],
        }),
        properties: json.get("properties").map(named_schemas),
        extensions: extensions
            .map(|(name, value)| NamedAny {
                name: name.clone(),
                value: Some(any(value)),
            })
            .collect(),
    }
}

fn text(json: &Value) -> Option<String> {
    json.as_str().map(str::to_owned)
}

/// JSON is valid YAML.
fn any(json: &Value) -> Any {
    Any {
        yaml: json.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_document_becomes_a_message() {
        let given = json!({"type": "object", "x-k": [1], "minimum": 2.0});
        let schema = [
            // 9: minimum, 22: type, 31: an extension
            &[0x49, 0, 0, 0, 0, 0, 0, 0, 0x40, 0xb2, 1, 8, 10, 6][..],
            b"object",
            &[0xfa, 1, 12, 10, 3],
            b"x-k",
            &[18, 5, 18, 3],
            b"[1]",
        ]
        .concat();
        let length = u8::try_from(schema.len()).expect("short");
        let want = [
            &[10, 3][..],
            b"2.0",
            &[18, 6, 10, 1, b't', 18, 1, b'1', 0x42, 0],
            &[0x4a, length + 9, 10, length + 7, 10, 3],
            b"a.B",
            &[18, length],
            &schema,
        ]
        .concat();
        let mut encoded = [head("t", "1"), definition("a.B", &given)].concat();
        assert_eq!(encoded, want);

        encoded.extend(definition("a.C", &given));
        let document = Document::decode(encoded.as_slice()).expect("a document");
        let entries = document.definitions.expect("definitions").entries;
        let names: Vec<_> = entries.into_iter().map(|entry| entry.name).collect();
        assert_eq!(names, ["a.B", "a.C"]);
    }
}
