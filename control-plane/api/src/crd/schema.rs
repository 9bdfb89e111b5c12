//! Validation of a CRD's `openAPIV3Schema`.

use std::collections::HashSet;

use evenkeel_shared::field::FieldError;
use serde_json::{Map, Value};

use super::{items, structure, text, texts, validations};
use crate::structural::{Additional, Props, check, pattern, prune, read};

/// Schemas nested deeper than this are rejected.
const MAX_DEPTH: usize = read::MAX_DEPTH;

/// Validates a schema with its subschemas, defaults and CEL rules.
pub(super) fn check(schema: &Value, path: &str, errors: &mut Vec<FieldError>) {
    let errors_before = errors.len();
    let position = SchemaPosition {
        root: true,
        in_metadata: false,
        depth: 0,
    };
    let mut collected = SchemaErrors::default();
    check_node(schema, path, position, &mut collected);
    if !collected.has_unsupported {
        structure::check(schema, path, errors);
    }
    errors.append(&mut collected.errors);
    // Defaults and CEL rules can only be checked against a valid schema.
    if errors.len() == errors_before {
        let props = read::read(schema);
        check_defaults(&props, path, true, errors);
        validations::check(schema, &props, path, errors);
    }
}

/// The errors found in the nodes of a schema.
#[derive(Default)]
struct SchemaErrors {
    errors: Vec<FieldError>,
    /// Whether the schema uses unsupported keywords, in which case the structural check is skipped.
    has_unsupported: bool,
}

/// The position of a node in a schema.
#[derive(Clone, Copy)]
struct SchemaPosition {
    root: bool,
    /// Whether the node is at or below the `metadata`, `apiVersion` or `kind` of a resource.
    in_metadata: bool,
    depth: usize,
}

impl SchemaPosition {
    fn child(self) -> Self {
        Self {
            root: false,
            depth: self.depth + 1,
            ..self
        }
    }
}

fn check_node(schema: &Value, path: &str, position: SchemaPosition, collected: &mut SchemaErrors) {
    let Some(fields) = schema.as_object() else {
        return;
    };
    if position.depth > MAX_DEPTH {
        collected.errors.push(FieldError::forbidden(
            path,
            &format!("schemas may not be nested deeper than {MAX_DEPTH}"),
        ));
        return;
    }
    let errors = &mut collected.errors;
    collected.has_unsupported |= check_unsupported(fields, path, errors);
    check_forbidden(fields, path, position, errors);
    check_basic_keywords(schema, path, errors);
    check_map_type(schema, path, errors);
    check_list_type(schema, path, errors);
    let below = position.child();
    for (name, property) in fields
        .get("properties")
        .and_then(Value::as_object)
        .into_iter()
        .flatten()
    {
        let is_object = position.root || schema["x-kubernetes-embedded-resource"] == true;
        let in_metadata = is_object && matches!(name.as_str(), "metadata" | "apiVersion" | "kind");
        let below = SchemaPosition {
            in_metadata: below.in_metadata || in_metadata,
            ..below
        };
        check_node(
            property,
            &format!("{path}.properties[{name}]"),
            below,
            collected,
        );
    }
    for name in ["additionalProperties", "items", "not"] {
        if let Some(child) = fields.get(name) {
            check_node(child, &format!("{path}.{name}"), below, collected);
        }
    }
    for name in ["allOf", "anyOf", "oneOf"] {
        for (index, child) in items(schema, &format!("/{name}")).iter().enumerate() {
            check_node(child, &format!("{path}.{name}[{index}]"), below, collected);
        }
    }
}

/// Reports the JSON Schema features that CRDs do not support, and returns whether there were any.
fn check_unsupported(
    fields: &Map<String, Value>,
    path: &str,
    errors: &mut Vec<FieldError>,
) -> bool {
    let errors_before = errors.len();
    for name in [
        "id",
        "additionalItems",
        "patternProperties",
        "definitions",
        "dependencies",
        "$ref",
    ] {
        if fields.contains_key(name) {
            errors.push(FieldError::forbidden(
                format!("{path}.{name}"),
                &format!("{name} is not supported"),
            ));
        }
    }
    if fields.get("type").is_some_and(|type_| type_ == "null") {
        errors.push(FieldError::forbidden(
            format!("{path}.type"),
            "type cannot be set to null, use nullable as an alternative",
        ));
    }
    if fields.get("items").is_some_and(Value::is_array) {
        errors.push(FieldError::forbidden(
            format!("{path}.items"),
            "items must be a schema object and not an array",
        ));
    }
    errors.len() > errors_before
}

