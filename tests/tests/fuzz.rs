//! A short run of the fuzz targets on the stable toolchain, with random bytes and nearly valid input.

use base64::Engine as _;
use evenkeel_tests::fuzz;
use proptest::prelude::*;
use serde_json::{Value, json};

/// Generates input by joining `pieces` in any order, with a few random bytes in between.
fn text(pieces: &'static [&'static str]) -> impl Strategy<Value = Vec<u8>> {
    proptest::collection::vec(
        prop_oneof![8 => proptest::sample::select(pieces).prop_map(|piece| piece.as_bytes().to_vec()), 1 => proptest::collection::vec(any::<u8>(), 0..4)],
        0..24,
    )
    .prop_map(|pieces| pieces.concat())
}

/// Generates `fieldsV1` sets that share some of their paths.
fn fields() -> impl Strategy<Value = Value> {
    let key = || {
        proptest::sample::select(
            &[
                ".",
                "f:spec",
                "f:map",
                "f:set",
                "f:a",
                "f:template",
                "f:containers",
                "v:\"a\"",
                "v:1",
                "v:1.0",
                "i:0",
                "i:-1",
                "k:{\"k\":\"a\",\"j\":1}",
                "k:{\"name\":\"c\"}",
                "k:{}",
                "f:",
            ][..],
        )
    };
    let leaf = Just(json!({})).boxed();
    leaf.prop_recursive(4, 24, 4, move |below| {
        proptest::collection::btree_map(key(), below, 0..4).prop_map(|map| json!(map))
    })
}

