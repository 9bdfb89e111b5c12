//! Checks that a schema is structural: every node has a type, and the logical junctors (`allOf`, `anyOf`, `oneOf`, `not`) only
//! restrict values and do not define structure.

use evenkeel_shared::field::FieldError;
use serde_json::{Map, Value};

use super::{items, text};

/// The position of a schema node: the root, an array item or an object field.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Level {
    Root,
    Item,
    Field,
}

/// Checks a schema and its subschemas.
pub(super) fn check(schema: &Value, path: &str, errors: &mut Vec<FieldError>) {
    let mut found = Vec::new();
    check_node(schema, path, Level::Root, 0, &mut found);
    found.sort_by_cached_key(ToString::to_string);
    errors.append(&mut found);
}

fn check_node(
    schema: &Value,
    path: &str,
    level: Level,
    depth: usize,
    errors: &mut Vec<FieldError>,
) {
    let Some(fields) = schema.as_object() else {
        return;
    };
    if depth > crate::structural::read::MAX_DEPTH {
        return;
    }
    check_invariants(schema, path, level, errors);
    check_metadata(schema, path, level, errors);
    check_set_items(schema, path, errors);
    check_junctors(schema, path, level, errors);
    for (name, property) in fields
        .get("properties")
        .and_then(Value::as_object)
        .into_iter()
        .flatten()
    {
        let path = format!("{path}.properties[{name}]");
        check_node(property, &path, Level::Field, depth + 1, errors);
    }
    for (name, level) in [
        ("additionalProperties", Level::Field),
        ("items", Level::Item),
    ] {
        if let Some(child) = fields.get(name) {
            check_node(child, &format!("{path}.{name}"), level, depth + 1, errors);
        }
    }
}

fn is_set(schema: &Value, flag: &str) -> bool {
    schema[flag] == true
}

fn check_invariants(schema: &Value, path: &str, level: Level, errors: &mut Vec<FieldError>) {
    let type_ = text(schema, "/type");
    let embedded = is_set(schema, "x-kubernetes-embedded-resource");
    let preserve = is_set(schema, "x-kubernetes-preserve-unknown-fields");
    let int_or_string = is_set(schema, "x-kubernetes-int-or-string");
    let type_path = format!("{path}.type");
    if embedded && type_ != "object" {
        let why = "must be object if x-kubernetes-embedded-resource is true";
        errors.push(if type_.is_empty() {
            FieldError::required(type_path.clone(), why)
        } else {
            FieldError::invalid(type_path.clone(), &type_.into(), why)
        });
    } else if type_.is_empty() && !int_or_string && !preserve {
        let why = match level {
            Level::Root => "must not be empty at the root",
            Level::Item => "must not be empty for specified array items",
            Level::Field => "must not be empty for specified object fields",
        };
        errors.push(FieldError::required(type_path.clone(), why));
    }
    for (is_set, flag) in [
        (preserve, "x-kubernetes-preserve-unknown-fields"),
        (embedded, "x-kubernetes-embedded-resource"),
    ] {
        if int_or_string && is_set {
            let why = "must be false if x-kubernetes-int-or-string is true";
            let path = format!("{path}.{flag}");
            errors.push(FieldError::invalid(path, &true.into(), why));
        }
    }
    if level == Level::Root && !type_.is_empty() && type_ != "object" {
        errors.push(FieldError::invalid(
            type_path,
            &type_.into(),
            "must be object at the root",
        ));
    }
    let additional = schema.get("additionalProperties").is_some();
    if additional && (embedded || level == Level::Root) {
        let why = if embedded {
            "must not be used if x-kubernetes-embedded-resource is set"
        } else {
            "must not be used at the root"
        };
        errors.push(FieldError::forbidden(
            format!("{path}.additionalProperties"),
            why,
        ));
    }
    if type_ == "array" && schema.get("items").is_none() {
        errors.push(FieldError::required(
            format!("{path}.items"),
            "must be specified",
        ));
    }
    let no_properties = schema["properties"].as_object().is_none_or(Map::is_empty);
    if embedded && !preserve && no_properties {
        errors.push(FieldError::required(
            format!("{path}.properties"),
            "must not be empty if x-kubernetes-embedded-resource is true without x-kubernetes-preserve-unknown-fields",
        ));
    }
}

/// Checks the restrictions on the schemas of `apiVersion`, `kind` and `metadata`.
fn check_metadata(schema: &Value, path: &str, level: Level, errors: &mut Vec<FieldError>) {
    const ALLOWED: [&str; 3] = ["type", "description", "properties"];
    if level != Level::Root && !is_set(schema, "x-kubernetes-embedded-resource") {
        return;
    }
    for (name, expected) in [
        ("apiVersion", "string"),
        ("kind", "string"),
        ("metadata", "object"),
    ] {
        let Some(property) = schema["properties"].get(name) else {
            continue;
        };
        let type_ = text(property, "/type");
        if type_ != expected {
            errors.push(FieldError::invalid(
                format!("{path}.properties[{name}].type"),
                &type_.into(),
                &format!("must be {expected}"),
            ));
        }
        if name != "metadata" {
            continue;
        }
        let other = property
            .as_object()
            .into_iter()
            .flat_map(Map::keys)
            .any(|field| !ALLOWED.contains(&field.as_str()));
        let other_field = property["properties"]
            .as_object()
            .into_iter()
            .flat_map(Map::keys)
            .any(|field| !matches!(field.as_str(), "name" | "generateName"));
        if level == Level::Root && (other || other_field) {
            errors.push(FieldError::forbidden(
                format!("{path}.properties[metadata]"),
                "must not specify anything other than name and generateName, but metadata is implicitly specified",
            ));
        }
    }
}

