//! Tests of the CRD lifecycle and of CRD validation, including a server restart over the same store.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use evenkeel_api::{Server, attributes_of, crd, crd::CrdRegistrar, kind::Registry};
use evenkeel_store::{Store, StoreOptions};
use http::{Method, Request, StatusCode};
use http_body_util::{BodyExt as _, Full};
use serde_json::{Value, json};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// The timeout of every wait in these tests.
const DEADLINE: Duration = Duration::from_secs(20);
const CRDS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const GADGETS: &str = "/apis/example.org/v1/namespaces/a/gadgets";

fn server(store: &Store) -> Arc<Server> {
    let registry = Arc::new(Registry::new(crate::small::kinds()));
    registry.register([crd::kind(None)]);
    let namespaces = registry.table().kinds[0].resource();
    Server::builder(store.clone(), registry)
        .namespaces(namespaces)
        .authorizer(Arc::new(crate::small::AllowAll))
        .build()
}

fn request(method: &str, path: &str, body: &Value) -> Request<Full<Bytes>> {
    let body = if body.is_null() {
        Bytes::new()
    } else {
        body.to_string().into()
    };
    let type_ = if method == "PATCH" {
        "application/merge-patch+json"
    } else {
        "application/json"
    };
    Request::builder()
        .method(Method::from_bytes(method.as_bytes()).unwrap())
        .uri(path)
        .header("content-type", type_)
        .body(Full::new(body))
        .unwrap()
}

async fn send(server: &Arc<Server>, method: &str, path: &str, body: Value) -> (StatusCode, Value) {
    let response = server.answer(request(method, path, &body)).await;
    let status = response.status();
    let bytes = response.into_body().collect().await.unwrap().to_bytes();
    (status, serde_json::from_slice(&bytes).unwrap_or_default())
}

/// Repeats a request until the response has the given status code.
async fn poll_until_status(
    server: &Arc<Server>,
    method: &str,
    path: &str,
    code: StatusCode,
) -> Value {
    let found = async {
        loop {
            let (status, reply) = send(server, method, path, Value::Null).await;
            if status == code {
                return reply;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(DEADLINE, found).await.expect("the status in time")
}

fn gadgets(maximum: i64) -> Value {
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "gadgets.example.org"},
        "spec": {"group": "example.org", "scope": "Namespaced", "names": {"plural": "gadgets", "kind": "Gadget"},
            "versions": [{"name": "v1", "served": true, "storage": true, "subresources": {"status": {}},
                "schema": {"openAPIV3Schema": {"type": "object", "properties": {
                    "spec": {"type": "object", "properties": {
                        "n": {"type": "integer", "default": 1, "maximum": maximum},
                        "m": {"type": "integer"}},
                        "x-kubernetes-validations": [{"rule": "!has(self.m) || self.m < self.n"}]},
                    "status": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}}}}}]},
    })
}

fn gadget(name: &str, spec: &Value) -> Value {
    json!({"apiVersion": "example.org/v1", "kind": "Gadget", "metadata": {"name": name}, "spec": spec})
}

#[tokio::test]
async fn a_crd_is_served_until_it_is_deleted() {
    let attributes = attributes_of(&crate::small::kinds());
    let store = Store::in_memory(StoreOptions::new(attributes));
    let first = server(&store);
    let stop = CancellationToken::new();
    let running = tokio::spawn(
        CrdRegistrar::load(&first)
            .expect("the kind")
            .run(stop.clone()),
    );
    let namespace = json!({"metadata": {"name": "a"}});
    send(&first, "POST", "/api/v1/namespaces", namespace).await;
    let (status, _) = send(&first, "GET", GADGETS, Value::Null).await;
    assert_eq!(status, StatusCode::NOT_FOUND);
    let (status, created) = send(&first, "POST", CRDS, gadgets(10)).await;
    assert_eq!(
        (status, &created["spec"]["names"]["listKind"]),
        (StatusCode::CREATED, &json!("GadgetList"))
    );
    poll_until_status(&first, "GET", GADGETS, StatusCode::OK).await;

    // Custom resources are defaulted, pruned and validated.
    let (status, created) = send(&first, "POST", GADGETS, gadget("g", &json!({"odd": 1}))).await;
    assert_eq!(
        (status, &created["spec"]),
        (StatusCode::CREATED, &json!({"n": 1}))
    );
    for (spec, field) in [(json!({"n": 11}), "spec.n"), (json!({"m": 1}), "spec")] {
        let (status, error) = send(&first, "POST", GADGETS, gadget("bad", &spec)).await;
        assert_eq!(status, StatusCode::UNPROCESSABLE_ENTITY);
        assert_eq!(error["details"]["causes"][0]["field"], field);
    }

    // Updating the CRD ends its watches, so that clients restart them with the new schema.
    let watch = first
        .answer(request(
            "GET",
            &format!("{GADGETS}?watch=true"),
            &Value::Null,
        ))
        .await;
    let path = format!("{CRDS}/gadgets.example.org");
    let change = json!({"spec": {"versions": gadgets(20)["spec"]["versions"]}});
    let (status, _) = send(&first, "PATCH", &path, change).await;
    assert_eq!(status, StatusCode::OK);
    let events = timeout(DEADLINE, watch.into_body().collect())
        .await
        .expect("the watch ends")
        .unwrap()
        .to_bytes();
    let event: Value = serde_json::from_slice(&events).expect("one event");
    assert_eq!(
        (&event["type"], &event["object"]["metadata"]["name"]),
        (&json!("ADDED"), &json!("g"))
    );

    // A second server over the same store serves the kind from the start.
    stop.cancel();
    running.await.unwrap();
    let second = server(&store);
    let definitions = CrdRegistrar::load(&second).expect("the kind");
    let (status, list) = send(&second, "GET", GADGETS, Value::Null).await;
    assert_eq!(
        (status, list["items"].as_array().map(Vec::len)),
        (StatusCode::OK, Some(1))
    );
    let (status, _) = send(&second, "POST", GADGETS, gadget("h", &json!({"n": 15}))).await;
    assert_eq!(status, StatusCode::CREATED);

    // Deleting the CRD deletes its custom resources.
    let stop = CancellationToken::new();
    let running = tokio::spawn(definitions.run(stop.clone()));
    let (status, reply) = send(&second, "DELETE", &path, Value::Null).await;
    assert_eq!(
        (status, &reply["kind"]),
        (StatusCode::OK, &json!("CustomResourceDefinition"))
    );
    poll_until_status(&second, "GET", &path, StatusCode::NOT_FOUND).await;
    poll_until_status(&second, "GET", GADGETS, StatusCode::NOT_FOUND).await;
    let remaining =
        evenkeel_store::Scope::all(evenkeel_store::Resource::new("example.org", "gadgets"));
    assert!(store.list_and_watch(&remaining).0.objects.is_empty());
    stop.cancel();
    running.await.unwrap();
}

