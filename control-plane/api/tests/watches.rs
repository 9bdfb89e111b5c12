//! Tests of watches that lag, that have much to send, or that have an extreme timeout or resourceVersion.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use bytes::Bytes;
use evenkeel_api::{Server, attributes_of, kind::Registry, server::body::Body};
use evenkeel_store::{Store, StoreOptions};
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use serde_json::{Value, json};
use tokio::task::JoinSet;

const CONFIG_MAPS: &str = "/api/v1/namespaces/a/configmaps";

async fn send(server: &Arc<Server>, method: &str, path: &str, body: &Value) -> Response<Body> {
    let body = Full::new(Bytes::from(body.to_string()));
    let request = Request::builder().method(method).uri(path).body(body);
    let response = server.answer(request.expect("a request")).await;
    assert!(response.status().is_success(), "{method} {path}");
    response
}

/// A watch that lost events must end with 410 Gone. Otherwise its client would resume without a relist and miss them.
#[tokio::test]
async fn a_lagging_watch_ends_with_410() {
    let registry = Arc::new(Registry::new(crate::small::kinds()));
    let mut options = StoreOptions::new(attributes_of(&crate::small::kinds()));
    options.watcher_events = 3;
    let server = Server::builder(Store::in_memory(options), registry)
        .authorizer(Arc::new(crate::small::AllowAll))
        .build();
    let namespace = json!({"metadata": {"name": "a"}});
    send(&server, "POST", "/api/v1/namespaces", &namespace).await;
    let path = format!("{CONFIG_MAPS}?watch=true&resourceVersion=1");
    let mut watch = send(&server, "GET", &path, &Value::Null).await.into_body();
    for number in 0..10 {
        let map = json!({"metadata": {"name": format!("m{number}")}});
        send(&server, "POST", CONFIG_MAPS, &map).await;
    }
    let mut lines = Vec::new();
    while let Some(frame) = watch.frame().await {
        lines.extend_from_slice(&frame.expect("a frame").into_data().expect("data"));
    }
    let events: Vec<Value> = serde_json::Deserializer::from_slice(&lines)
        .into_iter()
        .collect::<Result<_, _>>()
        .expect("lines of JSON");
    let last = events.last().expect("a final event");
    assert_eq!(last["type"], "ERROR");
    assert_eq!(last["object"]["kind"], "Status");
    assert_eq!(last["object"]["code"], 410);
    assert_eq!(last["object"]["reason"], "Expired");
    assert_eq!(events.len(), 1, "no event may follow a gap: {events:?}");
}

/// Beyond the recent events, and after a restart, the store does not know whether a changed object matched a selector before.
#[tokio::test(start_paused = true)]
async fn a_resumed_watch_ends_with_410_if_an_object_may_have_left_its_selection() {
    let registry = Arc::new(Registry::new(crate::small::kinds()));
    let mut options = StoreOptions::new(attributes_of(&crate::small::kinds()));
    options.ring_events = 0;
    let server = Server::builder(Store::in_memory(options), registry)
        .authorizer(Arc::new(crate::small::AllowAll))
        .build();
    let namespace = json!({"metadata": {"name": "a"}});
    send(&server, "POST", "/api/v1/namespaces", &namespace).await;
    let map = json!({"metadata": {"name": "m", "labels": {"x": "1"}}});
    send(&server, "POST", CONFIG_MAPS, &map).await;
    let (revision, path) = (server.store().revision().0, format!("{CONFIG_MAPS}/m"));
    let unlabelled = json!({"metadata": {"name": "m"}});
    for (method, body, change) in [
        ("PUT", unlabelled, "MODIFIED"),
        ("DELETE", json!({}), "DELETED"),
    ] {
        send(&server, method, &path, &body).await;
        for (selector, expected) in [
            ("labelSelector=x", json!(["ERROR", 410])),
            ("fieldSelector=metadata.name%3Dm", json!([change, null])),
        ] {
            let path = format!(
                "{CONFIG_MAPS}?watch=true&timeoutSeconds=1&resourceVersion={revision}&{selector}"
            );
            let watch = send(&server, "GET", &path, &Value::Null).await.into_body();
            let lines = watch.collect().await.expect("an end").to_bytes();
            let event: Value = serde_json::from_slice(&lines).expect("one line");
            assert_eq!(json!([event["type"], event["object"]["code"]]), expected);
        }
    }
}

