use evenkeel_shared::field::FieldError;
use serde_json::{Value, json};

use super::{context, kind};

/// Returns the Service as it would be stored on create.
fn created(spec: &Value) -> Value {
    let (kind, mut object) = (kind("Service"), json!({"spec": spec}));
    kind.strategy.default(&mut object);
    kind.strategy
        .prepare_create(&context(), &mut object)
        .expect("prepare_create succeeds");
    object
}

/// Applies a merge patch to the spec and returns the result with its validation errors.
fn patched(old: &Value, patch: &Value) -> (Value, Vec<String>) {
    let (kind, mut new) = (kind("Service"), old.clone());
    for (field, value) in patch.as_object().into_iter().flatten() {
        if value.is_null() {
            new["spec"].as_object_mut().expect("a spec").remove(field);
        } else {
            new["spec"][field] = value.clone();
        }
    }
    kind.strategy.default(&mut new);
    kind.strategy
        .prepare_update(&context(), &mut new, old)
        .expect("prepare_update succeeds");
    let mut errors = Vec::new();
    kind.strategy.check(&new, Some(old), &mut errors);
    let errors = errors.iter().map(FieldError::to_string).collect();
    (new["spec"].clone(), errors)
}

#[test]
fn cluster_ip_is_immutable() {
    let ports = json!([{"port": 80}]);
    let plain = created(&json!({"ports": ports}));
    let headless = created(&json!({"ports": ports, "clusterIP": "None", "selector": {"a": "b"}}));
    let named = created(&json!({"type": "ExternalName", "externalName": "a.b"}));
    let fixed = created(&json!({"ports": ports, "clusterIP": "10.0.0.7"}));
    let rejected = |value: &str| {
        let at = "spec.clusterIPs[0]: Invalid value";
        format!("{at}: [\"{value}\"]: may not change once set")
    };
    let table = [
        (
            &plain,
            json!({"clusterIP": "10.0.0.7"}),
            rejected("10.0.0.7"),
        ),
        (&plain, json!({"clusterIP": "None"}), rejected("None")),
        (
            &headless,
            json!({"clusterIP": "10.0.0.7"}),
            rejected("10.0.0.7"),
        ),
        (
            &headless,
            json!({"clusterIP": null, "clusterIPs": null}),
            String::new(),
        ),
        (
            &fixed,
            json!({"clusterIP": "10.0.0.8"}),
            rejected("10.0.0.8"),
        ),
        (&fixed, json!({"clusterIP": null}), String::new()),
        (
            &fixed,
            json!({"clusterIPs": ["10.0.0.8"]}),
            "spec.clusterIPs: Invalid value: [\"10.0.0.8\"]: first value must match `clusterIP`"
                .into(),
        ),
        (
            &named,
            json!({"type": "ClusterIP", "ports": ports, "clusterIP": "10.0.0.7"}),
            String::new(),
        ),
    ];
    for (old, patch, expected) in table {
        let (spec, errors) = patched(old, &patch);
        assert_eq!(errors.concat(), expected, "{patch}");
        if expected.is_empty() && patch["type"].is_null() {
            assert_eq!(spec["clusterIP"], old["spec"]["clusterIP"], "{patch}");
        }
    }
}

#[test]
fn changing_the_type_drops_fields_of_the_old_type() {
    let ports = json!([{"port": 80, "nodePort": 30080}]);
    let balanced = created(&json!({
        "type": "LoadBalancer", "ports": ports, "externalTrafficPolicy": "Local", "healthCheckNodePort": 30100,
        "loadBalancerClass": "a/b",
    }));
    let (spec, errors) = patched(&balanced, &json!({"type": "ClusterIP"}));
    assert_eq!(errors, [""; 0]);
    let plain = json!({
        "type": "ClusterIP", "ports": [{"port": 80, "protocol": "TCP", "targetPort": 80}], "sessionAffinity": "None",
        "internalTrafficPolicy": "Cluster", "clusterIP": "192.0.2.1", "clusterIPs": ["192.0.2.1"],
    });
    assert_eq!(spec, plain);
    let name = json!({"type": "ExternalName", "externalName": "a.b"});
    let headless = created(&json!({"ports": [{"port": 80}], "clusterIP": "None"}));
    for old in [&balanced, &headless] {
        let (spec, errors) = patched(old, &name);
        assert_eq!(errors, [""; 0]);
        for field in [
            "clusterIP",
            "clusterIPs",
            "ipFamilies",
            "ipFamilyPolicy",
            "internalTrafficPolicy",
        ] {
            assert!(spec[field].is_null(), "{field} of {spec}");
        }
    }
}

#[test]
fn node_ports_are_preserved_by_port_name() {
    let old = created(&json!({"type": "NodePort", "ports": [
        {"name": "a", "port": 80, "nodePort": 30080}, {"name": "b", "port": 81, "nodePort": 30081},
    ]}));
    let ports = json!([{"name": "b", "port": 82}, {"name": "c", "port": 83, "nodePort": 30080}, {"name": "a", "port": 84}]);
    let (spec, errors) = patched(&old, &json!({"ports": ports}));
    assert_eq!(errors, [""; 0]);
    let kept = ["30081", "30080", "null"];
    for (index, port) in kept.iter().enumerate() {
        assert_eq!(spec["ports"][index]["nodePort"].to_string(), *port);
    }
}

#[test]
fn allocation_errors_hide_other_errors() {
    let port = json!([{"port": 80, "protocol": "X"}]);
    let twice = json!([{"name": "a", "port": 80, "nodePort": 30080}, {"name": "b", "port": 81, "nodePort": 30080}]);
    let table = [
        (
            json!({"clusterIP": "x", "ports": port}),
            "spec.clusterIPs[0]: Invalid value: \"x\": must be a valid IP",
        ),
        (
            json!({"clusterIPs": ["10.0.0.7"], "ports": port}),
            "spec.clusterIPs: Invalid value: [\"10.0.0.7\"]: must be empty when `clusterIP` is not specified",
        ),
        (
            json!({"clusterIP": "10.0.0.7", "ipFamilies": ["IPv6"], "ports": port}),
            "spec.clusterIPs[0]: Invalid value: \"10.0.0.7\": expected an IPv6 value as indicated by `ipFamilies[0]`",
        ),
        (
            json!({"ipFamilies": ["IPv4", "IPv6"], "ports": port}),
            "spec.ipFamilyPolicy: Invalid value: \"SingleStack\": must be 'RequireDualStack' or 'PreferDualStack' when multiple IP families are specified",
        ),
        (
            json!({"type": "NodePort", "ports": twice}),
            "spec.ports[1].nodePort: Invalid value: 30080: provided port is already allocated",
        ),
        (
            json!({"ports": port}),
            "spec.ports[0].protocol: Unsupported value",
        ),
        (
            json!({"ports": [{"port": 80}], "externalIPs": ["192.0.2.1"]}),
            "",
        ),
    ];
    for (spec, expected) in table {
        let (kind, object) = (kind("Service"), created(&spec));
        let mut errors = Vec::new();
        kind.strategy.check(&object, None, &mut errors);
        let errors = errors.iter().map(FieldError::to_string).collect::<Vec<_>>();
        assert_eq!(
            errors.len(),
            usize::from(!expected.is_empty()),
            "{errors:?}"
        );
        assert!(errors.concat().starts_with(expected), "{errors:?}");
    }
}