#[tokio::test]
async fn crd_validation_errors_name_the_field() {
    let attributes = attributes_of(&crate::small::kinds());
    let server = server(&Store::in_memory(StoreOptions::new(attributes)));
    let with = |pointer: &str, value: Value| {
        let mut manifest = gadgets(10);
        *manifest.pointer_mut(pointer).expect("a field") = value;
        manifest
    };
    let properties = "/spec/versions/0/schema/openAPIV3Schema/properties";
    let below = "spec.validation.openAPIV3Schema.properties[spec]";
    let table = [
        (
            with("/metadata/name", json!("x.example.org")),
            "metadata.name".to_owned(),
        ),
        (
            with("/spec/group", json!("example")),
            "metadata.name".to_owned(),
        ),
        (
            with("/spec/scope", json!("Galaxy")),
            "spec.scope".to_owned(),
        ),
        (
            with("/spec/names/kind", json!("")),
            "spec.names.kind".to_owned(),
        ),
        (
            with("/spec/versions/0/name", json!("V1")),
            "spec.versions[0].name".to_owned(),
        ),
        (
            with("/spec/versions/0/storage", json!(false)),
            "spec.versions".to_owned(),
        ),
        (
            with("/spec/versions/0/schema", json!({})),
            "spec.validation.openAPIV3Schema".to_owned(),
        ),
        (
            with(
                "/spec/versions/0/subresources",
                json!({"scale": {"specReplicasPath": ".x.y", "statusReplicasPath": ".status.n"}}),
            ),
            "spec.subresources.scale.specReplicasPath".to_owned(),
        ),
        (
            with(properties, json!({"spec": {"properties": {}}})),
            format!("{below}.type"),
        ),
        (
            with(
                properties,
                json!({"spec": {"type": "object", "properties": {"a": {"type": "array"}}}}),
            ),
            format!("{below}.properties[a].items"),
        ),
        (
            // kube-apiserver runs this check only for the schema's root.
            with(
                "/spec/versions/0/schema/openAPIV3Schema",
                json!({
                    "type": "object",
                    "properties": {"spec": {"type": "object", "properties": {"a": {"type": "string"}}}},
                    "oneOf": [{"properties": {"spec": {"properties": {"b": {"minLength": 1}}}}}],
                }),
            ),
            format!("{below}.properties[b]"),
        ),
        (
            with(
                properties,
                json!({"spec": {"type": "object", "x-kubernetes-validations": [{"rule": "self.x == 1"}]}}),
            ),
            format!("{below}.x-kubernetes-validations[0].rule"),
        ),
    ];
    for (manifest, field) in table {
        let (status, error) = send(&server, "POST", CRDS, manifest).await;
        assert_eq!(status, StatusCode::UNPROCESSABLE_ENTITY, "{field}");
        let causes = error["details"]["causes"].as_array().expect("causes");
        let found = causes.iter().any(|cause| cause["field"] == *field);
        assert!(found, "{field}: {causes:?}");
    }
}

