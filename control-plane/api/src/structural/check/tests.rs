use serde_json::json;

use super::{super::read::read, *};

fn error_messages(schema: &Value, value: &Value, old: Option<&Value>) -> Vec<String> {
    let mut error_messages = object(&read(schema), value, old)
        .iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>();
    error_messages.sort();
    error_messages
}

#[test]
fn errors_have_kube_apiserver_messages() {
    let schema = json!({"type": "object", "required": ["size"], "properties": {
        "size": {"type": "string", "enum": ["small", "large"]},
        "count": {"type": "integer", "minimum": 0, "maximum": 10, "multipleOf": 2},
        "ratio": {"type": "number", "minimum": 0.5, "exclusiveMinimum": true},
        "name": {"type": "string", "minLength": 2, "maxLength": 3, "pattern": "^[a-z]*$"},
        "at": {"type": "string", "format": "date-time"},
        "port": {"x-kubernetes-int-or-string": true},
        "list": {"type": "array", "minItems": 1, "maxItems": 2, "items": {"type": "string"}},
        "map": {"type": "object", "maxProperties": 1, "additionalProperties": {"type": "string"}},
        "either": {"type": "object", "oneOf": [{"required": ["a"]}, {"required": ["b"]}],
            "properties": {"a": {"type": "string"}, "b": {"type": "string"}}}}});
    let with = |field: &str, value: Value| {
        let mut object = json!({"size": "small"});
        object[field] = value;
        object
    };
    let table = [
        (json!({}), vec!["size: Required value"]),
        (
            json!({"size": 5}),
            vec![
                "size: Invalid value: \"integer\": size in body must be of type string: \"integer\"",
                "size: Unsupported value: 5: supported values: \"small\", \"large\"",
            ],
        ),
        (with("count", json!(2.0)), vec![]),
        (
            with("count", json!(1.5)),
            vec![
                "<nil>: Invalid value: \"\": Checked value must be of type integer (default format) in count",
                "count: Invalid value: \"number\": count in body must be of type integer: \"number\"",
                "count: Invalid value: 1.5: count in body should be a multiple of 2",
            ],
        ),
        (
            with("count", json!(12)),
            vec!["count: Invalid value: 12: count in body should be less than or equal to 10"],
        ),
        (
            with("ratio", json!(0.5)),
            vec!["ratio: Invalid value: 0.5: ratio in body should be greater than 0.5"],
        ),
        (
            with("name", json!("A")),
            vec!["name: Invalid value: \"A\": name in body should be at least 2 chars long"],
        ),
        (
            with("name", json!("abcd")),
            vec!["name: Too long: may not be more than 3 bytes"],
        ),
        (
            with("at", json!("now")),
            vec!["at: Invalid value: \"now\": at in body must be of type date-time: \"now\""],
        ),
        (with("port", json!("http")), vec![]),
        (
            with("port", json!(true)),
            vec![
                "port: Invalid value: \"boolean\": port in body must be of type integer,string: \"boolean\"",
            ],
        ),
        (
            with("list", json!([])),
            vec!["list: Invalid value: 0: list in body should have at least 1 items"],
        ),
        (
            with("list", json!(["a", 1, "c"])),
            vec![
                "list: Too many: 3: must have at most 2 items",
                "list[1]: Invalid value: \"integer\": list[1] in body must be of type string: \"integer\"",
            ],
        ),
        (
            with("map", json!({"a": 1})),
            vec![
                "map.a: Invalid value: \"integer\": map.a in body must be of type string: \"integer\"",
            ],
        ),
        (
            with("either", json!({"a": "1", "b": "2"})),
            vec![
                "<nil>: Invalid value: \"\": \"either\" must validate one and only one schema (oneOf). Found 2 valid alternatives",
            ],
        ),
    ];
    for (value, want) in table {
        assert_eq!(error_messages(&schema, &value, None), want, "{value}");
    }
}

#[test]
fn errors_in_unchanged_values_are_ratcheted() {
    let schema = json!({"type": "object", "properties": {
        "x": {"type": "integer", "maximum": 10},
        "parts": {"type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"],
            "items": {"type": "object", "properties": {"name": {"type": "string"}, "n": {"type": "integer", "maximum": 1}}}}}});
    let old = json!({"x": 50, "parts": [{"name": "a", "n": 5}, {"name": "b", "n": 1}]});
    let same = json!({"x": 50, "y": 1, "parts": [{"name": "b", "n": 1}, {"name": "a", "n": 5}]});
    assert_eq!(
        error_messages(&schema, &same, Some(&old)),
        Vec::<String>::new()
    );
    let worse = json!({"x": 60, "parts": [{"name": "a", "n": 6}]});
    assert_eq!(
        error_messages(&schema, &worse, Some(&old)),
        [
            "parts[0].n: Invalid value: 6: parts[0].n in body should be less than or equal to 1",
            "x: Invalid value: 60: x in body should be less than or equal to 10",
        ]
    );
}
