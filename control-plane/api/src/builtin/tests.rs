use serde_json::{Value, json};

use super::{complete, read};
use crate::protobuf::Decoder;

fn message(version: &str, kind: &str) -> crate::messages::MessageId {
    Decoder::of(version, kind)
        .and_then(Decoder::message)
        .expect("a known kind")
}

fn deployment(spec: &Value) -> Value {
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"odd": 1}, "spec": spec})
}

#[test]
fn unknown_fields_and_zero_values_are_dropped() {
    let container = json!({"name": "c", "image": "", "args": [], "imagePolicy": "x", "env": [{"name": "E", "value": ""}],
        "stdin": false, "ports": [{"containerPort": 80, "prot": "TCP", "hostPort": 0}],
        "securityContext": {"runAsUser": 0, "privileged": null},
        "resources": {"limits": {"cpu": 0.5, "memory": "1024Mi"}}});
    let mut object = deployment(&json!({"replicas": 0, "paused": null, "minReadySeconds": 0,
        "template": {"metadata": {"labels": {}}, "spec": {"containers": [container], "foo": 1}}}));
    let unknown = read(message("apps/v1", "Deployment"), &mut object).unwrap();
    assert_eq!(
        unknown,
        [
            "spec.template.spec.containers[0].imagePolicy",
            "spec.template.spec.containers[0].ports[0].prot",
            "spec.template.spec.foo"
        ]
    );
    let container = json!({"name": "c", "env": [{"name": "E"}], "ports": [{"containerPort": 80}],
        "securityContext": {"runAsUser": 0}, "resources": {"limits": {"cpu": "500m", "memory": "1Gi"}}});
    assert_eq!(
        object,
        deployment(
            &json!({"replicas": 0, "template": {"metadata": {}, "spec": {"containers": [container]}}})
        )
    );
}

#[test]
fn always_serialized_fields_are_added() {
    let mut object = deployment(
        &json!({"template": {"spec": {"containers": [{"name": "c"}], "volumes": [{"name": "v"}]}}}),
    );
    complete(message("apps/v1", "Deployment"), &mut object, true);
    let template = json!({"metadata": {}, "spec": {
        "containers": [{"name": "c", "resources": {}}], "volumes": [{"name": "v"}]}});
    let mut want = deployment(&json!({"strategy": {}, "template": template}));
    want["status"] = json!({});
    assert_eq!(object, want);
    let mut role = json!({});
    complete(
        message("rbac.authorization.k8s.io/v1", "Role"),
        &mut role,
        true,
    );
    assert_eq!(role, json!({"rules": null}));
}

#[test]
fn a_value_that_does_not_decode_is_reported_with_its_path() {
    let container = |fields: Value| json!({"template": {"spec": {"containers": [fields]}}});
    let table = [
        (
            json!({"replicas": "3"}),
            "spec.replicas: expected a 32-bit integer, got string",
        ),
        (
            json!({"replicas": 1.5}),
            "spec.replicas: expected a 32-bit integer, got number",
        ),
        (
            json!({"template": {"spec": {"containers": "web"}}}),
            "spec.template.spec.containers: expected a list, got string",
        ),
        (
            container(json!({"args": ["a", 1], "image": 5})),
            "containers[0].args[1]: expected a string, got number",
        ),
        (
            container(json!({"ports": ["80"]})),
            "containers[0].ports[0]: expected an object, got string",
        ),
        (
            container(json!({"resources": {"limits": ["x"]}})),
            "resources.limits: expected an object, got array",
        ),
        (
            container(json!({"resources": {"limits": {"cpu": "much"}}})),
            "resources.limits.cpu: quantities must match",
        ),
        (
            json!({"strategy": {"rollingUpdate": {"maxSurge": true}}}),
            "maxSurge: expected a 32-bit integer or a string, got bool",
        ),
    ];
    for (spec, expected) in table {
        let mismatch = read(message("apps/v1", "Deployment"), &mut deployment(&spec)).unwrap_err();
        assert!(mismatch.to_string().contains(expected), "{mismatch}");
    }
    for (data, byte) in [
        ("!", 0),
        ("YQ=", 3),
        ("YQ", 0),
        ("YQ==YQ==", 4),
        ("YWJj*", 4),
    ] {
        let mismatch =
            read(message("v1", "Secret"), &mut json!({"data": {"k": data}})).unwrap_err();
        assert_eq!(
            mismatch.to_string(),
            format!("data.k: illegal base64 data at input byte {byte}")
        );
    }
}
