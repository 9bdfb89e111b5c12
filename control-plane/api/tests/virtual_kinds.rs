//! Tests of virtual kinds, whose objects are computed from stored objects when they are read.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use evenkeel_api::{
    Server, attributes_of,
    kind::{ChangeTracker, Kind, Registry, Storage, VirtualResource},
    server::body::Body,
};
use evenkeel_store::{Object, Resource, Store, StoreOptions};
use http::{Request, header};
use http_body_util::{BodyExt as _, Full};
use parking_lot::Mutex;
use serde_json::{Value, json};

/// A virtual kind with one Note, named `map.key`, for each entry of a ConfigMap's data.
#[derive(Default)]
struct Notes {
    /// An optional input from outside the store, which appears in every Note.
    mood: Option<Arc<Mood>>,
}

#[derive(Default)]
struct Mood {
    word: Mutex<&'static str>,
    changes: ChangeTracker,
}

impl Mood {
    fn set(&self, word: &'static str) {
        *self.word.lock() = word;
        self.changes.all_changed();
    }
}

impl VirtualResource for Notes {
    fn source(&self) -> Resource {
        Resource::new("", "configmaps")
    }

    fn source_name<'n>(&self, name: &'n str) -> &'n str {
        name.split_once('.').map_or(name, |(map, _)| map)
    }

    fn derive(&self, source: &Object) -> Vec<Value> {
        let map: Value = serde_json::from_slice(&source.json).expect("a stored object is JSON");
        let entries = map["data"].as_object().into_iter().flatten();
        entries
            .map(|(key, text)| {
                json!({
                    "metadata": {"name": format!("{}.{key}", source.key.name()), "labels": {"key": key}},
                    "text": text,
                    "mood": self.mood.as_ref().map(|mood| *mood.word.lock()),
                })
            })
            .collect()
    }

    fn surroundings(&self) -> Option<&ChangeTracker> {
        self.mood.as_ref().map(|mood| &mood.changes)
    }
}

fn server(notes: Notes) -> Arc<Server> {
    let mut kinds = crate::small::kinds();
    kinds.push(Kind {
        storage: Storage::Derived(Arc::new(notes)),
        ..Kind::new("test.example.io", "v1", "Note", "notes", "note")
    });
    let options = StoreOptions::new(attributes_of(&kinds));
    let registry = Arc::new(Registry::new(kinds));
    Server::builder(Store::in_memory(options), registry)
        .authorizer(Arc::new(crate::small::AllowAll))
        .build()
}

async fn send(server: &Arc<Server>, method: &str, path: &str, body: &Value) -> (u16, Value) {
    let request = Request::builder()
        .method(method)
        .uri(path)
        .header(header::CONTENT_TYPE, "application/json")
        .body(Full::new(Bytes::from(body.to_string())));
    let response = server.answer(request.expect("a request")).await;
    let code = response.status().as_u16();
    let body = response.into_body().collect().await.expect("a body");
    (
        code,
        serde_json::from_slice(&body.to_bytes()).unwrap_or_default(),
    )
}

async fn write(server: &Arc<Server>, method: &str, path: &str, body: Value) {
    let (code, response) = send(server, method, path, &body).await;
    assert!(code < 300, "{method} {path}: {response}");
}

const CONFIG_MAPS: &str = "/api/v1/namespaces/a/configmaps";
const NOTES: &str = "/apis/test.example.io/v1/namespaces/a/notes";

async fn populated_server(notes: Notes) -> Arc<Server> {
    let server = server(notes);
    let namespace = json!({"metadata": {"name": "a"}});
    write(&server, "POST", "/api/v1/namespaces", namespace).await;
    let map = json!({"metadata": {"name": "m"}, "data": {"x": "1", "y": "2"}});
    write(&server, "POST", CONFIG_MAPS, map).await;
    server
}

fn names(list: &Value) -> Vec<&str> {
    let items = list["items"].as_array().expect("items");
    items
        .iter()
        .map(|item| item["metadata"]["name"].as_str().expect("a name"))
        .collect()
}

#[tokio::test]
async fn virtual_objects_are_read_only() {
    let server = populated_server(Notes::default()).await;
    let (code, note) = send(&server, "GET", &format!("{NOTES}/m.x"), &Value::Null).await;
    assert_eq!((code, &note["text"]), (200, &json!("1")));
    assert_eq!(note["kind"], "Note");
    assert_eq!(note["metadata"]["namespace"], "a");
    let (_, map) = send(&server, "GET", &format!("{CONFIG_MAPS}/m"), &Value::Null).await;
    assert_eq!(
        note["metadata"]["resourceVersion"],
        map["metadata"]["resourceVersion"]
    );
    for (path, expected) in [
        (NOTES.to_owned(), vec!["m.x", "m.y"]),
        ("/apis/test.example.io/v1/notes".into(), vec!["m.x", "m.y"]),
        (format!("{NOTES}?labelSelector=key%3Dy"), vec!["m.y"]),
        (
            format!("{NOTES}?fieldSelector=metadata.name%3Dm.x"),
            vec!["m.x"],
        ),
    ] {
        let (code, list) = send(&server, "GET", &path, &Value::Null).await;
        assert_eq!(code, 200, "{path}: {list}");
        assert_eq!(names(&list), expected, "{path}");
    }
    let table = [
        ("GET", format!("{NOTES}/m.z"), 404),
        ("GET", format!("{NOTES}/n.x"), 404),
        ("POST", NOTES.to_owned(), 405),
        ("PUT", format!("{NOTES}/m.x"), 405),
        ("PATCH", format!("{NOTES}/m.x"), 405),
        ("DELETE", format!("{NOTES}/m.x"), 405),
        ("DELETE", NOTES.to_owned(), 405),
    ];
    for (method, path, expected) in table {
        let (code, response) = send(&server, method, &path, &json!({})).await;
        assert_eq!(code, expected, "{method} {path}: {response}");
    }
    let (_, resources) = send(&server, "GET", "/apis/test.example.io/v1", &Value::Null).await;
    let all = resources["resources"].as_array().expect("resources");
    let notes = all.iter().find(|resource| resource["name"] == "notes");
    assert_eq!(
        notes.expect("notes in discovery")["verbs"],
        json!(["get", "list", "watch"])
    );
}

