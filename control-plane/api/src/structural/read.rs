//! Parses a structural schema into [`Props`]. Invalid parts are skipped, because CRD validation rejects them.

use serde_json::{Number, Value};

use super::{
    Additional, Bound, JsonType, ListKind, Props, ValueValidations, cel::compile, pattern,
};

/// The depth below which a schema is not parsed. CRD validation rejects deeper schemas.
pub(crate) const MAX_DEPTH: usize = 64;

/// Parses a schema and compiles its CEL rules.
pub(crate) fn read(schema: &Value) -> Props {
    let mut props = parse_node(schema, 0);
    compile_rules(&mut props, schema, true);
    props
}

/// Compiles the rules of a schema and its subschemas, innermost first.
fn compile_rules(props: &mut Props, schema: &Value, root: bool) {
    for (name, child) in &mut props.properties {
        compile_rules(child, &schema["properties"][name], false);
    }
    if let Additional::Schema(child) = &mut props.additional {
        compile_rules(child, &schema["additionalProperties"], false);
    }
    if let Some(child) = &mut props.items {
        compile_rules(child, &schema["items"], false);
    }
    props.rules = schema["x-kubernetes-validations"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|rule| compile::rule(rule, props, root).ok())
        .collect();
    props.has_rules = !props.rules.is_empty() || props.children().any(|child| child.has_rules);
}

fn parse_node(schema: &Value, depth: usize) -> Props {
    if depth > MAX_DEPTH {
        return Props {
            preserve_unknown_fields: true,
            ..Props::default()
        };
    }
    let flag = |name: &str| schema[name] == true;
    let mut props = Props {
        type_: schema["type"].as_str().and_then(JsonType::parse),
        int_or_string: flag("x-kubernetes-int-or-string"),
        nullable: flag("nullable"),
        preserve_unknown_fields: flag("x-kubernetes-preserve-unknown-fields"),
        embedded: flag("x-kubernetes-embedded-resource"),
        default: schema.get("default").cloned(),
        list: match schema["x-kubernetes-list-type"].as_str() {
            Some("set") => ListKind::Set,
            Some("map") => ListKind::Map(texts(&schema["x-kubernetes-list-map-keys"])),
            _ => ListKind::Atomic,
        },
        atomic_map: schema["x-kubernetes-map-type"] == "atomic",
        ..Props::default()
    };
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        props
            .properties
            .insert(name.clone(), parse_node(field, depth + 1));
    }
    props.additional = match &schema["additionalProperties"] {
        Value::Object(_) => Additional::Schema(Box::new(parse_node(
            &schema["additionalProperties"],
            depth + 1,
        ))),
        Value::Bool(true) => Additional::Any,
        _ => Additional::Unspecified,
    };
    if schema["items"].is_object() {
        props.items = Some(Box::new(parse_node(&schema["items"], depth + 1)));
    }
    props.checks = parse_validations(schema, depth).map(Box::new);
    let defaults = props.children().any(|props| props.has_defaults);
    props.has_defaults = defaults || props.default.is_some();
    props
}

fn texts(list: &Value) -> Vec<String> {
    list.as_array()
        .into_iter()
        .flatten()
        .filter_map(|text| text.as_str().map(str::to_owned))
        .collect()
}

/// Parses the value validations of a node, or returns `None` if it has none.
fn parse_validations(schema: &Value, depth: usize) -> Option<ValueValidations> {
    const CHECKS: [&str; 20] = [
        "required",
        "enum",
        "format",
        "pattern",
        "minLength",
        "maxLength",
        "minimum",
        "maximum",
        "exclusiveMinimum",
        "exclusiveMaximum",
        "multipleOf",
        "minItems",
        "maxItems",
        "uniqueItems",
        "minProperties",
        "maxProperties",
        "allOf",
        "anyOf",
        "oneOf",
        "not",
    ];
    let fields = schema.as_object()?;
    if !CHECKS.iter().any(|name| fields.contains_key(*name)) {
        return None;
    }
    let count = |name: &str| schema[name].as_u64();
    let number = |name: &str| -> Option<Number> { schema[name].as_number().cloned() };
    let bound = |name: &str, exclusive: &str| {
        number(name).map(|value| Bound {
            value,
            exclusive: schema[exclusive] == true,
        })
    };
    let nested = |name: &str| {
        schema[name]
            .as_array()
            .into_iter()
            .flatten()
            .map(|nested| parse_node(nested, depth + 1))
            .collect::<Vec<_>>()
    };
    Some(ValueValidations {
        required: texts(&schema["required"]),
        enum_values: schema["enum"].as_array().cloned(),
        format: schema["format"]
            .as_str()
            .filter(|format| super::format::is_known(schema["type"].as_str(), format))
            .map(str::to_owned),
        pattern: schema["pattern"].as_str().and_then(|text| {
            let compiled = pattern::compile(text).ok()?;
            Some((text.to_owned(), compiled))
        }),
        min_length: count("minLength"),
        max_length: count("maxLength"),
        minimum: bound("minimum", "exclusiveMinimum"),
        maximum: bound("maximum", "exclusiveMaximum"),
        multiple_of: number("multipleOf"),
        min_items: count("minItems"),
        max_items: count("maxItems"),
        unique: schema["uniqueItems"] == true,
        min_properties: count("minProperties"),
        max_properties: count("maxProperties"),
        all_of: nested("allOf"),
        any_of: nested("anyOf"),
        one_of: nested("oneOf"),
        not: schema["not"]
            .is_object()
            .then(|| Box::new(parse_node(&schema["not"], depth + 1))),
    })
}
