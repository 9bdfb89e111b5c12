//! Tests of the audit log: which requests produce events, and what the events contain.

use std::sync::Arc;

use bytes::Bytes;
use evenkeel_api::{
    Server,
    audit::{Audit, Level, Sink},
    auth::{UserInfo, statictoken::StaticTokens},
    server::body::Body,
};
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use parking_lot::Mutex;
use serde_json::{Value, json};

/// Confidential content that must not appear in any log, metric or error.
const SECRET_MARKER: &str = "m4rk3d-c0nt3nt";

#[derive(Default)]
struct MemorySink(Mutex<Vec<Vec<u8>>>);

impl Sink for MemorySink {
    fn write(&self, line: Vec<u8>) {
        self.0.lock().push(line);
    }
}

impl MemorySink {
    /// Returns the events that were logged since the last call.
    fn take(&self) -> Vec<Value> {
        let lines = std::mem::take(&mut *self.0.lock());
        lines
            .iter()
            .map(|line| {
                assert!(!line.contains(&b'\n'), "an event must be one line");
                serde_json::from_slice(line).expect("JSON")
            })
            .collect()
    }
}

fn start(level: Level) -> (Arc<Server>, Arc<MemorySink>) {
    let lines = Arc::new(MemorySink::default());
    let tokens = StaticTokens::new(["alice", "eve"].map(|name| {
        let user = UserInfo {
            name: name.into(),
            groups: vec!["devs".into()],
            ..UserInfo::default()
        };
        (format!("token-of-{name}"), user)
    }));
    let server = crate::small::builder()
        .authenticator(Arc::new(tokens))
        .authorizer(Arc::new(crate::small::AllowAll))
        .audit(Audit {
            level,
            confidential: &[("", "configmaps")],
            silent: &["/healthz"],
            is_heartbeat: Arc::new(|user, attributes| {
                user.name == "alice" && attributes.resource == "leases"
            }),
            sink: Arc::clone(&lines) as _,
        })
        .build();
    (server, lines)
}

