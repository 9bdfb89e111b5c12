//! Tests of garbage collection: which objects are deleted, and which owner references the others keep.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use evenkeel_api::{
    Server,
    kind::{Conversion, Kind, KindScope},
    lifecycle,
    schema::TypeRef,
};
use evenkeel_store::{Change, Key, Precondition, Resource, Write};
use futures::{FutureExt as _, future::BoxFuture};
use http::Request;
use http_body_util::{BodyExt as _, Full};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

/// The timeout of every wait in these tests.
const DEADLINE: Duration = Duration::from_secs(20);

struct World {
    server: Arc<Server>,
    stop: CancellationToken,
    /// The UIDs of the created objects, by name.
    uids: BTreeMap<&'static str, String>,
}

impl Drop for World {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

/// An owner reference: the owner's name and `blockOwnerDeletion`.
type Owner = (&'static str, bool);

fn path(name: &str) -> String {
    match name.split_once('/') {
        // Names that start with `all-` are cluster-scoped.
        None if name.starts_with("all-") => format!("/apis/test.example.io/v1/clusters/{name}"),
        None => format!("/api/v1/namespaces/a/configmaps/{name}"),
        Some((namespace, name)) => format!("/api/v1/namespaces/{namespace}/configmaps/{name}"),
    }
}

/// A conversion that fails the test if Clusters are decoded more often than any test needs.
#[derive(Default)]
struct Reads(AtomicUsize);

impl Conversion for Reads {
    fn storage_version(&self) -> &'static str {
        "test.example.io/v1"
    }

    fn changes_what_is_read(&self) -> bool {
        true
    }

    fn store(&self, _: &mut Value) {}

    fn read(&self, _: &mut Value) {
        let reads = self.0.fetch_add(1, Ordering::Relaxed);
        assert!(reads < 200, "clusters are decoded over and over");
    }

    fn merge_schema(&self, _: &str) -> Option<TypeRef> {
        None
    }
}

/// The lifecycle controllers, which run only while the test polls them.
struct Controllers(BoxFuture<'static, ()>);

impl Controllers {
    /// Polls the controllers until they are idle. Over an in-memory store they yield, but never wait.
    async fn turn(&mut self) {
        for _ in 0..100 {
            assert!(self.0.as_mut().now_or_never().is_none());
            tokio::task::yield_now().await;
        }
    }
}

impl World {
    async fn new() -> Self {
        let (world, controllers) = Self::in_turns().await;
        tokio::spawn(controllers.0);
        world
    }

    async fn in_turns() -> (Self, Controllers) {
        let server = crate::small::builder()
            .authorizer(Arc::new(crate::small::AllowAll))
            .build();
        server.registry().register([Kind {
            scope: KindScope::Cluster,
            conversion: Some(Arc::new(Reads::default())),
            ..Kind::new("test.example.io", "v1", "Cluster", "clusters", "cluster")
        }]);
        let stop = CancellationToken::new();
        let running = lifecycle::run(Arc::clone(&server), None, stop.clone());
        let mut controllers = Controllers(running.boxed());
        let world = Self {
            server,
            stop,
            uids: BTreeMap::new(),
        };
        for name in ["a", "b"] {
            let namespace = json!({"metadata": {"name": name}});
            world.send("POST", "/api/v1/namespaces", &namespace).await;
        }
        controllers.turn().await;
        (world, controllers)
    }

    async fn set(&self, name: &str, field: &str, value: Value) {
        let patch = json!({"metadata": {field: value}});
        let (code, answer) = self.send("PATCH", &path(name), &patch).await;
        assert_eq!(code, 200, "{name}: {answer}");
    }

    async fn send(&self, method: &str, path: &str, body: &Value) -> (u16, Value) {
        let text = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(
                "content-type",
                if method == "PATCH" {
                    "application/merge-patch+json"
                } else {
                    "application/json"
                },
            )
            .body(Full::new(Bytes::from(text)))
            .expect("a request");
        let answer = self.server.answer(request).await;
        let code = answer.status().as_u16();
        let body = answer
            .into_body()
            .collect()
            .await
            .expect("a body")
            .to_bytes();
        (code, serde_json::from_slice(&body).unwrap_or_default())
    }

    fn references(&self, owners: &[Owner]) -> Value {
        let references = owners.iter().map(|(owner, blocks)| {
            let name = owner.rsplit('/').next().unwrap_or(owner);
            let (version, kind) = match *owner {
                "unserved" => ("absent.example.io/v1", "Thing"),
                owner if owner.starts_with("all-") => ("test.example.io/v1", "Cluster"),
                _ => ("v1", "ConfigMap"),
            };
            let uid = self.uids.get(owner).map_or("absent", String::as_str);
            json!({"apiVersion": version, "kind": kind, "name": name, "uid": uid, "blockOwnerDeletion": blocks})
        });
        references.collect()
    }

    async fn make(&mut self, name: &'static str, owners: &[Owner]) {
        let path = path(name);
        let (collection, own) = path.rsplit_once('/').expect("a collection");
        let kind = if name.starts_with("all-") {
            ("test.example.io/v1", "Cluster")
        } else {
            ("v1", "ConfigMap")
        };
        let object = json!({
            "apiVersion": kind.0, "kind": kind.1, "metadata": {"name": own, "ownerReferences": self.references(owners)},
        });
        let (code, made) = self.send("POST", collection, &object).await;
        assert_eq!(code, 201, "{name}: {made}");
        let uid = made["metadata"]["uid"].as_str().expect("a uid");
        self.uids.insert(name, uid.to_owned());
    }

    async fn delete(&self, name: &str, policy: &str) {
        let (code, answer) = self
            .send("DELETE", &path(name), &json!({"propagationPolicy": policy}))
            .await;
        assert_eq!(code, 200, "{name}: {answer}");
    }

    async fn goes(&self, name: &str) {
        let waited = tokio::time::timeout(DEADLINE, async {
            while self.send("GET", &path(name), &Value::Null).await.0 != 404 {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        });
        assert!(waited.await.is_ok(), "{name} was not deleted");
    }

    /// Waits until the garbage collector has processed all earlier objects, by waiting for it to delete a sentinel.
    async fn settled(&mut self, last: &'static str) {
        self.make(last, &[("nobody", false)]).await;
        self.goes(last).await;
    }

    /// Returns the names of an object's owners, or `None` if the object does not exist.
    async fn owners(&self, name: &str) -> Option<Vec<String>> {
        let (code, object) = self.send("GET", &path(name), &Value::Null).await;
        let references = object["metadata"]["ownerReferences"]
            .as_array()
            .into_iter()
            .flatten();
        let names = references.map(|owner| owner["name"].as_str().unwrap_or_default().to_owned());
        (code == 200).then(|| names.collect())
    }
}

#[tokio::test]
async fn an_object_whose_owners_are_all_gone_goes() {
    let mut world = World::new().await;
    world.make("owner", &[]).await;
    world.make("all-owner", &[]).await;
    for (name, owners) in [
        ("of-one", vec![("owner", false)]),
        ("of-two", vec![("owner", false), ("all-owner", false)]),
        ("of-cluster", vec![("all-owner", true)]),
        ("of-nobody", vec![("nobody", false)]),
        ("b/elsewhere", vec![("owner", false)]),
        ("of-unserved", vec![("unserved", false)]),
        ("all-owned", vec![("owner", false)]),
        ("owned-by-owned", vec![("of-one", false)]),
    ] {
        world.make(name, &owners).await;
    }
    // The first owner never existed, and the second is in another namespace.
    world.goes("of-nobody").await;
    world.goes("b/elsewhere").await;
    world.delete("owner", "Background").await;
    for name in ["owner", "of-one", "owned-by-owned"] {
        world.goes(name).await;
    }
    world.settled("fence").await;
    // Another owner still exists, so only the dangling reference is removed.
    assert_eq!(world.owners("of-two").await, Some(vec!["all-owner".into()]));
    assert_eq!(
        world.owners("of-cluster").await,
        Some(vec!["all-owner".into()])
    );
    // An owner cannot be resolved if its kind is not served, or if it is namespaced and its dependent is cluster-scoped.
    assert_eq!(
        world.owners("of-unserved").await,
        Some(vec!["unserved".into()])
    );
    assert_eq!(world.owners("all-owned").await, Some(vec!["owner".into()]));
    world.delete("all-owner", "Background").await;
    world.goes("of-two").await;
    world.goes("of-cluster").await;
}

#[tokio::test]
async fn a_namesake_is_no_owner() {
    let mut world = World::new().await;
    world.make("owner", &[]).await;
    world.make("dependent", &[("owner", false)]).await;
    world.delete("owner", "Orphan").await;
    world.goes("owner").await;
    world.make("owner", &[]).await;
    let stale = json!({"metadata": {"ownerReferences": [{"apiVersion": "v1", "kind": "ConfigMap", "name": "owner", "uid": "absent"}]}});
    world.send("PATCH", &path("dependent"), &stale).await;
    world.goes("dependent").await;
}

#[tokio::test]
async fn orphans_stay_without_their_owner() {
    let mut world = World::new().await;
    world.make("owner", &[]).await;
    world.make("other", &[]).await;
    world.make("one", &[("owner", true)]).await;
    world
        .make("two", &[("owner", false), ("other", false)])
        .await;
    world.delete("owner", "Orphan").await;
    world.goes("owner").await;
    world.settled("fence").await;
    assert_eq!(world.owners("one").await, Some(vec![]));
    assert_eq!(world.owners("two").await, Some(vec!["other".into()]));
}

#[tokio::test]
async fn in_the_foreground_an_owner_waits_for_those_that_block_it() {
    let mut world = World::new().await;
    world.make("owner", &[]).await;
    world.make("other", &[]).await;
    world.make("blocks", &[("owner", true)]).await;
    world
        .make("shared", &[("owner", true), ("other", false)])
        .await;
    world.make("loose", &[("owner", false)]).await;
    for name in ["blocks", "loose"] {
        let hold = json!({"metadata": {"finalizers": ["x.io/hold"]}});
        world.send("PATCH", &path(name), &hold).await;
    }
    world.delete("owner", "Foreground").await;
    let (_, owner) = world.send("GET", &path("owner"), &Value::Null).await;
    assert_eq!(
        owner["metadata"]["finalizers"],
        json!(["foregroundDeletion"])
    );
    world.settled("fence").await;
    // A dependent with another owner loses its reference to the deleted owner, and stops blocking it.
    assert_eq!(world.owners("shared").await, Some(vec!["other".into()]));
    let (_, blocks) = world.send("GET", &path("blocks"), &Value::Null).await;
    assert!(
        blocks["metadata"]["deletionTimestamp"].is_string(),
        "{blocks}"
    );
    assert!(world.owners("owner").await.is_some(), "the owner waits");
    let free = json!({"metadata": {"finalizers": null}});
    world.send("PATCH", &path("blocks"), &free).await;
    world.goes("blocks").await;
    // The owner does not wait for a dependent without `blockOwnerDeletion`.
    world.goes("owner").await;
    assert!(world.owners("loose").await.is_some());
    world.send("PATCH", &path("loose"), &free).await;
    world.goes("loose").await;
}

#[tokio::test]
async fn what_its_dependents_own_goes_in_the_foreground_too() {
    let mut world = World::new().await;
    world.make("owner", &[]).await;
    world.make("child", &[("owner", true)]).await;
    world.make("grandchild", &[("child", true)]).await;
    world.delete("owner", "Foreground").await;
    for name in ["grandchild", "child", "owner"] {
        world.goes(name).await;
    }
}

/// Two objects that own each other must not wait for each other forever.
#[tokio::test]
async fn owners_in_a_circle_do_not_wait_for_each_other() {
    let mut world = World::new().await;
    world.make("one", &[]).await;
    world.make("two", &[("one", true)]).await;
    let references = json!({"metadata": {"ownerReferences": world.references(&[("two", true)])}});
    world.send("PATCH", &path("one"), &references).await;
    world.delete("one", "Foreground").await;
    world.goes("one").await;
    world.goes("two").await;
}

#[tokio::test(start_paused = true)]
async fn a_circle_in_the_foreground_does_not_make_the_collector_spin() {
    for owner in ["all-one", "all-two"] {
        let (mut world, mut controllers) = World::in_turns().await;
        world.make("all-one", &[]).await;
        world.make("all-two", &[("all-one", true)]).await;
        let references = world.references(&[(owner, true)]);
        world.set("all-one", "ownerReferences", references).await;
        world.delete("all-one", "Foreground").await;
        world.delete("all-two", "Foreground").await;
        controllers.turn().await;
        world.set("all-one", "ownerReferences", Value::Null).await;
        controllers.turn().await;
        assert_eq!(world.owners("all-one").await, None, "{owner}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_namespace_that_was_made_anew_is_not_emptied() {
    let (mut world, mut controllers) = World::in_turns().await;
    let own = "/api/v1/namespaces/a";
    assert_eq!(world.send("DELETE", own, &Value::Null).await.0, 200);
    let forced = Write {
        key: Key::new(Resource::new("", "namespaces"), None, "a"),
        precondition: Precondition::At(world.server.store().revision()),
        change: Change::Delete,
    };
    world.server.store().commit(vec![forced]).await.unwrap();
    let namespace = json!({"metadata": {"name": "a"}});
    world.send("POST", "/api/v1/namespaces", &namespace).await;
    world.make("new", &[]).await;
    controllers.turn().await;
    assert!(world.owners("new").await.is_some());
    let (_, namespace) = world.send("GET", own, &Value::Null).await;
    assert_eq!(namespace["spec"]["finalizers"], json!(["kubernetes"]));
}

#[tokio::test(start_paused = true)]
async fn a_dependent_behind_a_backlog_is_not_overlooked() {
    for (policy, waits) in [("Orphan", false), ("Foreground", true)] {
        let (mut world, mut controllers) = World::in_turns().await;
        world.make("all-owner", &[]).await;
        for name in ["one", "two", "three", "four"] {
            world.make(name, &[]).await;
        }
        world.make("late", &[("all-owner", true)]).await;
        world.set("late", "finalizers", json!(["x.io/hold"])).await;
        world.delete("all-owner", policy).await;
        controllers.turn().await;
        assert_eq!(world.owners("all-owner").await.is_some(), waits, "{policy}");
        let owners = world.owners("late").await.expect("the dependent");
        assert_eq!(owners.len(), usize::from(waits), "{policy}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_owner_is_not_decoded_once_for_each_reference_to_its_name() {
    let (mut world, mut controllers) = World::in_turns().await;
    world.make("all-owner", &[]).await;
    world.make("many", &[]).await;
    let mut references = world.references(&[("all-owner", false); 300]);
    for place in 1..300_usize {
        references[place]["uid"] = place.to_string().into();
    }
    world.set("many", "ownerReferences", references).await;
    controllers.turn().await;
    assert_eq!(world.owners("many").await, Some(vec!["all-owner".into()]));
}

#[tokio::test(start_paused = true)]
async fn an_owner_does_not_wait_for_a_dependent_that_was_left_to_another() {
    let (mut world, mut controllers) = World::in_turns().await;
    world.make("owner", &[]).await;
    world.make("other", &[]).await;
    let owners = [("owner", true), ("other", false)];
    world.make("shared", &owners).await;
    controllers.turn().await;
    world.delete("owner", "Foreground").await;
    controllers.turn().await;
    assert_eq!(world.owners("owner").await, None);
}

#[tokio::test(start_paused = true)]
async fn an_owner_does_not_wait_for_a_dependent_that_stopped_to_block() {
    for left in [vec![], vec![("owner", false)]] {
        let (mut world, mut controllers) = World::in_turns().await;
        world.make("owner", &[]).await;
        world.make("held", &[("owner", true)]).await;
        world.set("held", "finalizers", json!(["x.io/hold"])).await;
        world.delete("owner", "Foreground").await;
        controllers.turn().await;
        assert!(world.owners("owner").await.is_some());
        let references = world.references(&left);
        world.set("held", "ownerReferences", references).await;
        controllers.turn().await;
        assert_eq!(world.owners("owner").await, None, "{left:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_end_that_a_slow_watch_lost_leaves_no_dependent_behind() {
    let (mut world, mut controllers) = World::in_turns().await;
    world.make("all-owner", &[]).await;
    world.make("left", &[("all-owner", false)]).await;
    controllers.turn().await;
    let store = world.server.store();
    let table = world.server.registry().table();
    let kind = table.find_kind("test.example.io", "Cluster").unwrap();
    let key = Key::new(kind.resource(), None, "all-owner");
    let owner = world.send("GET", &path("all-owner"), &Value::Null).await.1;
    let body = evenkeel_api::encode(&owner, kind);
    // Overflow the watcher's event buffer.
    for _ in 0..10_000 {
        store.renew(&key, body.clone()).unwrap();
    }
    world.delete("all-owner", "Background").await;
    controllers.turn().await;
    assert_eq!(world.owners("left").await, None);
}

#[tokio::test(start_paused = true)]
async fn renewals_do_not_overrun_the_watch_during_a_long_pass() {
    let (mut world, mut controllers) = World::in_turns().await;
    world.make("owner", &[]).await;
    controllers.turn().await;
    let references = world.references(&[("owner", false)]);
    for number in 0..3000 {
        let map =
            json!({"metadata": {"name": format!("m{number}"), "ownerReferences": references}});
        let (code, _) = world
            .send("POST", "/api/v1/namespaces/a/configmaps", &map)
            .await;
        assert_eq!(code, 201);
    }
    let store = world.server.store();
    let table = world.server.registry().table();
    let kind = table.find_kind("", "ConfigMap").unwrap();
    let key = Key::new(kind.resource(), Some("a"), "owner");
    let owner = world.send("GET", &path("owner"), &Value::Null).await.1;
    let body = evenkeel_api::encode(&owner, kind);
    controllers.turn().await;
    let watchers = store.statistics().watchers;
    // The lost events force a full resync.
    for _ in 0..10_000 {
        store.renew(&key, body.clone()).unwrap();
    }
    for _ in 0..200 {
        assert!(controllers.0.as_mut().now_or_never().is_none());
        tokio::task::yield_now().await;
        for _ in 0..400 {
            store.renew(&key, body.clone()).unwrap();
        }
        assert_eq!(store.statistics().watchers, watchers);
    }
}
