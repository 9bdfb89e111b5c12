use std::collections::BTreeMap;

use k8s_pb::{
    api::{
        apps::v1 as apps, authorization::v1 as authorization, coordination::v1 as coordination,
        core::v1 as core, networking::v1 as networking, policy::v1 as policy,
    },
    apiextensions_apiserver::pkg::apis::apiextensions::v1 as extensions,
    apimachinery::pkg::{
        api::resource::Quantity, apis::meta::v1 as meta, runtime::RawExtension,
        util::intstr::IntOrString,
    },
};
use proptest::prelude::*;
use prost::Message;
use serde_json::json;

use super::*;

fn decode(name: &str, bytes: &[u8]) -> Result<Value, DecodeError> {
    let mut object = Map::new();
    let id = MessageTable::get()
        .find(name)
        .expect("a message of the table");
    message(id, bytes, &mut object, 1)?;
    Ok(object.into())
}

fn text(text: &str) -> String {
    text.to_owned()
}

/// Returns a Secret as client-go encodes it, with non-pointer fields present even when they are zero.
fn secret() -> core::Secret {
    core::Secret {
        metadata: Some(meta::ObjectMeta {
            name: Some(text("s")),
            namespace: Some(text("")),
            generation: Some(0),
            creation_timestamp: Some(meta::Time::default()),
            labels: [
                ("a".to_owned(), "b".to_owned()),
                ("c".to_owned(), String::new()),
            ]
            .into(),
            managed_fields: vec![meta::ManagedFieldsEntry {
                manager: Some(text("m")),
                time: Some(meta::Time {
                    seconds: Some(1_700_000_000),
                    nanos: Some(0),
                }),
                fields_v1: Some(meta::FieldsV1 {
                    raw: Some(br#"{"f:data":{}}"#.to_vec()),
                }),
                ..meta::ManagedFieldsEntry::default()
            }],
            ..meta::ObjectMeta::default()
        }),
        immutable: Some(false),
        data: [
            ("k".to_owned(), b"value".to_vec()),
            ("e".to_owned(), Vec::new()),
        ]
        .into(),
        r#type: Some(text("Opaque")),
        ..core::Secret::default()
    }
}

fn deployment() -> apps::Deployment {
    let container = core::Container {
        name: Some(text("c")),
        image: Some(text("i")),
        args: vec![String::new(), "-v".into()],
        working_dir: Some(text("")),
        tty: Some(false),
        resources: Some(core::ResourceRequirements {
            limits: [(
                "cpu".to_owned(),
                Quantity {
                    string: Some(text("500m")),
                },
            )]
            .into(),
            ..core::ResourceRequirements::default()
        }),
        security_context: Some(core::SecurityContext {
            run_as_user: Some(0),
            privileged: Some(false),
            ..core::SecurityContext::default()
        }),
        liveness_probe: Some(core::Probe {
            handler: Some(core::ProbeHandler {
                http_get: Some(core::HttpGetAction {
                    port: Some(IntOrString {
                        r#type: Some(1),
                        int_val: Some(0),
                        str_val: Some(text("http")),
                    }),
                    ..core::HttpGetAction::default()
                }),
                ..core::ProbeHandler::default()
            }),
            initial_delay_seconds: Some(0),
            ..core::Probe::default()
        }),
        env_from: vec![core::EnvFromSource {
            secret_ref: Some(core::SecretEnvSource {
                local_object_reference: Some(core::LocalObjectReference {
                    name: Some(text("s")),
                }),
                optional: None,
            }),
            ..core::EnvFromSource::default()
        }],
        ..core::Container::default()
    };
    let pod = core::PodSpec {
        containers: vec![container],
        volumes: vec![core::Volume {
            name: Some(text("v")),
            volume_source: Some(core::VolumeSource {
                empty_dir: Some(core::EmptyDirVolumeSource {
                    medium: Some(text("")),
                    size_limit: None,
                }),
                ..core::VolumeSource::default()
            }),
        }],
        host_network: Some(false),
        ..core::PodSpec::default()
    };
    apps::Deployment {
        spec: Some(apps::DeploymentSpec {
            replicas: Some(0),
            min_ready_seconds: Some(0),
            strategy: Some(apps::DeploymentStrategy {
                r#type: Some(text("")),
                rolling_update: None,
            }),
            selector: Some(meta::LabelSelector::default()),
            template: Some(core::PodTemplateSpec {
                metadata: None,
                spec: Some(pod),
            }),
            ..apps::DeploymentSpec::default()
        }),
        ..apps::Deployment::default()
    }
}

#[test]
fn client_messages_decode_to_the_equivalent_json() {
    let lease = coordination::LeaseSpec {
        lease_duration_seconds: Some(0),
        renew_time: Some(meta::MicroTime {
            seconds: Some(1_700_000_000),
            nanos: Some(1_500_000),
        }),
        ..coordination::LeaseSpec::default()
    };
    let policy = networking::NetworkPolicySpec {
        pod_selector: Some(meta::LabelSelector::default()),
        policy_types: vec!["Ingress".into()],
        ..networking::NetworkPolicySpec::default()
    };
    let budget = policy::PodDisruptionBudgetSpec {
        max_unavailable: Some(IntOrString {
            r#type: Some(0),
            int_val: Some(0),
            str_val: Some(text("")),
        }),
        min_available: Some(IntOrString {
            r#type: Some(1),
            int_val: Some(0),
            str_val: Some(text("50%")),
        }),
        ..policy::PodDisruptionBudgetSpec::default()
    };
    let port = core::ServicePort {
        port: Some(80),
        target_port: Some(IntOrString::default()),
        ..core::ServicePort::default()
    };
    let review = authorization::SubjectAccessReviewSpec {
        extra: BTreeMap::from([(
            "k".to_owned(),
            authorization::ExtraValue {
                items: vec!["v".into()],
            },
        )]),
        ..authorization::SubjectAccessReviewSpec::default()
    };
    let revision = apps::ControllerRevision {
        data: Some(RawExtension {
            raw: Some(br#"{"a": [1]}"#.to_vec()),
        }),
        revision: Some(-2),
        ..apps::ControllerRevision::default()
    };
    let groups = core::PodSecurityContext {
        supplemental_groups: vec![0, 7],
        ..core::PodSecurityContext::default()
    };
    let table = [
        (
            "core.v1.Secret",
            secret().encode_to_vec(),
            json!({
                "metadata": {"name": "s", "labels": {"a": "b", "c": ""}, "managedFields": [
                    {"manager": "m", "time": "2023-11-14T22:13:20Z", "fieldsV1": {"f:data": {}}}]},
                "immutable": false, "data": {"k": "dmFsdWU=", "e": ""}, "type": "Opaque",
            }),
        ),
        (
            "apps.v1.Deployment",
            deployment().encode_to_vec(),
            json!({"spec": {
                "replicas": 0, "selector": {}, "template": {"spec": {
                    "containers": [{
                        "name": "c", "image": "i", "args": ["", "-v"], "resources": {"limits": {"cpu": "500m"}},
                        "securityContext": {"runAsUser": 0, "privileged": false},
                        "livenessProbe": {"httpGet": {"port": "http"}}, "envFrom": [{"secretRef": {"name": "s"}}],
                    }],
                    "volumes": [{"name": "v", "emptyDir": {}}],
                }},
            }}),
        ),
        (
            "coordination.v1.LeaseSpec",
            lease.encode_to_vec(),
            json!({
                "leaseDurationSeconds": 0, "renewTime": "2023-11-14T22:13:20.001500Z",
            }),
        ),
        (
            "networking.v1.NetworkPolicySpec",
            policy.encode_to_vec(),
            json!({"podSelector": {}, "policyTypes": ["Ingress"]}),
        ),
        (
            "policy.v1.PodDisruptionBudgetSpec",
            budget.encode_to_vec(),
            json!({"maxUnavailable": 0, "minAvailable": "50%"}),
        ),
        (
            "core.v1.ServicePort",
            port.encode_to_vec(),
            json!({"port": 80}),
        ),
        (
            "authorization.v1.SubjectAccessReviewSpec",
            review.encode_to_vec(),
            json!({"extra": {"k": ["v"]}}),
        ),
        (
            "apps.v1.ControllerRevision",
            revision.encode_to_vec(),
            json!({"data": {"a": [1]}, "revision": -2}),
        ),
        (
            "core.v1.PodSecurityContext",
            groups.encode_to_vec(),
            json!({"supplementalGroups": [0, 7]}),
        ),
        (
            "core.v1.PodSecurityContext",
            vec![0x22, 2, 0, 7],
            json!({"supplementalGroups": [0, 7]}),
        ),
    ];
    for (name, bytes, want) in table {
        assert_eq!(decode(name, &bytes).expect(name), want, "{name}");
    }
}

#[test]
fn errors_include_the_field_path() {
    let mut deployment = deployment().encode_to_vec();
    let offset = deployment
        .windows(4)
        .position(|bytes| bytes == b"http")
        .expect("a port");
    deployment[offset] = 0xff;
    let table = [
        (
            "core.v1.Secret",
            vec![0x0a, 1],
            "malformed protobuf body: a message ends in the middle of a field",
        ),
        (
            "core.v1.Secret",
            vec![0x0a, 2, 0x08, 1],
            "metadata.name: is not bytes",
        ),
        (
            "core.v1.Secret",
            vec![0x28, 1, 0x1a, 1, 0xff],
            "type: is not UTF-8",
        ),
        (
            "apps.v1.ControllerRevision",
            vec![0x12, 3, 0x0a, 1, b'{'],
            "data: is not JSON: EOF while parsing an object at line 1 column 1",
        ),
        (
            "apps.v1.Deployment",
            deployment,
            "spec.template.spec.containers.livenessProbe.httpGet.port: is not UTF-8",
        ),
    ];
    for (name, bytes, want) in table {
        assert_eq!(
            decode(name, &bytes).unwrap_err().to_string(),
            want,
            "{name}"
        );
    }
}

const SCHEMA: &str = "apiextensions.v1.JSONSchemaProps";

#[test]
fn a_schema_has_doubles_and_fields_of_several_shapes() {
    use extensions::{
        Json, JsonSchemaProps, JsonSchemaPropsOrArray, JsonSchemaPropsOrBool,
        JsonSchemaPropsOrStringArray,
    };
    let of_type = |name| JsonSchemaProps {
        r#type: Some(text(name)),
        ..JsonSchemaProps::default()
    };
    let or_bool = |allows, schema: Option<JsonSchemaProps>| {
        Some(Box::new(JsonSchemaPropsOrBool {
            allows: Some(allows),
            schema: schema.map(Box::new),
        }))
    };
    let items = |schema: Option<JsonSchemaProps>, j_son_schemas| JsonSchemaProps {
        items: Some(Box::new(JsonSchemaPropsOrArray {
            schema: schema.map(Box::new),
            j_son_schemas,
        })),
        ..JsonSchemaProps::default()
    };
    let raw = |json: &str| Json {
        raw: Some(json.into()),
    };
    let number = JsonSchemaProps {
        minimum: Some(0.0),
        maximum: Some(2.5),
        default: Some(raw("0")),
        r#enum: vec![raw("0"), raw("null")],
        ..of_type("number")
    };
    let needs = JsonSchemaPropsOrStringArray {
        schema: None,
        property: vec![text("one")],
    };
    let schema = JsonSchemaProps {
        properties: [
            (text("|"), number),
            (text("one"), items(Some(of_type("string")), Vec::new())),
            (text("many"), items(None, vec![of_type("string")])),
        ]
        .into(),
        additional_properties: or_bool(true, Some(of_type("string"))),
        additional_items: or_bool(false, None),
        dependencies: [(text("many"), needs)].into(),
        x_kubernetes_preserve_unknown_fields: Some(false),
        ..JsonSchemaProps::default()
    };
    assert_eq!(
        decode(SCHEMA, &schema.encode_to_vec()).unwrap(),
        json!({
            "properties": {
                "|": {"type": "number", "minimum": 0, "maximum": 2.5, "default": 0, "enum": [0, null]},
                "one": {"items": {"type": "string"}},
                "many": {"items": [{"type": "string"}]},
            },
            "additionalProperties": {"type": "string"}, "additionalItems": false,
            "dependencies": {"many": ["one"]}, "x-kubernetes-preserve-unknown-fields": false,
        })
    );
    let endless = JsonSchemaProps {
        maximum: Some(f64::INFINITY),
        ..JsonSchemaProps::default()
    };
    let error = decode(SCHEMA, &endless.encode_to_vec()).unwrap_err();
    assert_eq!(error.to_string(), "maximum: is not finite");
}

#[test]
fn a_schema_is_no_deeper_than_json_may_be() {
    // The field numbers of `not`, and of `items` with a single schema.
    for numbers in [&[28][..], &[1, 24]] {
        let nested = |levels| {
            let around = numbers.repeat(levels).into_iter();
            around.fold(Vec::new(), |inner, number| {
                let mut outer = Vec::new();
                prost::encoding::bytes::encode(number, &inner, &mut outer);
                outer
            })
        };
        let deepest = decode(SCHEMA, &nested(MAX_DEPTH - 1)).unwrap();
        assert!(serde_json::from_str::<Value>(&deepest.to_string()).is_ok());
        for levels in [MAX_DEPTH, 10_000] {
            let error = decode(SCHEMA, &nested(levels)).unwrap_err().to_string();
            assert!(error.ends_with("is nested too deep"), "{error}");
        }
    }
}

proptest! {
    /// Arbitrary input is decoded or rejected, and never panics.
    #[test]
    fn arbitrary_bytes_never_panic(at in 0_usize..4000, byte in any::<u8>(), noise in proptest::collection::vec(any::<u8>(), 0..200)) {
        let mut bytes = deployment().encode_to_vec();
        let at = at % bytes.len();
        bytes[at] = byte;
        let _ = decode("apps.v1.Deployment", &bytes);
        let _ = decode("apps.v1.Deployment", &bytes[..at]);
        for name in ["core.v1.Secret", "core.v1.Event", "core.v1.Pod", "apps.v1.ControllerRevision", SCHEMA] {
            let _ = decode(name, &noise);
        }
    }
}