/// Generates objects that mostly match the schemas of the fuzz target.
fn arbitrary_object() -> impl Strategy<Value = Value> {
    let scalar = || {
        proptest::sample::select(
            &[
                "\"a\"", "\"b\"", "1", "1.0", "null", "true", "{}", "[]", "\"50%\"",
            ][..],
        )
        .prop_map(|text| serde_json::from_str::<Value>(text).expect("JSON"))
    };
    let item = || {
        proptest::collection::btree_map(
            proptest::sample::select(&["k", "j", "v", "in", "name", "image"][..]),
            scalar(),
            0..4,
        )
    };
    let part = || {
        prop_oneof![
            2 => proptest::collection::vec(item(), 0..4).prop_map(|items| json!(items)),
            2 => proptest::collection::vec(scalar(), 0..4).prop_map(|items| json!(items)),
            2 => item().prop_map(|item| json!(item)),
            1 => scalar(),
        ]
    };
    let names = [
        "map", "set", "list", "atom", "free", "texts", "either", "template", "replicas",
    ];
    proptest::collection::btree_map(proptest::sample::select(names.to_vec()), part(), 0..6).prop_map(|spec| {
        json!({"apiVersion": "apps/v1", "kind": "Thing", "metadata": {"name": "t"}, "spec": spec})
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 4096, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn nothing_breaks_on_any_bytes(bytes in proptest::collection::vec(any::<u8>(), 0..512)) {
        fuzz::path(&bytes);
        fuzz::query(&bytes);
        fuzz::selector(&bytes);
        fuzz::object(&bytes);
        fuzz::json_patch(&bytes);
        fuzz::fields(&bytes);
        fuzz::quantity(&bytes);
        fuzz::token(&bytes);
        fuzz::message(&bytes);
        fuzz::message(&[&b"k8s\0"[..], &bytes].concat());
        fuzz::schema(&bytes);
    }

    #[test]
    fn quantities(bytes in text(&["+", "-", ".", "0", "1", "9", "5", "00000", "9223372036854775807", "e", "E", "Ki", "Mi", "Ei", "n", "u", "m", "k", "P", " "])) {
        fuzz::quantity(&bytes);
    }

    #[test]
    fn tokens(
        revision in prop_oneof![any::<i64>().prop_map(|n| n.to_string()), Just("\"1\"".to_owned()), Just("1.5".to_owned())],
        start in "[a-z./\\PC]{0,12}",
        version in prop_oneof![4 => Just("meta.k8s.io/v1"), 1 => Just("v2")],
    ) {
        let start = serde_json::Value::from(format!("{start}\0"));
        let token = format!("{{\"v\":\"{version}\",\"rv\":{revision},\"start\":{start}}}");
        fuzz::token(base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(token).as_bytes());
    }

    #[test]
    fn sets_of_fields(a in fields(), b in fields()) {
        fuzz::fields(format!("{a}\n{b}").as_bytes());
    }

    #[test]
    fn applies_and_updates(live in arbitrary_object(), config in arbitrary_object(), owned in fields()) {
        fuzz::apply(format!("{live}\n{config}").as_bytes());
        let mut live = live;
        live["metadata"]["managedFields"] = json!([
            {"manager": "one", "operation": "Apply", "apiVersion": "apps/v1", "fieldsType": "FieldsV1", "fieldsV1": owned},
            {"manager": "two", "operation": "Update", "apiVersion": "apps/v1", "fieldsType": "FieldsV1", "fieldsV1": owned},
        ]);
        fuzz::apply(format!("{live}\n{config}").as_bytes());
        fuzz::update(format!("{live}\n{config}").as_bytes());
    }

    #[test]
    fn strategic_merges(object in arbitrary_object(), patch in arbitrary_object(), directive in proptest::sample::select(&[
        r#"{"$patch":"replace"}"#, r#"{"$patch":"delete"}"#, r#"{"$patch":1}"#, r#"{"$retainKeys":["spec"]}"#,
        r#"{"$setElementOrder/map":[{"k":"b"},{"k":"a"}]}"#, r#"{"$deleteFromPrimitiveList/set":["a"]}"#,
        r#"{"$setElementOrder/set":["b",null]}"#, r#"{"map":[{"$patch":"replace"}]}"#, r#"{"map":[{"k":"a","$patch":"delete"}]}"#, "{}",
    ][..])) {
        let mut patch = patch;
        let directive = serde_json::from_str::<Value>(directive).expect("JSON");
        if let (Some(spec), Some(directive)) = (patch["spec"].as_object_mut(), directive.as_object()) {
            spec.extend(directive.clone());
        }
        fuzz::strategic_merge(format!("{object}\n{patch}").as_bytes());
    }

    #[test]
    fn paths(bytes in text(&["/", "api", "apis", "v1", "namespaces", "pods", "status", "watch", "%2F", "%", "..", "a"])) {
        fuzz::path(&bytes);
    }

    #[test]
    fn queries(bytes in text(&[
        "&", "=", "limit", "continue", "watch", "resourceVersion", "resourceVersionMatch", "NotOlderThan", "Exact", "true", "0", "-1",
        "99999999999999999999", "sendInitialEvents", "dryRun", "All", "fieldManager", "fieldValidation", "labelSelector", "%3D", "+", ";",
        "application/json", "as", "Table", "g", "meta.k8s.io", "*/*", "q", ",",
    ])) {
        fuzz::query(&bytes);
    }

    #[test]
    fn selectors(bytes in text(&["a", "b/c", "=", "==", "!=", "!", " in ", " notin ", "(", ")", ",", " ", "metadata.name", "\\", "<", ">", "1", "in", "notin"])) {
        fuzz::selector(&bytes);
    }

    #[test]
    fn objects(bytes in text(&["{", "}", "[", "]", ":", ",", "\"a\"", "\"", "\\u", "1", "-", "e9", "null", "true", "\n", "- ", "&x", "*x", "<<: ", "|", " "])) {
        fuzz::object(&bytes);
    }

    #[test]
    fn json_patches(
        document in text(&["{", "}", "[", "]", ":", ",", "\"a\"", "1", "null"]),
        patch in text(&["[", "]", "{", "}", "\"op\":", "\"add\"", "\"copy\"", "\"move\"", "\"remove\"", "\"test\"", ",", "\"path\":", "\"from\":", "\"\"", "\"/a\"", "\"/-\"", "\"/a/0\"", "\"/~1~0\"", "\"value\":", "1", "{}"]),
    ) {
        fuzz::json_patch(&[&document[..], b"\n", &patch[..]].concat());
        fuzz::json_patch(&[&br#"{"a":[1,{"b":2}],"c":{}}"#[..], b"\n", &patch[..]].concat());
    }
}

// These run fewer cases, because each goes through the whole validation of a CRD.
proptest! {
    #![proptest_config(ProptestConfig { cases: 512, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn schemas(
        parts in proptest::collection::vec(proptest::sample::select(&[
            r#""type":"object""#, r#""type":"array""#, r#""type":"string""#, r#""type":"integer""#, r#""type":5"#,
            r#""properties":{"a":{"type":"string","default":"x"},"b":{"x-kubernetes-int-or-string":true}}"#,
            r#""items":{"type":"object","properties":{"n":{"type":"string"}}}"#, r#""items":[]"#, r#""required":["a"]"#,
            r#""additionalProperties":{"type":"string"}"#, r#""additionalProperties":true"#, r#""nullable":true"#,
            r#""x-kubernetes-list-type":"map""#, r#""x-kubernetes-list-map-keys":["n"]"#, r#""enum":[1,null]"#,
            r#""x-kubernetes-preserve-unknown-fields":true"#, r#""x-kubernetes-embedded-resource":true"#,
            r#""pattern":"(""#, r#""pattern":"^a*$""#, r#""maximum":-1.5"#, r#""multipleOf":0"#, r#""maxItems":-1"#,
            r#""oneOf":[{"required":["a"]},{"not":{}}]"#, r#""default":{"a":1}"#, r#""format":"date-time""#,
            r#""x-kubernetes-validations":[{"rule":"self.a == oldSelf.a","fieldPath":".a"}]"#,
        ][..]), 0..8),
        object in proptest::sample::select(&["{}", "[]", "null", "5", r#"{"a":1,"b":"x","c":[{"n":1}]}"#, r#"["a",{"n":"x"}]"#, r#""2020-01-01T00:00:00Z""#][..]),
    ) {
        let schema = format!("{{{}}}", parts.join(","));
        fuzz::schema(format!("{schema}\n{object}").as_bytes());
        fuzz::schema(format!("{{\"type\":\"object\",\"properties\":{{\"spec\":{schema}}}}}\n{{\"spec\":{object}}}").as_bytes());
    }

    #[test]
    fn rules(bytes in text(&[
        "self", "oldSelf", ".n", ".s", ".l", "[0]", " == ", " && ", "||", "!", "(", ")", ".all(x, ", ".map(x, x", ".exists(k, v, ", "x", "1",
        "'a'", "\"", "has(", "size(", ".?n", ".orValue(", "? ", ": ", "{", "}", "[", "]", "cel.bind(y, ", ", ", "true", "in ", "\n", "Foo{", "1.5",
        "duration('1h')", "quantity('1')", ".matches('", "type(", "dyn(", "99999999999999999999", "null", "b'x'", "-",
    ])) {
        fuzz::rule(&bytes);
        fuzz::cel(&[&bytes[..], br#"
{"n":1,"s":"a,b","l":["a"],"d":"1h","x":0.5,"m":{"k":9223372036854775807}}"#].concat());
    }
}

/// A JSON patch that repeatedly copies a document into itself doubles its size with each operation.
#[test]
fn repeated_copy_operations_do_not_exhaust_memory() {
    let copy = r#"{"op":"copy","from":"/a","path":"/a/-"}"#;
    let patch = format!("[{}]", vec![copy; 60].join(","));
    fuzz::json_patch(format!("{{\"a\":[\"xxxxxxxxxxxxxxxx\"]}}\n{patch}").as_bytes());
}