/// Reports the keywords that are forbidden in this position or combination.
fn check_forbidden(
    fields: &Map<String, Value>,
    path: &str,
    position: SchemaPosition,
    errors: &mut Vec<FieldError>,
) {
    if fields.get("uniqueItems").is_some_and(|set| *set == true) {
        errors.push(FieldError::forbidden(
            format!("{path}.uniqueItems"),
            "uniqueItems cannot be set to true since the runtime complexity becomes quadratic",
        ));
    }
    let has_properties = fields
        .get("properties")
        .and_then(Value::as_object)
        .is_some_and(|properties| !properties.is_empty());
    if has_properties
        && fields
            .get("additionalProperties")
            .is_some_and(|additional| *additional == false || additional.is_object())
    {
        errors.push(FieldError::forbidden(
            format!("{path}.additionalProperties"),
            "additionalProperties and properties are mutual exclusive",
        ));
    }
    if position.in_metadata && fields.contains_key("default") {
        errors.push(FieldError::forbidden(
            format!("{path}.default"),
            "must not be set for fields within metadata",
        ));
    }
    if position.in_metadata
        && fields
            .get("x-kubernetes-embedded-resource")
            .is_some_and(|set| *set == true)
    {
        errors.push(FieldError::forbidden(
            format!("{path}.x-kubernetes-embedded-resource"),
            "must not be used inside of resource meta",
        ));
    }
}

/// Validates `type`, `pattern` and `x-kubernetes-preserve-unknown-fields`.
fn check_basic_keywords(schema: &Value, path: &str, errors: &mut Vec<FieldError>) {
    const TYPES: [&str; 6] = ["array", "boolean", "integer", "number", "object", "string"];
    let type_ = text(schema, "/type");
    if !type_.is_empty() && type_ != "null" && !TYPES.contains(&type_) {
        errors.push(FieldError::not_supported(
            format!("{path}.type"),
            &type_.into(),
            &TYPES,
        ));
    }
    let expression = text(schema, "/pattern");
    if let Err(why) = pattern::compile(expression) {
        errors.push(FieldError::invalid(
            format!("{path}.pattern"),
            &expression.into(),
            &format!("must be a valid regular expression, but isn't: {why}"),
        ));
    }
    if schema["x-kubernetes-preserve-unknown-fields"] == false {
        errors.push(FieldError::invalid(
            format!("{path}.x-kubernetes-preserve-unknown-fields"),
            &false.into(),
            "must be true or undefined",
        ));
    }
}

/// Checks that the schema has the type that `field` requires, and returns whether it does.
fn require_type(
    schema: &Value,
    path: &str,
    expected: &str,
    field: &str,
    errors: &mut Vec<FieldError>,
) -> bool {
    let type_ = text(schema, "/type");
    let why = format!("must be {expected} if {field} is specified");
    let path = format!("{path}.type");
    if type_.is_empty() {
        errors.push(FieldError::required(path, &why));
    } else if type_ != expected {
        errors.push(FieldError::invalid(path, &type_.into(), &why));
    }
    type_ == expected
}

fn check_map_type(schema: &Value, path: &str, errors: &mut Vec<FieldError>) {
    const FIELD: &str = "x-kubernetes-map-type";
    let kind = &schema[FIELD];
    if kind.is_null() {
        return;
    }
    if require_type(schema, path, "object", FIELD, errors)
        && *kind != "atomic"
        && *kind != "granular"
    {
        errors.push(FieldError::not_supported(
            format!("{path}.{FIELD}"),
            kind,
            &["atomic", "granular"],
        ));
    }
}

fn check_list_type(schema: &Value, path: &str, errors: &mut Vec<FieldError>) {
    const FIELD: &str = "x-kubernetes-list-type";
    let kind = &schema[FIELD];
    let keys = texts(schema, "/x-kubernetes-list-map-keys");
    if !kind.is_null()
        && require_type(schema, path, "array", FIELD, errors)
        && !["atomic", "set", "map"].contains(&kind.as_str().unwrap_or_default())
    {
        errors.push(FieldError::not_supported(
            format!("{path}.{FIELD}"),
            kind,
            &["atomic", "set", "map"],
        ));
    }
    if !keys.is_empty() && *kind != "map" {
        let why = "must be map if x-kubernetes-list-map-keys is non-empty";
        let path = format!("{path}.{FIELD}");
        errors.push(if kind.is_null() {
            FieldError::required(path, why)
        } else {
            FieldError::invalid(path, kind, why)
        });
    }
    match kind.as_str() {
        Some("map") => {
            check_map_list(schema, &keys, path, errors);
            check_map_keys(schema, &keys, path, errors);
        }
        Some("set") => forbid_nullable_items(schema, path, "set", errors),
        _ => {}
    }
}

