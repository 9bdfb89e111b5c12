//! Tests credential selection, and key fetching against a fake STS, container endpoint and instance metadata service.

use std::{collections::BTreeMap, sync::Arc};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};

use super::*;
use crate::{
    aws::Endpoints,
    env::EnvVars,
    transport::{HttpClient, Limits, TrustStore},
};

fn env_vars(variables: &[(&str, &str)]) -> EnvVars {
    EnvVars::new(variables.iter().map(|(k, v)| ((*k).into(), (*v).into())))
}

/// provider-aws issue 35, Rancher issue 22812: static keys are not required when ambient credentials exist.
#[test]
fn selects_the_credential_source() {
    type Pairs<'a> = &'a [(&'a str, &'a str)];
    let rancher = "amazonec2credentialConfig-accessKey";
    let rancher_secret = "amazonec2credentialConfig-secretKey";
    let table: &[(&str, Option<Pairs<'_>>, Pairs<'_>, &str)] = &[
        (
            "Rancher's names",
            Some(&[(rancher, "A"), (rancher_secret, "s")]),
            &[],
            "Static",
        ),
        (
            "AWS' names",
            Some(&[("AWS_ACCESS_KEY_ID", "A"), ("AWS_SECRET_ACCESS_KEY", "s")]),
            &[],
            "Static",
        ),
        (
            "no secret key",
            Some(&[(rancher, "A")]),
            &[],
            "AWS_SECRET_ACCESS_KEY: is missing",
        ),
        (
            "no id",
            Some(&[(rancher_secret, "s")]),
            &[],
            "AWS_ACCESS_KEY_ID: is missing",
        ),
        (
            "an empty Secret",
            Some(&[]),
            &[],
            "AWS_ACCESS_KEY_ID: is missing",
        ),
        (
            "newline in the key id",
            Some(&[(rancher, "A\nB"), (rancher_secret, "s")]),
            &[],
            "amazonec2credentialConfig-accessKey: contains control characters",
        ),
        (
            "role assumed with static keys",
            Some(&[(rancher, "A"), (rancher_secret, "s"), ("AWS_ROLE_ARN", "r")]),
            &[],
            "Role by Static",
        ),
        (
            "role assumed with the instance role",
            Some(&[("AWS_ROLE_ARN", "r")]),
            &[],
            "Role by Machine",
        ),
        (
            "variables",
            None,
            &[("AWS_ACCESS_KEY_ID", "A"), ("AWS_SECRET_ACCESS_KEY", "s")],
            "Static",
        ),
        (
            "IRSA",
            None,
            &[("AWS_ROLE_ARN", "r"), ("AWS_WEB_IDENTITY_TOKEN_FILE", "/t")],
            "WebIdentity",
        ),
        (
            "Pod Identity",
            None,
            &[(
                "AWS_CONTAINER_CREDENTIALS_FULL_URI",
                "http://169.254.170.23/v1/credentials",
            )],
            "Container",
        ),
        (
            "Pod Identity, IPv6",
            None,
            &[(
                "AWS_CONTAINER_CREDENTIALS_FULL_URI",
                "http://[fd00:ec2::23]/v1/credentials",
            )],
            "Container",
        ),
        (
            "ECS",
            None,
            &[("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "/v2/x")],
            "Container",
        ),
        (
            "remote endpoint over plain HTTP",
            None,
            &[("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://evil.example/")],
            "AWS_CONTAINER_CREDENTIALS_FULL_URI: must be an https, loopback, ECS or EKS Pod Identity URL",
        ),
        ("instance metadata", None, &[], "Machine"),
        (
            "nothing",
            None,
            &[("AWS_EC2_METADATA_DISABLED", "true")],
            "amazonCredentialSecret: is not set, and the control plane has no ambient AWS credentials",
        ),
    ];
    for (name, secret, variables, want) in table {
        let secret = secret.map(|pairs| {
            let pairs = pairs
                .iter()
                .map(|(k, v)| ((*k).to_owned(), v.as_bytes().to_vec()));
            pairs.collect::<BTreeMap<_, _>>()
        });
        let got = Source::new(secret.as_ref(), &env_vars(variables));
        let got = got.map_or_else(|error| error.message, |source| describe_source(&source));
        assert_eq!(got, *want, "{name}");
    }
}

fn describe_source(source: &Source) -> String {
    match source {
        Source::Static { .. } => "Static".into(),
        Source::WebIdentity { .. } => "WebIdentity".into(),
        Source::Role { by, .. } => format!("Role by {}", describe_source(by)),
        Source::Container { .. } => "Container".into(),
        Source::Machine { .. } => "Machine".into(),
    }
}

/// Starts the fake server, which responds according to the request line and content. Returns its URL and request log.
async fn server() -> (String, Arc<parking_lot::Mutex<Vec<String>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let log = Arc::new(parking_lot::Mutex::new(Vec::new()));
    let received = log.clone();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut buffer = vec![0; 16 << 10];
            let mut text = String::new();
            // Read until the body has reached its `Content-Length`.
            while !is_complete(&text) {
                let Ok(read) = stream.read(&mut buffer).await else {
                    break;
                };
                if read == 0 {
                    break;
                }
                text.push_str(&String::from_utf8_lossy(&buffer[..read]));
            }
            let (status, body) = reply(&text);
            received.lock().push(text);
            let response = format!(
                "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
                body.len()
            );
            let _ = stream.write_all(response.as_bytes()).await;
        }
    });
    (url, log)
}

fn is_complete(text: &str) -> bool {
    let Some((head, body)) = text.split_once("\r\n\r\n") else {
        return false;
    };
    let length = head.lines().find_map(|line| {
        let (name, value) = line.split_once(':')?;
        name.eq_ignore_ascii_case("content-length")
            .then(|| value.trim().parse::<usize>().unwrap())
    });
    body.len() >= length.unwrap_or_default()
}