async fn send(
    server: &Arc<Server>,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> Response<Body> {
    let mut request = Request::builder().method(method).uri(path);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let body = Full::new(Bytes::from(body.to_owned()));
    server.answer(request.body(body).expect("a request")).await
}

const ALICE: (&str, &str) = ("authorization", "Bearer token-of-alice");
const EVE: (&str, &str) = ("authorization", "Bearer token-of-eve");
const WIDGETS: &str = "/apis/test.example.io/v1/namespaces/a/widgets";

/// Returns whether `actual` contains all of `expected`, in which `null` marks a field that must be absent.
fn contains_fields(actual: &Value, expected: &Value) -> bool {
    match expected {
        Value::Object(fields) => fields
            .iter()
            .all(|(name, expected)| contains_fields(&actual[name], expected)),
        expected => actual == expected,
    }
}

async fn with_namespace(level: Level) -> (Arc<Server>, Arc<MemorySink>) {
    let (server, lines) = start(level);
    let body = r#"{"metadata":{"name":"a"}}"#;
    let response = send(&server, "POST", "/api/v1/namespaces", &[ALICE], body).await;
    assert_eq!(response.status(), 201);
    lines.take();
    (server, lines)
}

#[tokio::test]
async fn each_request_logs_one_event() {
    let (server, lines) = with_namespace(Level::RequestResponse).await;
    let widget = r#"{"apiVersion":"test.example.io/v1","kind":"Widget","metadata":{"generateName":"w-"},"spec":{"size":"small"}}"#;
    let invalid = widget.replace("small", "huge");
    let named = format!("{WIDGETS}/w");
    let patched = format!("{named}?fieldManager=m");
    let note = format!("\"small\",\"note\":\"{}\"", "x".repeat(300_000));
    let large = widget.replace("\"small\"", &note);
    let cases = [
        (
            "a create logs the request and response bodies",
            "POST",
            WIDGETS,
            vec![ALICE, ("user-agent", "test/1")],
            widget,
            json!({
                "kind": "Event", "apiVersion": "audit.k8s.io/v1", "level": "RequestResponse", "stage": "ResponseComplete",
                "requestURI": WIDGETS, "verb": "create", "userAgent": "test/1", "impersonatedUser": null,
                "user": {"username": "alice", "groups": ["devs", "system:authenticated"]},
                "objectRef": {"resource": "widgets", "namespace": "a", "apiGroup": "test.example.io", "apiVersion": "v1"},
                "responseStatus": {"metadata": {}, "code": 201, "status": null},
                "requestObject": {"spec": {"size": "small"}},
                "responseObject": {"spec": {"size": "small", "color": "blue"}},
                "annotations": {"authorization.k8s.io/decision": "allow", "authorization.k8s.io/reason": ""},
            }),
        ),
        (
            "a rejected request logs its Status",
            "POST",
            WIDGETS,
            vec![ALICE],
            &invalid,
            json!({
                "responseStatus": {"code": 422, "status": "Failure", "reason": "Invalid", "kind": null},
                "responseObject": {"kind": "Status", "code": 422}, "requestObject": {"spec": {"size": "huge"}},
            }),
        ),
        (
            "a read logs no response body",
            "GET",
            WIDGETS,
            vec![ALICE],
            "",
            json!({"verb": "list", "requestObject": null, "responseObject": null, "responseStatus": {"code": 200}}),
        ),
        (
            "a YAML patch is logged as JSON",
            "PATCH",
            &patched,
            vec![ALICE, ("content-type", "application/apply-patch+yaml")],
            "apiVersion: test.example.io/v1\nkind: Widget\nmetadata: {name: w}\nspec: {size: large}\n",
            json!({
                "verb": "patch", "requestURI": format!("{named}?fieldManager=m"), "objectRef": {"name": "w"},
                "requestObject": {"spec": {"size": "large"}}, "responseObject": {"spec": {"size": "large"}},
            }),
        ),
        (
            "a forbidden request logs the decision",
            "DELETE",
            &named,
            vec![EVE],
            "",
            json!({
                "user": {"username": "eve"}, "verb": "delete", "responseStatus": {"code": 403, "reason": "Forbidden"},
                "annotations": {"authorization.k8s.io/decision": "forbid", "authorization.k8s.io/reason": ""},
            }),
        ),
        (
            "an unknown token logs no user",
            "GET",
            &named,
            vec![("authorization", "Bearer guess")],
            "",
            json!({
                "user": {"username": ""}, "verb": "get", "objectRef": null, "annotations": null, "requestURI": named,
                "responseStatus": {"code": 401, "reason": "Unauthorized"},
            }),
        ),
        (
            "impersonation logs both users",
            "GET",
            &named,
            vec![ALICE, ("impersonate-user", "eve")],
            "",
            json!({
                "user": {"username": "alice"}, "impersonatedUser": {"username": "eve"}, "responseStatus": {"code": 403},
            }),
        ),
        (
            "a malformed body is omitted",
            "POST",
            WIDGETS,
            vec![ALICE],
            "{",
            json!({"requestObject": null, "responseStatus": {"code": 400}}),
        ),
        (
            "a confidential resource logs only metadata",
            "POST",
            "/api/v1/namespaces/a/configmaps",
            vec![ALICE],
            r#"{"metadata":{"name":"c"},"data":{"a":"b"}}"#,
            json!({
                "level": "Metadata", "requestObject": null, "responseObject": null, "responseStatus": {"code": 201},
                "objectRef": {"resource": "configmaps", "name": "c", "apiGroup": null},
            }),
        ),
        (
            "a non-resource request is logged",
            "GET",
            "/metrics",
            vec![ALICE],
            "",
            json!({"verb": "get", "requestURI": "/metrics", "objectRef": null}),
        ),
        (
            "a large body is omitted and marked as truncated",
            "POST",
            WIDGETS,
            vec![ALICE],
            &large,
            json!({"requestObject": null, "annotations": {"audit.k8s.io/truncated": "true"}}),
        ),
    ];
    for (name, method, path, headers, body, expected) in cases {
        let response = send(&server, method, path, &headers, body).await;
        let events = lines.take();
        let [event] = events.as_slice() else {
            panic!("{name}: {events:?}")
        };
        assert!(
            contains_fields(event, &expected),
            "{name}: {event:#} lacks {expected:#}"
        );
        assert_eq!(
            response.headers()["audit-id"],
            event["auditID"].as_str().unwrap()
        );
        let time = |field: &str| event[field].as_str().unwrap().parse::<jiff::Timestamp>();
        assert!(time("requestReceivedTimestamp").unwrap() <= time("stageTimestamp").unwrap());
    }
    // The event has the generated name, although the request path has none.
    send(&server, "POST", WIDGETS, &[ALICE], widget).await;
    let event = &lines.take()[0];
    assert_eq!(
        event["objectRef"]["name"],
        event["responseObject"]["metadata"]["name"]
    );
}

#[tokio::test]
async fn successful_probes_and_heartbeats_are_not_logged() {
    let (server, lines) = with_namespace(Level::Request).await;
    let leases = "/apis/coordination.k8s.io/v1/namespaces/a/leases";
    let lease = r#"{"metadata":{"name":"l"},"spec":{"holderIdentity":"x"}}"#;
    for (method, path, headers, body, expected) in [
        ("GET", "/healthz", ALICE, "", None),
        ("POST", leases, ALICE, lease, None),
        ("POST", leases, ALICE, lease, Some(409)),
        ("GET", leases, EVE, "", Some(403)),
        ("GET", "/version", ALICE, "", Some(200)),
    ] {
        send(&server, method, path, &[headers], body).await;
        let codes: Vec<_> = lines
            .take()
            .iter()
            .map(|event| event["responseStatus"]["code"].as_u64())
            .collect();
        assert_eq!(
            codes,
            expected.map(Some).into_iter().collect::<Vec<_>>(),
            "{method} {path}"
        );
    }
    let (server, lines) = with_namespace(Level::None).await;
    send(&server, "GET", leases, &[ALICE], "").await;
    assert_eq!(lines.take(), [Value::Null; 0]);
}

#[tokio::test]
async fn a_watch_is_logged_when_it_starts_and_ends() {
    let (server, lines) = with_namespace(Level::RequestResponse).await;
    let path = format!("{WIDGETS}?watch=true");
    let response = send(&server, "GET", &path, &[ALICE, ("audit-id", "mine")], "").await;
    let started = lines.take();
    assert_eq!(started.len(), 1);
    assert!(contains_fields(
        &started[0],
        &json!({"stage": "ResponseStarted", "verb": "watch", "auditID": "mine", "responseStatus": {"code": 200}})
    ));
    assert_eq!(lines.take().len(), 0);
    drop(response);
    let mut ended = lines.take();
    assert_eq!(ended.len(), 1);
    assert_eq!(ended[0]["stage"], "ResponseComplete");
    for field in ["stage", "stageTimestamp"] {
        ended[0][field] = started[0][field].clone();
    }
    assert_eq!(ended, started);
    // A rejected watch has no ResponseStarted event.
    let path = format!("{path}&labelSelector=(");
    send(&server, "GET", &path, &[ALICE], "").await;
    assert!(contains_fields(
        &lines.take()[0],
        &json!({"stage": "ResponseComplete", "responseStatus": {"code": 400}})
    ));
}

#[tokio::test]
async fn client_audit_ids_are_limited_in_length() {
    let (server, lines) = with_namespace(Level::Metadata).await;
    for (sent, accepted) in [
        ("a".repeat(64), true),
        ("a".repeat(65), false),
        (String::new(), false),
    ] {
        send(&server, "GET", WIDGETS, &[ALICE, ("audit-id", &sent)], "").await;
        let id = lines.take()[0]["auditID"].clone();
        assert_eq!(id == sent.as_str(), accepted, "{id}");
        assert!(!id.as_str().unwrap().is_empty());
    }
}

/// The content of a confidential resource appears in no audit event, metric or error, whether the request succeeds or fails.
#[tokio::test]
async fn confidential_content_never_leaks() {
    let (server, lines) = with_namespace(Level::RequestResponse).await;
    let maps = "/api/v1/namespaces/a/configmaps";
    let map = format!("{maps}/c");
    let good = format!(r#"{{"metadata":{{"name":"c"}},"data":{{"k":"{SECRET_MARKER}"}}}}"#);
    let json_patch = format!(r#"[{{"op":"test","path":"/data/k","value":"{SECRET_MARKER}!"}}]"#);
    let apply = format!("apiVersion: v1\nkind: ConfigMap\ndata: {{k: {SECRET_MARKER}}}\n");
    for (method, path, type_, body) in [
        ("POST", maps, "application/json", good.as_str()),
        ("POST", maps, "application/json", &good),
        ("PUT", &map, "application/json", &good),
        ("PATCH", &map, "application/merge-patch+json", &good),
        ("PATCH", &map, "application/json-patch+json", &json_patch),
        (
            "PATCH",
            &format!("{map}?fieldManager=m"),
            "application/apply-patch+yaml",
            &apply,
        ),
        ("DELETE", &map, "application/json", ""),
    ] {
        let response = send(
            &server,
            method,
            path,
            &[ALICE, ("content-type", type_)],
            body,
        )
        .await;
        let code = response.status();
        let text = response.into_body().collect().await.unwrap().to_bytes();
        let text = String::from_utf8_lossy(&text);
        assert!(
            code.is_success() || !text.contains(SECRET_MARKER),
            "{method} {path}: {text}"
        );
        for event in lines.take() {
            assert!(!event.to_string().contains(SECRET_MARKER), "{event}");
        }
    }
    let metrics = send(&server, "GET", "/metrics", &[ALICE], "").await;
    let metrics = metrics.into_body().collect().await.unwrap().to_bytes();
    assert!(!String::from_utf8_lossy(&metrics).contains(SECRET_MARKER));
}