fn forbid_nullable_items(schema: &Value, path: &str, kind: &str, errors: &mut Vec<FieldError>) {
    if schema["items"]["nullable"] == true {
        errors.push(FieldError::forbidden(
            format!("{path}.items.nullable"),
            &format!("cannot be nullable when x-kubernetes-list-type is {kind}"),
        ));
    }
}

fn check_map_list(schema: &Value, keys: &[&str], path: &str, errors: &mut Vec<FieldError>) {
    let keys_path = format!("{path}.x-kubernetes-list-map-keys");
    if keys.is_empty() {
        errors.push(FieldError::required(
            keys_path.clone(),
            "must not be empty if x-kubernetes-list-type is map",
        ));
    }
    let element = &schema["items"];
    if !element.is_object() {
        errors.push(FieldError::required(
            format!("{path}.items"),
            "must have a schema if x-kubernetes-list-type is map",
        ));
        return;
    }
    let type_ = text(element, "/type");
    if type_ != "object" {
        errors.push(FieldError::invalid(
            format!("{path}.items.type"),
            &type_.into(),
            "must be object if parent array's x-kubernetes-list-type is map",
        ));
        return;
    }
    let mut seen = HashSet::new();
    for key in keys {
        match element["properties"].get(key) {
            Some(property) => {
                let type_ = text(property, "/type");
                if matches!(type_, "array" | "object") {
                    errors.push(FieldError::invalid(
                        format!("{path}.items.properties[{key}].type"),
                        &type_.into(),
                        "must be a scalar type if parent array's x-kubernetes-list-type is map",
                    ));
                }
            }
            None => errors.push(FieldError::invalid(
                keys_path.clone(),
                &keys.into(),
                "entries must all be names of item properties",
            )),
        }
        if !seen.insert(key) {
            errors.push(FieldError::invalid(
                keys_path.clone(),
                &keys.into(),
                "must not contain duplicate entries",
            ));
        }
    }
}

/// Checks that every item of a map list is sure to have its keys, without which it could not be identified.
fn check_map_keys(schema: &Value, keys: &[&str], path: &str, errors: &mut Vec<FieldError>) {
    forbid_nullable_items(schema, path, "map", errors);
    let element = &schema["items"];
    let required = texts(element, "/required");
    for key in keys {
        let Some(property) = element["properties"].get(key) else {
            continue;
        };
        let path = format!("{path}.items.properties[{key}]");
        if !required.contains(key) && property.get("default").is_none() {
            errors.push(FieldError::required(
                format!("{path}.default"),
                "this property is in x-kubernetes-list-map-keys, so it must have a default or be a required property",
            ));
        }
        if property["nullable"] == true {
            errors.push(FieldError::forbidden(
                format!("{path}.nullable"),
                "this property is in x-kubernetes-list-map-keys, so it cannot be nullable",
            ));
        }
    }
}

/// Validates each default against its own schema.
fn check_defaults(props: &Props, path: &str, root: bool, errors: &mut Vec<FieldError>) {
    if let Some(default) = &props.default {
        let default_path = format!("{path}.default");
        if root {
            errors.push(FieldError::forbidden(
                default_path,
                "must not be set at the root",
            ));
            return;
        }
        let mut pruned = default.clone();
        if prune::value(&mut pruned, props).is_empty() {
            let invalid = check::default(props, default).into_iter();
            errors.extend(invalid.map(|error| FieldError {
                path: match error.path.as_str() {
                    "" => default_path.clone(),
                    below => format!("{default_path}.{below}"),
                },
                ..error
            }));
        } else {
            errors.push(FieldError::invalid(
                default_path,
                default,
                "must not have unknown fields",
            ));
        }
    }
    for (name, below) in &props.properties {
        check_defaults(below, &format!("{path}.properties[{name}]"), false, errors);
    }
    if let Additional::Schema(below) = &props.additional {
        let path = format!("{path}.additionalProperties");
        check_defaults(below, &path, false, errors);
    }
    if let Some(below) = &props.items {
        check_defaults(below, &format!("{path}.items"), false, errors);
    }
}