/// Checks that the items of a set are atomic, because they are compared as a whole.
fn check_set_items(schema: &Value, path: &str, errors: &mut Vec<FieldError>) {
    if schema["x-kubernetes-list-type"] != "set" {
        return;
    }
    let element = &schema["items"];
    let (field, kind) = match text(element, "/type") {
        "object" => ("x-kubernetes-map-type", &element["x-kubernetes-map-type"]),
        "array" => ("x-kubernetes-list-type", &element["x-kubernetes-list-type"]),
        _ => return,
    };
    // A list without `x-kubernetes-list-type` is atomic.
    if *kind != "atomic" && !(field == "x-kubernetes-list-type" && kind.is_null()) {
        errors.push(FieldError::invalid(
            format!("{path}.items.{field}"),
            kind,
            "must be atomic as item of a list with x-kubernetes-list-type=set",
        ));
    }
}

/// Checks the logical junctors of a node. At the root they may only refer to fields that the schema specifies.
fn check_junctors(schema: &Value, path: &str, level: Level, errors: &mut Vec<FieldError>) {
    let enclosing = (level == Level::Root).then_some((schema, path));
    let int_or_string = is_set(schema, "x-kubernetes-int-or-string");
    for_each_junctor(schema, path, &mut |child, below| {
        check_junctor_schema(enclosing, int_or_string, child, below, errors);
    });
}

/// Calls `visit` with each subschema of `allOf`, `anyOf`, `oneOf` and `not`, and its path.
fn for_each_junctor(schema: &Value, path: &str, visit: &mut dyn FnMut(&Value, &str)) {
    for name in ["allOf", "anyOf", "oneOf"] {
        for (index, child) in items(schema, &format!("/{name}")).iter().enumerate() {
            visit(child, &format!("{path}.{name}[{index}]"));
        }
    }
    if let Some(not) = schema.get("not") {
        visit(not, &format!("{path}.not"));
    }
}

/// Checks a junctor's subschema. It must not define structure, and may only refer to fields that `enclosing` specifies, if given.
fn check_junctor_schema(
    enclosing: Option<(&Value, &str)>,
    int_or_string: bool,
    schema: &Value,
    path: &str,
    errors: &mut Vec<FieldError>,
) {
    let Some(fields) = schema.as_object() else {
        return;
    };
    for (name, field) in fields {
        let why = match name.as_str() {
            "type" if int_or_string && is_int_or_string_branch(field, path) => continue,
            "type" | "description" | "title" | "x-kubernetes-list-map-keys" => {
                "must be empty to be structural"
            }
            "default"
            | "additionalProperties"
            | "x-kubernetes-list-type"
            | "x-kubernetes-map-type" => "must be undefined to be structural",
            "nullable"
            | "x-kubernetes-preserve-unknown-fields"
            | "x-kubernetes-embedded-resource"
            | "x-kubernetes-int-or-string" => "must be false to be structural",
            _ => continue,
        };
        if !field.is_null() && *field != "" && *field != false {
            errors.push(FieldError::forbidden(format!("{path}.{name}"), why));
        }
    }
    let mut below = |described: &str, child: &Value| {
        let path = format!("{path}.{described}");
        let outer = enclosing.map(|(enclosing, at)| {
            let (field, key) = described.split_once('[').unwrap_or((described, ""));
            let outer = match key.strip_suffix(']') {
                Some(name) => enclosing[field].get(name),
                None => enclosing.get(field),
            };
            (outer, format!("{at}.{described}"))
        });
        let enclosing = match &outer {
            Some((None, at)) => {
                let why = format!("because it is defined in {path}");
                errors.push(FieldError::required(at.clone(), &why));
                None
            }
            Some((Some(outer), at)) => Some((*outer, at.as_str())),
            None => None,
        };
        check_junctor_schema(enclosing, false, child, &path, errors);
    };
    for (name, property) in fields
        .get("properties")
        .and_then(Value::as_object)
        .into_iter()
        .flatten()
    {
        below(&format!("properties[{name}]"), property);
    }
    if let Some(element) = fields.get("items") {
        below("items", element);
    }
    for_each_junctor(schema, path, &mut |child, path| {
        check_junctor_schema(enclosing, int_or_string, child, path, errors);
    });
}

/// Returns whether a type is part of `anyOf: [{type: integer}, {type: string}]`, which int-or-string allows.
fn is_int_or_string_branch(kind: &Value, path: &str) -> bool {
    (kind == "integer" && path.ends_with(".anyOf[0]"))
        || (kind == "string" && path.ends_with(".anyOf[1]"))
}
