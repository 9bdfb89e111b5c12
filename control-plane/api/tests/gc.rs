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
use http::Request;
use http_body_util::{BodyExt as _, Full};
use serde_json::{Value, json};
use tokio::runtime::{Builder, Runtime};
use tokio_util::sync::CancellationToken;

/// The timeout of every wait in these tests.
const DEADLINE: Duration = Duration::from_secs(20);

struct Fixture {
    server: Arc<Server>,
    stop: CancellationToken,
    /// The UIDs of the created objects, by name.
    uids: BTreeMap<&'static str, String>,
}

impl Drop for Fixture {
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
struct DecodeCounter(AtomicUsize);

impl Conversion for DecodeCounter {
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

/// The lifecycle controllers on a runtime of their own, so that they run only when the test lets them.
struct Controllers(Option<Runtime>);

impl Controllers {
    fn new(controllers: impl Future<Output = ()> + Send + 'static) -> Self {
        let mut builder = Builder::new_current_thread();
        let runtime = builder.enable_time().event_interval(4).build().unwrap();
        runtime.spawn(controllers);
        Self(Some(runtime))
    }

    /// Runs a few tasks per tick.
    fn run(&self, ticks: usize) {
        let yields = async {
            for _ in 0..ticks {
                tokio::task::yield_now().await;
            }
        };
        let runtime = self.0.as_ref().unwrap();
        std::thread::scope(|scope| scope.spawn(|| runtime.block_on(yields)).join()).unwrap();
    }

    /// Over an in-memory store the controllers yield, but never wait.
    fn run_until_idle(&self) {
        self.run(5000);
    }
}

impl Drop for Controllers {
    fn drop(&mut self) {
        self.0.take().unwrap().shutdown_background();
    }
}

impl Fixture {
    async fn new() -> Self {
        let fixture = Self::without_controllers().await;
        tokio::spawn(fixture.controllers());
        fixture
    }

    async fn with_manual_controllers() -> (Self, Controllers) {
        let fixture = Self::without_controllers().await;
        let controllers = Controllers::new(fixture.controllers());
        controllers.run_until_idle();
        (fixture, controllers)
    }

    fn controllers(&self) -> impl Future<Output = ()> + use<> {
        lifecycle::run(Arc::clone(&self.server), None, self.stop.clone())
    }

    async fn without_controllers() -> Self {
        let server = crate::small::builder()
            .authorizer(Arc::new(crate::small::AllowAll))
            .build();
        server.registry().register([Kind {
            scope: KindScope::Cluster,
            conversion: Some(Arc::new(DecodeCounter::default())),
            ..Kind::new("test.example.io", "v1", "Cluster", "clusters", "cluster")
        }]);
        let stop = CancellationToken::new();
        let fixture = Self {
            server,
            stop,
            uids: BTreeMap::new(),
        };
        for name in ["a", "b"] {
            let namespace = json!({"metadata": {"name": name}});
            fixture.send("POST", "/api/v1/namespaces", &namespace).await;
        }
        fixture
    }

