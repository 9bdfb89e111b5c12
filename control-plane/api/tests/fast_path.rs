//! The fast path for applies and merge patches must give the same result as the full path, which a dry run always takes.

use std::sync::Arc;

use bytes::Bytes;
use evenkeel_api::Server;
use http::{Request, StatusCode};
use http_body_util::{BodyExt as _, Full};
use proptest::{prelude::*, sample::select};
use serde_json::{Value, json};

const WIDGET: &str = "/apis/test.example.io/v1/namespaces/a/widgets/w";
const APPLY: &str = "application/apply-patch+yaml";
const MERGE: &str = "application/merge-patch+json";

async fn patch(server: &Arc<Server>, path: &str, type_: &str, body: &Value) -> (StatusCode, Value) {
    let request = Request::patch(path).header("content-type", type_);
    let request = request.body(Full::new(Bytes::from(body.to_string())));
    let (head, body) = server.answer(request.unwrap()).await.into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    (head.status, serde_json::from_slice(&body).unwrap())
}

/// Removes the resourceVersion and the managedFields times, which differ between any two requests.
fn normalize(mut object: Value) -> Value {
    object["metadata"]["resourceVersion"].take();
    if let Some(owners) = object["metadata"]["managedFields"].as_array_mut() {
        for owner in owners.iter_mut() {
            owner["time"].take();
        }
        owners.sort_by_key(Value::to_string);
    }
    object
}

fn widget(fields: &Value) -> Value {
    let mut object =
        json!({"apiVersion": "test.example.io/v1", "kind": "Widget", "spec": {"size": "small"}});
    for (name, value) in fields.as_object().unwrap() {
        object[name] = value.clone();
    }
    object["metadata"]["name"] = "w".into();
    object
}

/// Generates the path, content type and body of a patch request.
fn write() -> impl Strategy<Value = (String, &'static str, Value)> {
    let forged =
        json!({"manager": "x", "operation": "Update", "fieldsType": "FieldsV1", "fieldsV1": "{\""});
    let bodies = vec![
        json!({}),
        json!({"spec": {"size": "large", "a\"\\\n": {"é": 1}}}),
        json!({"spec": {"size": "medium", "a\"\\\n": {"é": 2}}}),
        json!({"spec": {"size": "none of them"}}),
        json!({"metadata": {"finalizers": ["a.io/b", "a.io/a"], "labels": {"a": "b"}}}),
        json!({"metadata": {"labels": 1}}),
        json!({"metadata": {"managedFields": [forged]}}),
        json!({"status": {"apiEnablements": [{"a": 1}]}}),
        json!({"status": {"apiEnablements": [{"a": 1}], "n": 1}}),
        json!({"status": {"apiEnablements": "}"}}),
        json!({"status": {"apiEnablements": null}}),
        json!({"status": {"n": 2}}),
        json!({"status": {"n": null}}),
        json!({"status": null}),
    ];
    let kinds = vec![
        (APPLY, ""),
        (APPLY, "&force=true"),
        (MERGE, ""),
        (MERGE, ""),
    ];
    (select(bodies), select(kinds), "(/status)?", "[ab]").prop_map(
        |(body, (type_, force), subresource, manager)| {
            let body = if type_ == APPLY { widget(&body) } else { body };
            (
                format!("{WIDGET}{subresource}?fieldManager={manager}{force}"),
                type_,
                body,
            )
        },
    )
}

#[expect(
    clippy::disallowed_methods,
    reason = "the server stamps field managers with the wall clock"
)]
fn current_second() -> i64 {
    jiff::Timestamp::now().as_second()
}

#[tokio::main(flavor = "current_thread")]
async fn run(writes: Vec<(String, &str, Value)>) {
    let server = crate::small::builder()
        .authorizer(Arc::new(crate::small::AllowAll))
        .build();
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "a"}});
    patch(
        &server,
        "/api/v1/namespaces/a?fieldManager=a",
        APPLY,
        &namespace,
    )
    .await;
    let (code, mut last) = patch(
        &server,
        &format!("{WIDGET}?fieldManager=a"),
        APPLY,
        &widget(&json!({})),
    )
    .await;
    assert_eq!(code, StatusCode::CREATED);
    for (path, type_, body) in writes {
        let second = current_second();
        let (expected_code, full) =
            patch(&server, &format!("{path}&dryRun=All"), type_, &body).await;
        let (code, fast) = patch(&server, &path, type_, &body).await;
        assert_eq!(
            (code, normalize(fast.clone())),
            (expected_code, normalize(full.clone()))
        );
        // In another second than its dry run, a write can give a field manager a new time.
        if full == last && current_second() == second {
            assert_eq!(fast, last, "a no-op must not be stored");
        }
        if code.is_success() {
            last = fast;
        }
    }
}

proptest! {
    #[test]
    fn the_fast_path_has_the_result_of_the_full_path(writes in prop::collection::vec(write(), 1..24)) {
        run(writes);
    }
}
