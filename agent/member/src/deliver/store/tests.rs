//! Tests the store on a disk in memory.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, Ordering},
};

use bytes::Bytes;
use futures::future::BoxFuture;

use super::*;

#[derive(Default)]
struct FakeDisk {
    records: Mutex<BTreeMap<String, Bytes>>,
    is_full: AtomicBool,
}

impl Disk for FakeDisk {
    fn read(&self, key: &str) -> Result<Option<Bytes>, DiskError> {
        Ok(self.records.lock().get(key).cloned())
    }

    fn keys(&self) -> Result<Vec<String>, DiskError> {
        Ok(self.records.lock().keys().cloned().collect())
    }

    fn write(&self, changes: Vec<Change>) -> BoxFuture<'static, Result<(), DiskError>> {
        if self.is_full.load(Ordering::Relaxed) {
            return Box::pin(async { Err("no space left".into()) });
        }
        let mut records = self.records.lock();
        for (key, value) in changes {
            records.remove(&key);
            records.extend(value.map(|value| (key, value)));
        }
        Box::pin(async { Ok(()) })
    }

    fn discard(&self) {
        self.records.lock().clear();
    }
}

fn put(store: &WorkStore, name: &str) {
    let head = Head {
        work: Work::new(name, evenkeel_shared::work::WorkSpec::default()),
        ..Head::default()
    };
    store.put(&head, r#"{"manifests":[{}]}"#);
}

fn memory(store: &str, works: u64) -> Memory {
    Memory {
        store: store.to_owned(),
        works,
        ..Memory::default()
    }
}

#[tokio::test]
async fn works_are_enforced_only_if_no_replica_has_acted_since() {
    let disk = Arc::new(FakeDisk::default());
    let store = WorkStore::on(disk.clone());
    put(&store, "kept");
    put(&store, "removed");
    store.put_cluster(&Cluster::default());
    store.set_current(&memory("s", 5));
    store.flush().await;
    store.remove("removed");
    store.remember(&memory("s", 7));
    store.flush().await;

    let restarted = WorkStore::on(disk);
    assert_eq!(restarted.names(), ["kept"]);
    assert_eq!(
        restarted
            .work("kept")
            .unwrap()
            .spec
            .workload
            .manifests
            .len(),
        1
    );
    for (shared, is_current) in [
        (memory("s", 6), true),
        (memory("s", 7), true),
        (memory("s", 8), false),
        (memory("other", 7), false),
        (Memory::default(), false),
    ] {
        restarted.compare_with(&shared);
        assert_eq!(restarted.last_cluster().is_some(), is_current, "{shared:?}");
    }
}

#[tokio::test]
async fn a_disk_that_fails_leaves_nothing_for_the_next_start() {
    let disk = Arc::new(FakeDisk::default());
    let store = WorkStore::on(disk.clone());
    put(&store, "first");
    store.set_current(&memory("s", 5));
    store.flush().await;
    disk.is_full.store(true, Ordering::Relaxed);
    put(&store, "second");
    store.flush_work("second").await;
    assert!(!store.is_current());
    assert!(disk.keys().unwrap().is_empty());

    store.lost().await;
    assert!(store.names().is_empty());
    put(&store, "second");
    store.flush().await;
    assert!(store.work("second").is_some());
}
