//! Fixtures and helpers for the store tests.
#![allow(dead_code, reason = "each test file uses a part")]

#[cfg(feature = "etcd")]
pub mod etcd;
pub mod homes;

use std::{collections::BTreeMap, path::Path, time::Duration};

use evenkeel_store::{
    Attributes, Body, Change, Event, Key, Keyring, ListQuery, Precondition, Resource, Revision,
    Scope, Store, StoreOptions, Watch, Write,
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

pub fn pods() -> Resource {
    Resource::new("", "pods")
}

pub fn leases() -> Resource {
    Resource::new("coordination.k8s.io", "leases")
}

pub fn key(namespace: &str, name: &str) -> Key {
    Key::new(pods(), Some(namespace), name)
}

pub fn lease(name: &str) -> Key {
    Key::new(leases(), Some("karmada-cluster"), name)
}

/// Returns an encoded Pod with a `value` field.
pub fn body(name: &str, value: &str) -> Body {
    let before = r#"{"apiVersion":"v1","kind":"Pod","metadata":{"#;
    let json = format!(r#"{before}"name":"{name}"}},"value":"{value}"}}"#);
    Body {
        json: json.into_bytes(),
        version_at: before.len(),
        attributes: Attributes::default(),
    }
}

pub fn put(key: &Key, precondition: Precondition, value: &str) -> Write {
    Write {
        key: key.clone(),
        precondition,
        change: Change::Put(body(key.name(), value)),
    }
}

pub fn create(key: &Key, value: &str) -> Write {
    put(key, Precondition::Absent, value)
}

pub fn update(key: &Key, at: Revision, value: &str) -> Write {
    put(key, Precondition::At(at), value)
}

pub fn delete(key: &Key, at: Revision) -> Write {
    Write {
        key: key.clone(),
        precondition: Precondition::At(at),
        change: Change::Delete,
    }
}

/// Returns the `value` field of an encoded object.
pub fn value(json: &[u8]) -> String {
    let object: serde_json::Value = serde_json::from_slice(json).expect("stored JSON");
    object["value"].as_str().expect("a value").to_owned()
}

pub fn options() -> StoreOptions {
    StoreOptions::without_attributes()
}

pub fn keyring() -> Keyring {
    Keyring::parse(&Keyring::derive_line(b"test")).expect("a key")
}

/// Writes a backup of a store, and returns its revision.
pub fn back_up(store: &Store, to: &Path) -> Revision {
    let snapshot = store.snapshot();
    let revision = snapshot.revision;
    let file = std::fs::File::create(to).expect("a file");
    evenkeel_store::backup::write(snapshot, store.keyring(), file).expect("a backup");
    revision
}

/// Returns a text of about 20 bytes for each number, which resembles no text with another seed.
pub fn manifest(seed: u64, numbers: usize) -> String {
    let mut rng = StdRng::seed_from_u64(seed);
    let word = |_| format!(r#"\"{:016x}\""#, rng.random::<u64>());
    (0..numbers).map(word).collect()
}

/// Returns the revisions and the value of each Pod.
pub fn contents(store: &Store) -> BTreeMap<Key, (u64, u64, String)> {
    let listing = store.list(&all(), &ListQuery::default(), &|_| true);
    let objects = listing.expect("a listing").objects.into_iter();
    let state = |pod: &evenkeel_store::Object| (pod.created.0, pod.revision.0, value(&pod.json));
    objects.map(|pod| (pod.key.clone(), state(&pod))).collect()
}

pub fn contains(bytes: &[u8], text: &str) -> bool {
    bytes
        .windows(text.len())
        .any(|window| window == text.as_bytes())
}

pub fn all() -> Scope {
    Scope::all(pods())
}

/// Creates an object and returns its revision.
pub async fn commit_create(store: &Store, key: &Key, value: &str) -> Revision {
    commit_one(store, create(key, value)).await
}

pub async fn commit_one(store: &Store, write: Write) -> Revision {
    store.commit(vec![write]).await.expect("a commit")[0].revision
}

/// Returns the next event. Panics if none arrives within 10 s.
pub async fn next(watch: &mut Watch) -> Event {
    tokio::time::timeout(Duration::from_secs(10), watch.next())
        .await
        .expect("an event in time")
        .expect("an open watch")
        .expect("no lag")
}

/// Formats the kind, path and value of an event for comparison.
pub fn describe_event(event: &Event) -> String {
    format!(
        "{:?} {} {}",
        event.kind,
        event.object.key.path,
        value(&event.object.json)
    )
}