/// Returns a server with a Gadget CRD whose spec has the given schema.
async fn server_with_spec_schema(schema: Value) -> Arc<Server> {
    let attributes = attributes_of(&crate::small::kinds());
    let server = server(&Store::in_memory(StoreOptions::new(attributes)));
    tokio::spawn(
        CrdRegistrar::load(&server)
            .expect("the kind")
            .run(CancellationToken::new()),
    );
    send(
        &server,
        "POST",
        "/api/v1/namespaces",
        json!({"metadata": {"name": "a"}}),
    )
    .await;
    let mut manifest = gadgets(1);
    manifest["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"] = schema;
    let (status, created) = send(&server, "POST", CRDS, manifest).await;
    assert_eq!(status, StatusCode::CREATED, "{created}");
    poll_until_status(&server, "GET", GADGETS, StatusCode::OK).await;
    server
}

async fn server_with_schemaless_spec() -> Arc<Server> {
    server_with_spec_schema(json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true}))
        .await
}

#[tokio::test]
async fn objects_that_could_not_be_decoded_again_are_rejected() {
    let server = server_with_schemaless_spec().await;
    let deep = |levels| (0..levels).fold(json!(1), |below, _| json!({"a": below}));
    for (spec, want) in [
        (deep(111), 413),
        (json!({"$serde_json::private::RawValue": 1}), 400),
        (deep(110), 201),
    ] {
        assert_eq!(
            send(&server, "POST", GADGETS, gadget("g", &spec)).await.0,
            want
        );
    }
    let (_, list) = send(&server, "GET", GADGETS, Value::Null).await;
    assert_eq!(list["items"][0]["spec"], deep(110));
}

#[tokio::test]
async fn patches_cannot_exceed_the_object_size_limit() {
    let server = server_with_schemaless_spec().await;
    send(&server, "POST", GADGETS, gadget("g", &json!({}))).await;
    for round in 0..6 {
        let more = json!({"spec": {round.to_string(): "x".repeat(3_000_000)}});
        let reply = server
            .answer(request("PATCH", &format!("{GADGETS}/g"), &more))
            .await;
        assert_eq!(reply.status(), if round < 5 { 200 } else { 413 });
    }
}

#[tokio::test]
async fn nested_defaults_cannot_exhaust_memory() {
    let text = json!({"type": "string", "default": "x".repeat(10_000)});
    let schema = (0..12).fold(text, |below, _| {
        json!({"type": "array", "default": vec![json!({}); 10], "items": {"type": "object", "properties": {"a": below}}})
    });
    let server = server_with_spec_schema(schema).await;
    let (status, _) = send(&server, "POST", GADGETS, gadget("g", &json!([{}]))).await;
    assert_eq!(status, StatusCode::PAYLOAD_TOO_LARGE);
}

#[tokio::test]
async fn thousands_of_field_errors_give_a_bounded_response() {
    let server = server_with_schemaless_spec().await;
    let owners = (0..30_000).map(|uid| json!({"uid": uid.to_string(), "controller": true}));
    let mut object = gadget("g", &json!({}));
    object["metadata"]["ownerReferences"] = owners.collect();
    let reply = server.answer(request("POST", GADGETS, &object)).await;
    assert_eq!(reply.status(), StatusCode::UNPROCESSABLE_ENTITY);
    let bytes = reply.into_body().collect().await.unwrap().to_bytes();
    assert!(bytes.len() < 8 << 20, "{}", bytes.len());
}

#[tokio::test]
async fn the_number_of_crd_versions_is_limited() {
    let server = server(&Store::in_memory(StoreOptions::without_attributes()));
    let own = format!("{CRDS}/gadgets.example.org");
    for (method, path, count, code) in [
        ("POST", CRDS, 129, 422),
        ("POST", CRDS, 128, 201),
        ("PATCH", own.as_str(), 129, 422),
    ] {
        let mut manifest = gadgets(10);
        let versions = (1..=count).map(|number: u32| {
            json!({"name": format!("v{number}"), "served": true, "storage": number == 1,
                "schema": {"openAPIV3Schema": {"type": "object"}}})
        });
        manifest["spec"]["versions"] = versions.collect();
        let (status, reply) = send(&server, method, path, manifest).await;
        assert_eq!(status.as_u16(), code, "{method} of {count}: {reply}");
        if code == 422 {
            assert_eq!(reply["details"]["causes"][0]["field"], "spec.versions");
        }
    }
}

#[test]
fn openapi_documents_are_built_on_a_blocking_thread() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .max_blocking_threads(1)
        .build()
        .unwrap();
    runtime.block_on(async {
        let server = server(&Store::in_memory(StoreOptions::without_attributes()));
        for path in ["/openapi/v2", "/openapi/v3", "/openapi/v3/api/v1"] {
            // The only blocking thread is busy, so a response now could only have been built on the async worker.
            let (free, freed) = tokio::sync::oneshot::channel::<()>();
            let blocker = tokio::task::spawn_blocking(move || freed.blocking_recv());
            let mut reply = Box::pin(send(&server, "GET", path, Value::Null));
            let polled = futures::poll!(&mut reply);
            assert!(polled.is_pending(), "{path}");
            free.send(()).unwrap();
            blocker.await.unwrap().unwrap();
            assert_eq!(reply.await.0, StatusCode::OK, "{path}");
        }
    });
}