    async fn set(&self, name: &str, field: &str, value: Value) {
        let patch = json!({"metadata": {field: value}});
        let (code, response) = self.send("PATCH", &path(name), &patch).await;
        assert_eq!(code, 200, "{name}: {response}");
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
        let response = self.server.answer(request).await;
        let code = response.status().as_u16();
        let body = response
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

    async fn create(&mut self, name: &'static str, owners: &[Owner]) {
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
        let (code, created) = self.send("POST", collection, &object).await;
        assert_eq!(code, 201, "{name}: {created}");
        let uid = created["metadata"]["uid"].as_str().expect("a uid");
        self.uids.insert(name, uid.to_owned());
    }

    async fn delete(&self, name: &str, policy: &str) {
        let (code, response) = self
            .send("DELETE", &path(name), &json!({"propagationPolicy": policy}))
            .await;
        assert_eq!(code, 200, "{name}: {response}");
    }

    async fn wait_for_deletion(&self, name: &str) {
        let waited = tokio::time::timeout(DEADLINE, async {
            while self.send("GET", &path(name), &Value::Null).await.0 != 404 {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        });
        assert!(waited.await.is_ok(), "{name} was not deleted");
    }

    /// Waits until the garbage collector has processed all earlier objects, by waiting for it to delete a sentinel.
    async fn wait_for_collector(&mut self, sentinel: &'static str) {
        self.create(sentinel, &[("nobody", false)]).await;
        self.wait_for_deletion(sentinel).await;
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
async fn an_object_is_deleted_when_all_its_owners_are() {
    let mut fixture = Fixture::new().await;
    fixture.create("owner", &[]).await;
    fixture.create("all-owner", &[]).await;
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
        fixture.create(name, &owners).await;
    }
    // The first owner never existed, and the second is in another namespace.
    fixture.wait_for_deletion("of-nobody").await;
    fixture.wait_for_deletion("b/elsewhere").await;
    fixture.delete("owner", "Background").await;
    for name in ["owner", "of-one", "owned-by-owned"] {
        fixture.wait_for_deletion(name).await;
    }
    fixture.wait_for_collector("fence").await;
    // Another owner still exists, so only the dangling reference is removed.
    assert_eq!(
        fixture.owners("of-two").await,
        Some(vec!["all-owner".into()])
    );
    assert_eq!(
        fixture.owners("of-cluster").await,
        Some(vec!["all-owner".into()])
    );
    // An owner cannot be resolved if its kind is not served, or if it is namespaced and its dependent is cluster-scoped.
    assert_eq!(
        fixture.owners("of-unserved").await,
        Some(vec!["unserved".into()])
    );
    assert_eq!(
        fixture.owners("all-owned").await,
        Some(vec!["owner".into()])
    );
    fixture.delete("all-owner", "Background").await;
    fixture.wait_for_deletion("of-two").await;
    fixture.wait_for_deletion("of-cluster").await;
}

#[tokio::test]
async fn an_owner_is_matched_by_uid() {
    let mut fixture = Fixture::new().await;
    fixture.create("owner", &[]).await;
    fixture.create("dependent", &[("owner", false)]).await;
    fixture.delete("owner", "Orphan").await;
    fixture.wait_for_deletion("owner").await;
    fixture.create("owner", &[]).await;
    let stale = json!({"metadata": {"ownerReferences": [{"apiVersion": "v1", "kind": "ConfigMap", "name": "owner", "uid": "absent"}]}});
    fixture.send("PATCH", &path("dependent"), &stale).await;
    fixture.wait_for_deletion("dependent").await;
}

#[tokio::test]
async fn orphan_deletion_keeps_dependents() {
    let mut fixture = Fixture::new().await;
    fixture.create("owner", &[]).await;
    fixture.create("other", &[]).await;
    fixture.create("one", &[("owner", true)]).await;
    fixture
        .create("two", &[("owner", false), ("other", false)])
        .await;
    fixture.delete("owner", "Orphan").await;
    fixture.wait_for_deletion("owner").await;
    fixture.wait_for_collector("fence").await;
    assert_eq!(fixture.owners("one").await, Some(vec![]));
    assert_eq!(fixture.owners("two").await, Some(vec!["other".into()]));
}

#[tokio::test]
async fn foreground_deletion_waits_for_blocking_dependents() {
    let mut fixture = Fixture::new().await;
    fixture.create("owner", &[]).await;
    fixture.create("other", &[]).await;
    fixture.create("blocks", &[("owner", true)]).await;
    fixture
        .create("shared", &[("owner", true), ("other", false)])
        .await;
    fixture.create("loose", &[("owner", false)]).await;
    for name in ["blocks", "loose"] {
        let hold = json!({"metadata": {"finalizers": ["x.io/hold"]}});
        fixture.send("PATCH", &path(name), &hold).await;
    }
    fixture.delete("owner", "Foreground").await;
    let (_, owner) = fixture.send("GET", &path("owner"), &Value::Null).await;
    assert_eq!(
        owner["metadata"]["finalizers"],
        json!(["foregroundDeletion"])
    );
    fixture.wait_for_collector("fence").await;
    // A dependent with another owner loses its reference to the deleted owner, and stops blocking it.
    assert_eq!(fixture.owners("shared").await, Some(vec!["other".into()]));
    let (_, blocks) = fixture.send("GET", &path("blocks"), &Value::Null).await;
    assert!(
        blocks["metadata"]["deletionTimestamp"].is_string(),
        "{blocks}"
    );
    assert!(fixture.owners("owner").await.is_some(), "the owner waits");
    let free = json!({"metadata": {"finalizers": null}});
    fixture.send("PATCH", &path("blocks"), &free).await;
    fixture.wait_for_deletion("blocks").await;
    // The owner does not wait for a dependent without `blockOwnerDeletion`.
    fixture.wait_for_deletion("owner").await;
    assert!(fixture.owners("loose").await.is_some());
    fixture.send("PATCH", &path("loose"), &free).await;
    fixture.wait_for_deletion("loose").await;
}

#[tokio::test]
async fn foreground_deletion_cascades() {
    let mut fixture = Fixture::new().await;
    fixture.create("owner", &[]).await;
    fixture.create("child", &[("owner", true)]).await;
    fixture.create("grandchild", &[("child", true)]).await;
    fixture.delete("owner", "Foreground").await;
    for name in ["grandchild", "child", "owner"] {
        fixture.wait_for_deletion(name).await;
    }
}

/// Two objects that own each other must not wait for each other forever.
#[tokio::test]
async fn an_ownership_cycle_does_not_deadlock() {
    let mut fixture = Fixture::new().await;
    fixture.create("one", &[]).await;
    fixture.create("two", &[("one", true)]).await;
    let references = json!({"metadata": {"ownerReferences": fixture.references(&[("two", true)])}});
    fixture.send("PATCH", &path("one"), &references).await;
    fixture.delete("one", "Foreground").await;
    fixture.wait_for_deletion("one").await;
    fixture.wait_for_deletion("two").await;
}

#[tokio::test(start_paused = true)]
async fn an_ownership_cycle_does_not_make_the_collector_spin() {
    for owner in ["all-one", "all-two"] {
        let (mut fixture, controllers) = Fixture::with_manual_controllers().await;
        fixture.create("all-one", &[]).await;
        fixture.create("all-two", &[("all-one", true)]).await;
        let references = fixture.references(&[(owner, true)]);
        fixture.set("all-one", "ownerReferences", references).await;
        fixture.delete("all-one", "Foreground").await;
        fixture.delete("all-two", "Foreground").await;
        controllers.run_until_idle();
        fixture.set("all-one", "ownerReferences", Value::Null).await;
        controllers.run_until_idle();
        assert_eq!(fixture.owners("all-one").await, None, "{owner}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_recreated_namespace_is_not_emptied() {
    let (mut fixture, controllers) = Fixture::with_manual_controllers().await;
    let own = "/api/v1/namespaces/a";
    assert_eq!(fixture.send("DELETE", own, &Value::Null).await.0, 200);
    let forced = Write {
        key: Key::new(Resource::new("", "namespaces"), None, "a"),
        precondition: Precondition::At(fixture.server.store().revision()),
        change: Change::Delete,
    };
    fixture.server.store().commit(vec![forced]).await.unwrap();
    let namespace = json!({"metadata": {"name": "a"}});
    fixture.send("POST", "/api/v1/namespaces", &namespace).await;
    fixture.create("new", &[]).await;
    controllers.run_until_idle();
    assert!(fixture.owners("new").await.is_some());
    let (_, namespace) = fixture.send("GET", own, &Value::Null).await;
    assert_eq!(namespace["spec"]["finalizers"], json!(["kubernetes"]));
}

#[tokio::test(start_paused = true)]
async fn a_dependent_behind_a_backlog_is_not_overlooked() {
    for (policy, waits) in [("Orphan", false), ("Foreground", true)] {
        let (mut fixture, controllers) = Fixture::with_manual_controllers().await;
        fixture.create("all-owner", &[]).await;
        for name in ["one", "two", "three", "four"] {
            fixture.create(name, &[]).await;
        }
        fixture.create("late", &[("all-owner", true)]).await;
        fixture
            .set("late", "finalizers", json!(["x.io/hold"]))
            .await;
        fixture.delete("all-owner", policy).await;
        controllers.run_until_idle();
        assert_eq!(
            fixture.owners("all-owner").await.is_some(),
            waits,
            "{policy}"
        );
        let owners = fixture.owners("late").await.expect("the dependent");
        assert_eq!(owners.len(), usize::from(waits), "{policy}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_owner_is_not_decoded_once_for_each_reference_to_its_name() {
    let (mut fixture, controllers) = Fixture::with_manual_controllers().await;
    fixture.create("all-owner", &[]).await;
    fixture.create("many", &[]).await;
    let mut references = fixture.references(&[("all-owner", false); 300]);
    for index in 1..300_usize {
        references[index]["uid"] = index.to_string().into();
    }
    fixture.set("many", "ownerReferences", references).await;
    controllers.run_until_idle();
    assert_eq!(fixture.owners("many").await, Some(vec!["all-owner".into()]));
}

#[tokio::test(start_paused = true)]
async fn an_owner_does_not_wait_for_a_dependent_with_another_owner() {
    let (mut fixture, controllers) = Fixture::with_manual_controllers().await;
    fixture.create("owner", &[]).await;
    fixture.create("other", &[]).await;
    let owners = [("owner", true), ("other", false)];
    fixture.create("shared", &owners).await;
    controllers.run_until_idle();
    fixture.delete("owner", "Foreground").await;
    controllers.run_until_idle();
    assert_eq!(fixture.owners("owner").await, None);
}

#[tokio::test(start_paused = true)]
async fn an_owner_does_not_wait_for_a_dependent_that_stopped_blocking() {
    for remaining in [vec![], vec![("owner", false)]] {
        let (mut fixture, controllers) = Fixture::with_manual_controllers().await;
        fixture.create("owner", &[]).await;
        fixture.create("held", &[("owner", true)]).await;
        fixture
            .set("held", "finalizers", json!(["x.io/hold"]))
            .await;
        fixture.delete("owner", "Foreground").await;
        controllers.run_until_idle();
        assert!(fixture.owners("owner").await.is_some());
        let references = fixture.references(&remaining);
        fixture.set("held", "ownerReferences", references).await;
        controllers.run_until_idle();
        assert_eq!(fixture.owners("owner").await, None, "{remaining:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_deletion_missed_by_a_lagging_watch_still_cascades() {
    let (mut fixture, controllers) = Fixture::with_manual_controllers().await;
    fixture.create("all-owner", &[]).await;
    fixture.create("left", &[("all-owner", false)]).await;
    controllers.run_until_idle();
    let store = fixture.server.store();
    let table = fixture.server.registry().table();
    let kind = table.find_kind("test.example.io", "Cluster").unwrap();
    let key = Key::new(kind.resource(), None, "all-owner");
    let owner = fixture
        .send("GET", &path("all-owner"), &Value::Null)
        .await
        .1;
    let body = evenkeel_api::encode(&owner, kind);
    // Overflow the watcher's event buffer.
    for _ in 0..10_000 {
        store.renew(&key, body.clone()).unwrap();
    }
    fixture.delete("all-owner", "Background").await;
    controllers.run_until_idle();
    assert_eq!(fixture.owners("left").await, None);
}

#[tokio::test(start_paused = true)]
async fn renewals_do_not_overrun_the_watch_during_a_resync() {
    let (mut fixture, controllers) = Fixture::with_manual_controllers().await;
    fixture.create("owner", &[]).await;
    controllers.run_until_idle();
    let references = fixture.references(&[("owner", false)]);
    for number in 0..3000 {
        let map =
            json!({"metadata": {"name": format!("m{number}"), "ownerReferences": references}});
        let (code, _) = fixture
            .send("POST", "/api/v1/namespaces/a/configmaps", &map)
            .await;
        assert_eq!(code, 201);
    }
    let store = fixture.server.store();
    let table = fixture.server.registry().table();
    let kind = table.find_kind("", "ConfigMap").unwrap();
    let key = Key::new(kind.resource(), Some("a"), "owner");
    let owner = fixture.send("GET", &path("owner"), &Value::Null).await.1;
    let body = evenkeel_api::encode(&owner, kind);
    controllers.run_until_idle();
    let watchers = store.statistics().watchers;
    // The lost events force a full resync.
    for _ in 0..10_000 {
        store.renew(&key, body.clone()).unwrap();
    }
    for _ in 0..200 {
        controllers.run(1);
        for _ in 0..400 {
            store.renew(&key, body.clone()).unwrap();
        }
        assert_eq!(store.statistics().watchers, watchers);
    }
}
