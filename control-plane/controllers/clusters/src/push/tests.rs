use evenkeel_shared::cluster::{ClusterSpec, LocalSecretReference, SyncMode};
use serde_json::{Value, json};

use super::connection::ConnectionConfig;

const PEM: &str = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";

fn base64(text: &str) -> String {
    use base64::Engine as _;
    base64::engine::general_purpose::STANDARD.encode(text)
}

fn spec(change: impl FnOnce(&mut ClusterSpec)) -> ClusterSpec {
    let mut spec = ClusterSpec {
        sync_mode: Some(SyncMode::Push),
        api_endpoint: "https://10.0.0.1:6443".into(),
        secret_ref: Some(LocalSecretReference {
            namespace: "karmada-cluster".into(),
            name: "north".into(),
        }),
        ..ClusterSpec::default()
    };
    change(&mut spec);
    spec
}

#[test]
fn spec_errors_name_the_field() {
    type Change = fn(&mut ClusterSpec);
    let table: [(&str, Change, &str); 7] = [
        ("valid", |_| {}, ""),
        (
            "no endpoint",
            |spec| spec.api_endpoint.clear(),
            "spec.apiEndpoint is required in Push mode",
        ),
        (
            "no secret",
            |spec| spec.secret_ref = None,
            "spec.secretRef is required in Push mode",
        ),
        (
            "no URL",
            |spec| spec.api_endpoint = "10.0.0.1".into(),
            "spec.apiEndpoint: must have a scheme and a host",
        ),
        (
            "no proxy URL",
            |spec| spec.proxy_url = "proxy".into(),
            "spec.proxyURL: must have a scheme and a host",
        ),
        (
            "a raw @ in the proxy's password",
            |spec| spec.proxy_url = "http://u:p@ss@proxy".into(),
            "spec.proxyURL: the proxy's user and password must be percent-encoded, such as %40 for @",
        ),
        (
            "proxy header",
            |spec| {
                spec.proxy_header.insert("x".into(), "y".into());
            },
            "spec.proxyHeader is not supported by this control plane",
        ),
    ];
    for (name, change, expected) in table {
        let found = ConnectionConfig::of(&spec(change))
            .map_or_else(|error| error.to_string(), |_| String::new());
        assert_eq!(found, expected, "{name}");
    }
}

#[test]
fn secret_errors_name_the_key_and_hide_the_value() {
    let config = ConnectionConfig::of(&spec(|_| {})).unwrap();
    let data = |token: Value, bundle: Value| json!({"data": {"token": token, "caBundle": bundle}});
    let table = [
        (
            "valid",
            Some(data(base64("hush").into(), base64(PEM).into())),
            "",
        ),
        (
            "the system's CAs",
            Some(data(base64("hush").into(), Value::Null)),
            "",
        ),
        (
            "no Secret",
            None,
            "spec.secretRef: Secret karmada-cluster/north not found",
        ),
        (
            "no token",
            Some(data(Value::Null, base64(PEM).into())),
            "spec.secretRef: Secret karmada-cluster/north has no token",
        ),
        (
            "token is not base64",
            Some(data("hush!".into(), base64(PEM).into())),
            "spec.secretRef: token in Secret karmada-cluster/north is not valid base64",
        ),
        (
            "bundle without certificates",
            Some(data(base64("hush").into(), base64("hush").into())),
            "spec.secretRef: caBundle in Secret karmada-cluster/north is missing a certificate",
        ),
    ];
    for (name, secret, expected) in table {
        let found = config
            .credentials(secret.as_ref())
            .map_or_else(|error| error.to_string(), |_| String::new());
        assert_eq!(found, expected, "{name}");
        assert!(!found.contains("hush"), "{name}");
    }
}