fn reply(text: &str) -> (&'static str, String) {
    let xml = |action: &str, id: &str| {
        format!(
            "<{action}Response xmlns=\"https://sts.amazonaws.com/doc/2011-06-15/\"><{action}Result><Credentials>\
             <AccessKeyId>{id}</AccessKeyId><SecretAccessKey>fetched-secret</SecretAccessKey>\
             <SessionToken>fetched-token</SessionToken><Expiration>2026-01-01T01:00:00Z</Expiration>\
             </Credentials></{action}Result></{action}Response>"
        )
    };
    let json = r#"{"AccessKeyId": "AGENT", "SecretAccessKey": "fetched-secret", "Token": "fetched-token",
                   "Expiration": "2026-01-01T01:00:00Z"}"#;
    if text.contains("Action=AssumeRoleWithWebIdentity&")
        && text.contains("WebIdentityToken=a.web.token")
    {
        ("200 OK", xml("AssumeRoleWithWebIdentity", "WEB"))
    } else if text.contains("Action=AssumeRole&") && text.contains("ExternalId=ext") {
        ("200 OK", xml("AssumeRole", "ROLE"))
    } else if text.starts_with("PUT /latest/api/token ") {
        ("200 OK", "a-session".into())
    } else if text.starts_with("GET /latest/meta-data/iam/security-credentials/ ")
        && text.contains("a-session")
    {
        ("200 OK", "the-role".into())
    } else if is_for_keys(text) {
        ("200 OK", json.into())
    } else {
        ("403 Forbidden", "{}".into())
    }
}

fn is_for_keys(text: &str) -> bool {
    let machine = "GET /latest/meta-data/iam/security-credentials/the-role ";
    (text.starts_with(machine) && text.contains("a-session"))
        || (text.starts_with("GET /agent ") && text.contains("authorization: a-pass"))
}

#[tokio::test]
async fn keys_are_fetched_cached_and_refreshed() {
    let (url, log) = server().await;
    let folder = std::env::temp_dir().join(format!("evenkeel-cloud-{}", std::process::id()));
    tokio::fs::create_dir_all(&folder).await.unwrap();
    let file = folder.join("token");
    tokio::fs::write(&file, "a.web.token\n").await.unwrap();
    let by = Box::new(Source::Static {
        id: "AKIAEXAMPLE".into(),
        secret: crate::transport::Secret::new("static-secret"),
        token: None,
    });
    let table = [
        (
            "web identity",
            Source::WebIdentity {
                role: "arn:r".into(),
                file,
                session: "s".into(),
            },
            "WEB",
            1,
        ),
        (
            "a role",
            Source::Role {
                by,
                role: "arn:r".into(),
                external: Some("ext".into()),
                session: "s".into(),
            },
            "ROLE",
            1,
        ),
        (
            "instance metadata",
            Source::Machine { url: url.clone() },
            "AGENT",
            3,
        ),
        (
            "container endpoint",
            Source::Container {
                url: format!("{url}/agent"),
                authorization: Some(source::Authorization::Text(crate::transport::Secret::new(
                    "a-pass",
                ))),
            },
            "AGENT",
            1,
        ),
    ];
    let now = Arc::new(parking_lot::Mutex::new(
        "2026-01-01T00:00:00Z".parse::<Timestamp>().unwrap(),
    ));
    let clock = now.clone();
    for (name, source, want, requests) in table {
        let surroundings = env_vars(&[("AWS_ENDPOINT_URL", &url)]);
        let endpoints = Endpoints::new("eu-west-1", &surroundings).unwrap();
        let http = HttpClient::new(&TrustStore::new(None).unwrap(), None, Limits::default());
        let clock = clock.clone();
        let shared = AwsTransport::new(http, endpoints, Arc::new(move || *clock.lock()));
        let credential = Credential::new(source);
        *now.lock() = "2026-01-01T00:00:00Z".parse().unwrap();
        log.lock().clear();
        let mut request_counts = Vec::new();
        for time in ["00:00:00", "00:54:59", "00:55:01"] {
            *now.lock() = format!("2026-01-01T{time}Z").parse().unwrap();
            let keys = credential.keys(&shared).await.unwrap();
            assert_eq!(keys.id, want, "{name}");
            request_counts.push(log.lock().len());
        }
        assert_eq!(
            request_counts,
            [requests, requests, 2 * requests],
            "{name}: keys are refreshed five minutes before they expire"
        );
        assert_eq!(
            shared.redactor.clean("fetched-secret fetched-token"),
            "[redacted] [redacted]",
            "{name}"
        );
        let shown = format!("{credential:?} {shared:?}");
        assert!(
            !shown.contains("fetched-") && !shown.contains("static-secret"),
            "{name}: {shown}"
        );
        for text in log.lock().iter() {
            let is_signed = text.contains("AWS4-HMAC-SHA256");
            assert_eq!(is_signed, want == "ROLE", "{name}: {text}");
        }
    }
    let broken = Credential::new(Source::Machine {
        url: format!("{url}/elsewhere"),
    });
    let surroundings = env_vars(&[]);
    let endpoints = Endpoints::new("eu-west-1", &surroundings).unwrap();
    let http = HttpClient::new(&TrustStore::new(None).unwrap(), None, Limits::default());
    let shared = AwsTransport::new(http, endpoints, Arc::new(move || *now.lock()));
    let error = broken
        .keys(&shared)
        .await
        .expect_err("the metadata service rejects the request");
    assert_eq!(error.class, evenkeel_hosted::provider::Class::Credentials);
    tokio::fs::remove_dir_all(&folder).await.unwrap();
}
