use serde_json::{Value, json};

use super::{complete, read};
use crate::protobuf::Decoder;

fn message(version: &str, kind: &str) -> crate::protobuf::table::MessageId {
    Decoder::of(version, kind)
        .and_then(Decoder::message)
        .expect("a known kind")
}

fn deployment(spec: &Value) -> Value {
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"odd": 1}, "spec": spec})
}

#[test]
fn what_is_unknown_or_nothing_is_dropped() {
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
fn what_is_always_written_is_added() {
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
fn what_does_not_decode_is_told_in_the_words_of_both_decoders() {
    let pod = |container: Value| json!({"template": {"spec": {"containers": [container]}}});
    let table = [
        (
            json!({"replicas": "3"}),
            "json: cannot unmarshal string into Go struct field DeploymentSpec.spec.replicas of type int32",
            "unrecognized type: int32",
        ),
        (
            json!({"replicas": 1.5}),
            "json: cannot unmarshal number 1.5 into Go struct field DeploymentSpec.spec.replicas of type int32",
            "cannot convert float64 to int32",
        ),
        (
            json!({"template": {"spec": {"containers": "str"}}}),
            "json: cannot unmarshal string into Go struct field PodSpec.spec.template.spec.containers of type []v1.Container",
            "cannot restore slice from string",
        ),
        (
            pod(json!({"image": 5})),
            "json: cannot unmarshal number into Go struct field Container.spec.template.spec.containers.image of type string",
            "cannot convert int64 to string",
        ),
        (
            pod(json!({"imagePullPolicy": true})),
            "json: cannot unmarshal bool into Go struct field Container.spec.template.spec.containers.imagePullPolicy of type v1.PullPolicy",
            "unrecognized type: string",
        ),
        (
            pod(json!({"args": [1]})),
            "json: cannot unmarshal number into Go struct field Container.spec.template.spec.containers.args of type string",
            "cannot convert int64 to string",
        ),
        (
            pod(json!({"ports": ["80"]})),
            "json: cannot unmarshal string into Go struct field Container.spec.template.spec.containers.ports of type v1.ContainerPort",
            "cannot restore struct from: string",
        ),
        (
            pod(json!({"resources": {"limits": ["x"]}})),
            "json: cannot unmarshal array into Go struct field ResourceRequirements.spec.template.spec.containers.resources.limits of type v1.ResourceList",
            "cannot restore map from slice",
        ),
        (
            json!({"strategy": {"rollingUpdate": {"maxSurge": true}}}),
            "json: cannot unmarshal bool into Go value of type int32",
            "json: cannot unmarshal bool into Go value of type int32",
        ),
        (
            pod(json!({"resources": {"limits": {"cpu": "much"}}})),
            "quantities must match the regular expression '^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$'",
            "quantities must match the regular expression '^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$'",
        ),
    ];
    for (spec, json, converted) in table {
        let mut object = deployment(&spec);
        let mismatch = read(message("apps/v1", "Deployment"), &mut object).unwrap_err();
        assert_eq!(
            (mismatch.json.as_str(), mismatch.converted.as_str()),
            (json, converted),
            "{spec}"
        );
    }
    for (data, want) in [
        ("!", "illegal base64 data at input byte 0"),
        ("YQ=", "illegal base64 data at input byte 3"),
        ("YQ", "illegal base64 data at input byte 0"),
        ("YQ==YQ==", "illegal base64 data at input byte 4"),
        ("YWJj*", "illegal base64 data at input byte 4"),
    ] {
        let mut secret = json!({"data": {"k": data}});
        let mismatch = read(message("v1", "Secret"), &mut secret).unwrap_err();
        assert_eq!(mismatch.json, want, "{data}");
    }
}

/// Which fault is told depends on the text: the first one, unless one ends the decoding.
#[test]
fn of_several_faults_the_decoder_tells_one() {
    let table = [
        (
            r#"{"spec":{"template":{"spec":{"volumes":[{"emptyDir":"x"}],"containers":"y"}},"replicas":"3"}}"#,
            "json: cannot unmarshal string into Go struct field Volume.spec.template.spec.volumes.VolumeSource.emptyDir of type v1.EmptyDirVolumeSource",
        ),
        (
            r#"{"spec":{"replicas":"3","template":{"spec":{"containers":[{"ports":["80"]}]}}}}"#,
            "json: cannot unmarshal string into Go struct field DeploymentSpec.spec.replicas of type int32",
        ),
        (
            r#"{"spec":{"template":{"spec":{"containers":[{"ports":["80"]}]}},"replicas":"3"}}"#,
            "json: cannot unmarshal string into Go struct field Container.spec.template.spec.containers.ports of type v1.ContainerPort",
        ),
        (
            r#"{"spec":{"replicas":"3","template":{"spec":{"containers":[{"resources":{"limits":{"cpu":"10Q"}}}]}}}}"#,
            "quantities must match the regular expression '^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$'",
        ),
        (
            r#"{"spec":{"template":{"spec":{"containers":[{"resources":{"limits":{"cpu":"1ee"}}}]}}}}"#,
            "unable to parse quantity's suffix",
        ),
    ];
    for (text, told) in table {
        let mut object: Value = serde_json::from_str(text).unwrap();
        let mismatch = read(message("apps/v1", "Deployment"), &mut object).unwrap_err();
        assert_eq!(mismatch.first_in(text.as_bytes()).json, told, "{text}");
    }
}