/// A watch response that is read one event at a time.
struct Events {
    body: Body,
    rest: Vec<u8>,
}

impl Events {
    async fn open(server: &Arc<Server>, query: &str) -> Self {
        let path = format!("{NOTES}?watch=true&{query}");
        let request = Request::builder().uri(path).body(Full::new(Bytes::new()));
        let body = server.answer(request.expect("a request")).await.into_body();
        Self {
            body,
            rest: Vec::new(),
        }
    }

    async fn next(&mut self) -> Value {
        loop {
            if let Some(end) = self.rest.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.rest.drain(..=end).collect();
                return serde_json::from_slice(&line).expect("an event");
            }
            let frame = tokio::time::timeout(Duration::from_secs(20), self.body.frame());
            let frame = frame.await.expect("events in time").expect("no end");
            let data = frame.expect("a frame").into_data().expect("data");
            self.rest.extend_from_slice(&data);
        }
    }

    /// Returns the type and object name of the next `count` events.
    async fn next_summaries(&mut self, count: usize) -> Vec<String> {
        let mut summaries = Vec::new();
        for _ in 0..count {
            let event = self.next().await;
            let name = event["object"]["metadata"]["name"].as_str();
            let type_ = event["type"].as_str().expect("a type");
            summaries.push(format!("{type_} {}", name.expect("a name")));
        }
        summaries
    }
}

#[tokio::test]
async fn a_watch_sees_changes_to_virtual_objects() {
    let server = populated_server(Notes::default()).await;
    let mut watch = Events::open(&server, "labelSelector=key%21%3Dw").await;
    assert_eq!(watch.next_summaries(2).await, ["ADDED m.x", "ADDED m.y"]);
    let begin = server.store().revision();
    let put = async |data: Value| {
        let map = json!({"metadata": {"name": "m"}, "data": data});
        write(&server, "PUT", &format!("{CONFIG_MAPS}/m"), map).await;
    };
    put(json!({"x": "1", "y": "3", "z": "4", "w": "5"})).await;
    assert_eq!(watch.next_summaries(2).await, ["MODIFIED m.y", "ADDED m.z"]);
    put(json!({"x": "1", "z": "4"})).await;
    assert_eq!(watch.next_summaries(1).await, ["DELETED m.y"]);
    // A watch from an earlier resourceVersion receives the net changes since then.
    let mut late = Events::open(&server, &format!("resourceVersion={begin}")).await;
    assert_eq!(late.next_summaries(2).await, ["ADDED m.z", "DELETED m.y"]);
    write(&server, "DELETE", &format!("{CONFIG_MAPS}/m"), json!({})).await;
    assert_eq!(
        watch.next_summaries(2).await,
        ["DELETED m.x", "DELETED m.z"]
    );
    assert_eq!(late.next_summaries(2).await, ["DELETED m.x", "DELETED m.z"]);
}

/// A virtual kind with inputs besides its source can be watched, and watchers see changes to those inputs.
#[tokio::test]
async fn a_watch_sees_changes_to_other_inputs() {
    let mood = Arc::<Mood>::default();
    let notes = Notes {
        mood: Some(Arc::clone(&mood)),
    };
    let server = populated_server(notes).await;
    let (_, list) = send(&server, "GET", NOTES, &Value::Null).await;
    let version = |of: &Value| -> u64 {
        let text = of["metadata"]["resourceVersion"].as_str();
        text.expect("a version").parse().expect("a number")
    };
    let from = format!("resourceVersion={}", version(&list));
    let mut watch = Events::open(&server, &from).await;
    let map = json!({"metadata": {"name": "other"}});
    write(&server, "POST", CONFIG_MAPS, map).await;
    mood.set("merry");
    let event = watch.next().await;
    assert_eq!(
        (&event["type"], &event["object"]["mood"]),
        (&json!("MODIFIED"), &json!("merry"))
    );
    // Informers ignore an update that has the same resourceVersion.
    assert!(version(&event["object"]) > version(&list), "{event}");
    assert_eq!(watch.next_summaries(1).await, ["MODIFIED m.y"]);
    // An unchanged object is not sent again, and a watch that starts later does not miss the change.
    mood.set("merry");
    let mut late = Events::open(&server, &from).await;
    assert_eq!(
        late.next_summaries(2).await,
        ["MODIFIED m.x", "MODIFIED m.y"]
    );
    write(&server, "DELETE", &format!("{CONFIG_MAPS}/m"), json!({})).await;
    assert_eq!(
        watch.next_summaries(2).await,
        ["DELETED m.x", "DELETED m.y"]
    );
}
