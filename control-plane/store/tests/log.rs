//! The log of the embedded engine: what objects share in it, and what its sweeps leave.

use std::{collections::BTreeMap, path::Path};

use evenkeel_store::Store;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use redb::{ReadableDatabase as _, ReadableTable as _};

use crate::common::*;

async fn open(dir: &Path) -> Store {
    Store::open(dir, options(), keyring())
        .await
        .expect("a store")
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
async fn neither_the_file_nor_a_backup_shows_any_value() {
    let dir = tempfile::tempdir().expect("a directory");
    let store = open(dir.path()).await;
    let deleted = commit_create(&store, &key("a", "login"), "password-1").await;
    let replaced = commit_create(&store, &key("b", "login"), "password-2").await;
    commit_one(&store, update(&key("b", "login"), replaced, "password-3")).await;
    commit_one(&store, delete(&key("a", "login"), deleted)).await;
    store
        .set_state("state", "password-4".into())
        .await
        .expect("stored");
    back_up(&store, &dir.path().join("backup"));
    for file in ["store.redb", "backup"] {
        let bytes = std::fs::read(dir.path().join(file)).expect("a file");
        assert!(!contains(&bytes, "password-"), "{file}");
    }
}

/// Namesakes are written, renewed and deleted at random, so that bases are replaced and deleted before their dependents.
#[tokio::test]
async fn every_state_survives_sweeps_and_crashes() {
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
            // Closing flushes the renewal.
            store.close().await.expect("closed");
        }
        let crashed = tempfile::tempdir().expect("a directory");
        let file = |dir: &Path| dir.join("store.redb");
        std::fs::copy(file(dir.path()), file(crashed.path())).expect("a copy");
        let after = open(crashed.path()).await;
        assert_eq!(after.revision(), store.revision(), "round {round}");
        assert!(contents(&after) == contents(&store), "round {round}");
        (store, dir) = (after, crashed);
    }
}

#[tokio::test]
async fn the_file_shrinks_after_large_deletions() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut options = options();
    options.ring_events = 1;
    options.deletions = 1;
    let store = Store::open(dir.path(), options, keyring())
        .await
        .expect("a store");
    let size = || {
        std::fs::metadata(dir.path().join("store.redb"))
            .expect("a file")
            .len()
    };
    commit_create(&store, &key("n", "kept"), "1").await;
    let mut deletions = Vec::new();
    for number in 0..100 {
        let key = key("n", &number.to_string());
        let at = commit_create(&store, &key, &manifest(number, 10_000)).await;
        deletions.push(delete(&key, at));
    }
    let full = size();
    for deletion in deletions {
        commit_one(&store, deletion).await;
    }
    store.compact();
    commit_create(&store, &key("n", "later"), "1").await;
    store.scrub().await.expect("scrubbed");
    assert!(size() < full / 5, "{} of {full} bytes are left", size());
    let expected = contents(&store);
    store.close().await.expect("closed");
    assert_eq!(contents(&open(dir.path()).await), expected);
}