/// A `timeoutSeconds` that overflows the clock must not panic the handler.
#[tokio::test]
async fn a_huge_watch_timeout_does_not_panic() {
    let registry = Arc::new(Registry::new(crate::small::kinds()));
    let options = StoreOptions::new(attributes_of(&crate::small::kinds()));
    let server = Server::builder(Store::in_memory(options), registry)
        .authorizer(Arc::new(crate::small::AllowAll))
        .build();
    let namespace = json!({"metadata": {"name": "a"}});
    send(&server, "POST", "/api/v1/namespaces", &namespace).await;
    for seconds in [i64::MAX, i64::MAX / 1_000_000_000] {
        let path =
            format!("{CONFIG_MAPS}?watch=true&allowWatchBookmarks=true&timeoutSeconds={seconds}");
        let mut watch = send(&server, "GET", &path, &Value::Null).await.into_body();
        let name = format!("m{}", seconds % 10);
        send(
            &server,
            "POST",
            CONFIG_MAPS,
            &json!({"metadata": {"name": name}}),
        )
        .await;
        assert!(watch.frame().await.is_some_and(|frame| frame.is_ok()));
    }
}

/// After a restore, a client can hold a resourceVersion from the future. It must get 410 Gone instead of a silent watch.
#[tokio::test(start_paused = true)]
async fn a_watch_from_a_future_revision_ends_with_410() {
    let registry = Arc::new(Registry::new(crate::small::kinds()));
    let options = StoreOptions::new(attributes_of(&crate::small::kinds()));
    let server = Server::builder(Store::in_memory(options), registry)
        .authorizer(Arc::new(crate::small::AllowAll))
        .build();
    let path = format!("{CONFIG_MAPS}?watch=true&resourceVersion=99999999");
    let watch = send(&server, "GET", &path, &Value::Null).await.into_body();
    let lines = watch.collect().await.expect("an end").to_bytes();
    let event: Value = serde_json::from_slice(&lines).expect("one line");
    assert_eq!(event["type"], "ERROR");
    assert_eq!(event["object"]["code"], 410);
}

/// After a restart, all agents may read their Works at once. Their heartbeats must not wait behind that.
#[tokio::test]
async fn long_lists_and_watches_let_other_tasks_run() {
    const MAPS: usize = 40;
    const MAP_BYTES: usize = 50_000;
    let readers = 64 * std::thread::available_parallelism().unwrap().get();
    let server = crate::small::builder()
        .authorizer(Arc::new(crate::small::AllowAll))
        .build();
    let namespace = json!({"metadata": {"name": "a"}});
    send(&server, "POST", "/api/v1/namespaces", &namespace).await;
    for number in 0..MAPS {
        let map = json!({"metadata": {"name": format!("m{number}")}, "data": {"text": "x".repeat(MAP_BYTES)}});
        send(&server, "POST", CONFIG_MAPS, &map).await;
    }
    for query in ["", "?watch=true"] {
        let mut bodies = Vec::new();
        for _ in 0..readers {
            let path = format!("{CONFIG_MAPS}{query}");
            bodies.push(send(&server, "GET", &path, &Value::Null).await.into_body());
        }
        let (sent, mut tasks) = (Arc::new(AtomicUsize::new(0)), JoinSet::new());
        for mut body in bodies {
            let sent = Arc::clone(&sent);
            tasks.spawn(async move {
                let mut left = MAPS * MAP_BYTES;
                while left > 0 {
                    let frame = body.frame().await.unwrap().unwrap();
                    let bytes = frame.into_data().unwrap().len();
                    sent.fetch_add(bytes, Ordering::Relaxed);
                    left = left.saturating_sub(bytes);
                }
            });
        }
        // A heartbeat passes the run queue several times: for its connection, its body and its response.
        let heartbeat = tokio::spawn(async move {
            for _ in 0..10 {
                tokio::spawn(async {}).await.unwrap();
            }
            sent.load(Ordering::Relaxed)
        });
        let share = heartbeat.await.unwrap() as f64 / (readers * MAPS * MAP_BYTES) as f64;
        assert!(share < 0.2, "{share} of {query:?} was sent first");
        tasks.join_all().await;
    }
}
