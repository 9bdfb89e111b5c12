//! The log of the embedded engine: what objects share in it, and what its sweeps leave.

use std::{collections::BTreeMap, path::Path};

use evenkeel_store::{
    Key, ListQuery, Resource, Scope, Store,
    engine::{Engine as _, RangeQuery, embedded::EmbeddedEngine},
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use redb::{ReadableDatabase as _, ReadableTable as _};

use crate::common::*;

/// Returns a text of about 20 bytes for each number, which resembles no text with another seed.
fn manifest(seed: u64, numbers: usize) -> String {
    let mut rng = StdRng::seed_from_u64(seed);
    let word = |_| format!(r#"\"{:016x}\""#, rng.random::<u64>());
    (0..numbers).map(word).collect()
}

async fn open(dir: &Path) -> Store {
    Store::open(dir, options()).await.expect("a store")
}

/// Closes the store, and returns the rows of its log.
async fn rows(store: Store, dir: &Path) -> Vec<Vec<u8>> {
    store.close().await.expect("closed");
    let database = redb::Database::open(dir.join("store.redb")).expect("a database");
    let log = redb::TableDefinition::<u64, &[u8]>::new("log");
    let log = database.begin_read().unwrap().open_table(log).unwrap();
    let rows = log.iter().unwrap();
    rows.map(|row| row.unwrap().1.value().to_vec()).collect()
}

fn contents(store: &Store) -> BTreeMap<Key, (u64, u64, String)> {
    let listing = store.list(&all(), &ListQuery::default(), &|_| true);
    let objects = listing.expect("a listing").objects.into_iter();
    let state = |one: &evenkeel_store::Object| (one.created.0, one.revision.0, value(&one.json));
    objects.map(|one| (one.key.clone(), state(&one))).collect()
}

#[tokio::test]
async fn a_manifest_for_many_clusters_and_the_spec_beside_a_status_are_stored_once() {
    let dir = tempfile::tempdir().expect("a directory");
    let (store, text) = (open(dir.path()).await, manifest(1, 1000));
    for cluster in 0..50 {
        let key = key(&format!("cluster-{cluster}"), "web");
        let mut at = commit_create(&store, &key, &text).await;
        for ready in 0..3 {
            at = commit_one(&store, update(&key, at, &format!("{text} ready {ready}"))).await;
        }
    }
    let written = contents(&store);
    let bytes: usize = rows(store, dir.path()).await.iter().map(Vec::len).sum();
    assert!(bytes < 3 * text.len(), "{bytes} bytes");
    assert_eq!(contents(&open(dir.path()).await), written);
}

#[tokio::test]
async fn a_first_status_of_half_the_size_does_not_store_the_spec_again() {
    let dir = tempfile::tempdir().expect("a directory");
    let (store, spec, status) = (open(dir.path()).await, manifest(1, 200), manifest(2, 100));
    let at = commit_create(&store, &key("n", "web"), &spec).await;
    commit_one(
        &store,
        update(&key("n", "web"), at, &format!("{spec}{status}")),
    )
    .await;
    let bytes: usize = rows(store, dir.path()).await.iter().map(Vec::len).sum();
    assert!(bytes < spec.len() + status.len() + 500, "{bytes} bytes");
}

#[tokio::test]
async fn no_row_keeps_a_replaced_or_deleted_secret() {
    let dir = tempfile::tempdir().expect("a directory");
    let store = open(dir.path()).await;
    let secret = |namespace| Key::new(Resource::new("", "secrets"), Some(namespace), "login");
    let with = |password: &str| format!("{} {password}", manifest(1, 100));
    let deleted = commit_create(&store, &secret("a"), &with("password-1")).await;
    let replaced = commit_create(&store, &secret("b"), &with("password-2")).await;
    commit_one(&store, update(&secret("b"), replaced, &with("password-3"))).await;
    commit_one(&store, delete(&secret("a"), deleted)).await;
    let rows = rows(store, dir.path()).await;
    assert_eq!(rows.len(), 1);
    assert!(String::from_utf8_lossy(&rows[0]).contains(&with("password-3")));
}

/// Namesakes are written, renewed and deleted at random, so that bases are replaced and deleted before their dependents.
#[tokio::test]
async fn every_state_survives_sweeps_and_crashes_and_an_empty_store_has_no_rows() {
    let mut rng = StdRng::seed_from_u64(3);
    let mut dir = tempfile::tempdir().expect("a directory");
    let mut store = open(dir.path()).await;
    let manifests: Vec<_> = (0..5).map(|seed| manifest(seed, 80)).collect();
    for round in 0..12 {
        for step in 0..rng.random_range(1..25) {
            let mut writes = BTreeMap::new();
            for _ in 0..100 {
                let namespace = rng.random_range(0..30).to_string();
                let key = key(&namespace, &rng.random_range(0..5).to_string());
                let text = format!("{} {round} {step}", manifests[rng.random_range(0..5)]);
                let write = match store.get(&key) {
                    None => create(&key, &text),
                    Some(old) if rng.random_bool(0.3) => delete(&key, old.revision),
                    Some(old) => update(&key, old.revision, &text),
                };
                writes.insert(key, write);
            }
            let writes = writes.into_values().collect();
            store.commit(writes).await.expect("committed");
        }
        if round % 3 == 0 {
            let (key, _) = contents(&store).pop_first().expect("an object");
            let renewed = body(key.name(), &format!("{} renewed", manifests[0]));
            store.renew(&key, renewed).expect("renewed");
            // A backup flushes the renewal.
            let backup = store.backup(&dir.path().join("backup")).await;
            backup.expect("a backup");
        }
        let crashed = tempfile::tempdir().expect("a directory");
        let file = |dir: &Path| dir.join("store.redb");
        std::fs::copy(file(dir.path()), file(crashed.path())).expect("a copy");
        let after = open(crashed.path()).await;
        assert_eq!(after.revision(), store.revision(), "round {round}");
        assert!(contents(&after) == contents(&store), "round {round}");
        (store, dir) = (after, crashed);
    }

    for (key, (_, revision, _)) in contents(&store) {
        commit_one(&store, delete(&key, evenkeel_store::Revision(revision))).await;
    }
    // The deletion of a Secret sweeps at once.
    let secrets = Resource::new("", "secrets");
    let secret = Key::new(secrets.clone(), Some("n"), "last");
    let at = commit_create(&store, &secret, "1").await;
    let last = commit_one(&store, delete(&secret, at)).await;
    assert_eq!(rows(store, dir.path()).await.len(), 0);
    let store = open(dir.path()).await;
    assert_eq!(store.revision(), last);
    let mut watch = store.watch(&Scope::all(secrets), at).expect("a watch");
    assert_eq!(describe_event(&next(&mut watch).await), "Deleted n/last 1");
}

#[tokio::test]
async fn the_engine_pages_in_the_order_of_keys() {
    let dir = tempfile::tempdir().expect("a directory");
    let store = open(dir.path()).await;
    for name in ["c", "a", "e", "b", "d"] {
        commit_create(&store, &key("n", name), "1").await;
    }
    store.close().await.expect("closed");
    let engine = EmbeddedEngine::open(dir.path(), &options()).await.unwrap();
    for (after, names, more) in [
        (None, "ab", true),
        (Some("b"), "cd", true),
        (Some("c"), "de", false),
    ] {
        let query = RangeQuery {
            after: after.map(|name| key("n", name)),
            limit: 2,
            at: None,
        };
        let page = engine.range(query).await.expect("a page");
        let found: String = page.objects.iter().map(|one| one.key.name()).collect();
        assert_eq!((found.as_str(), page.more), (names, more));
    }
}
