//! Durability of the embedded engine: reopening, corruption, backups and checkpoints.

use std::{path::Path, time::Duration};

use bytes::Bytes;
use evenkeel_store::{
    EventKind, ListQuery, OpenError, Revision, Scope, Store, StoreOptions, restore,
    restore::REVISION_GAP,
};

use crate::common::*;

const FILE: &str = "store.redb";

async fn open(dir: &Path) -> Store {
    Store::open(dir, options(), keyring())
        .await
        .expect("a store")
}

/// Simulates a crash by opening a copy of the live store file.
async fn open_crash_copy(dir: &Path) -> (tempfile::TempDir, Store) {
    let copy = tempfile::tempdir().expect("a directory");
    std::fs::copy(dir.join(FILE), copy.path().join(FILE)).expect("a copy");
    let store = open(copy.path()).await;
    (copy, store)
}

#[tokio::test]
async fn acknowledged_writes_survive_a_crash() {
    let dir = tempfile::tempdir().expect("a directory");
    let store = open(dir.path()).await;
    let (a, b) = (key("n", "a"), key("n", "b"));
    let a1 = commit_create(&store, &a, "1").await;
    let a2 = commit_one(&store, update(&a, a1, "2")).await;
    let b1 = commit_create(&store, &b, "1").await;
    store
        .set_state("heard", Bytes::from_static(b"then"))
        .await
        .expect("stored");
    let newest = commit_one(&store, delete(&b, b1)).await;

    let (_copy, after) = open_crash_copy(dir.path()).await;
    let object = after.get(&a).expect("it exists");
    assert_eq!((object.revision, object.created), (a2, a1));
    assert_eq!(object.json, store.get(&a).expect("it exists").json);
    assert!(after.get(&b).is_none());
    assert_eq!(after.state("heard").as_deref(), Some(&b"then"[..]));
    assert_eq!(
        after.revision(),
        newest,
        "the deletion was the newest write"
    );
    assert!(commit_create(&after, &b, "2").await > newest);
}

#[tokio::test]
async fn watches_resume_across_a_restart() {
    let dir = tempfile::tempdir().expect("a directory");
    let store = open(dir.path()).await;
    let (kept, gone, brief, again) = (
        key("n", "kept"),
        key("n", "gone"),
        key("n", "brief"),
        key("n", "again"),
    );
    let kept1 = commit_create(&store, &kept, "1").await;
    let gone1 = commit_create(&store, &gone, "1").await;
    let again1 = commit_create(&store, &again, "1").await;
    let seen = store.revision();
    commit_one(&store, update(&kept, kept1, "2")).await;
    let brief1 = commit_create(&store, &brief, "1").await;
    commit_one(&store, delete(&brief, brief1)).await;
    commit_one(&store, delete(&gone, gone1)).await;
    commit_one(&store, delete(&again, again1)).await;
    commit_create(&store, &again, "2").await;
    commit_create(&store, &key("n", "new"), "1").await;
    store.close().await.expect("closed");

    let store = open(dir.path()).await;
    let mut watch = store.watch(&all(), seen).expect("a watch");
    let expected = [
        "Modified n/kept 2",
        "Deleted n/gone 1",
        "Deleted n/again 1",
        "Added n/again 2",
        "Added n/new 1",
    ];
    for text in expected {
        assert_eq!(describe_event(&next(&mut watch).await), text);
    }
    assert_eq!(watch.progress(), Some(store.revision()));
    commit_create(&store, &key("n", "live"), "1").await;
    assert_eq!(describe_event(&next(&mut watch).await), "Added n/live 1");

    let query = ListQuery {
        at: Some(seen),
        ..ListQuery::default()
    };
    assert!(store.list(&all(), &query, &|_| true).is_err());
}

#[tokio::test]
async fn deletions_are_compacted_on_disk_and_old_watches_expire() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut options = options();
    options.ring_events = 1;
    options.deletions = 2;
    options.checkpoint_interval = Duration::from_millis(1);
    let store = Store::open(dir.path(), options.clone(), keyring())
        .await
        .expect("a store");
    let start = store.revision();
    for n in 0..5 {
        let key = key("n", &n.to_string());
        let at = commit_create(&store, &key, "1").await;
        commit_one(&store, delete(&key, at)).await;
    }
    let oldest = store
        .watch(&all(), start)
        .expect_err("the revision has expired")
        .oldest;
    // The next maintenance tick passes the floor to the engine, and the write after that discards the deletions.
    let mut at = commit_create(&store, &key("n", "x"), "0").await;
    tokio::time::timeout(Duration::from_secs(10), async {
        loop {
            at = commit_one(&store, update(&key("n", "x"), at, "1")).await;
            let (_copy, copy) = open_crash_copy(dir.path()).await;
            if let Err(expired) = copy.watch(&all(), Revision(oldest.0 - 1)) {
                assert_eq!(expired.oldest, oldest);
                break;
            }
        }
    })
    .await
    .expect("the deletions are discarded in time");
}

#[tokio::test]
async fn a_second_open_fails_with_locked() {
    let dir = tempfile::tempdir().expect("a directory");
    let store = open(dir.path()).await;
    let rejected = Store::open(dir.path(), options(), keyring())
        .await
        .expect_err("locked");
    assert!(matches!(rejected, OpenError::Locked { .. }), "{rejected}");
    store.close().await.expect("closed");
    open(dir.path()).await;
}

type Corruptor = Box<dyn Fn(&Path)>;

#[tokio::test]
async fn foreign_files_are_rejected_and_not_modified() {
    let foreign_database = |path: &Path| {
        let database = redb::Database::create(path).expect("a database");
        let transaction = database.begin_write().expect("a transaction");
        let table: redb::TableDefinition<'_, &str, &str> = redb::TableDefinition::new("songs");
        transaction.open_table(table).expect("a table");
        transaction.commit().expect("committed");
    };
    let newer = |path: &Path| {
        let database = redb::Database::open(path).expect("a database");
        let transaction = database.begin_write().expect("a transaction");
        {
            let table: redb::TableDefinition<'_, &str, &[u8]> = redb::TableDefinition::new("meta");
            let mut meta = transaction.open_table(table).expect("a table");
            meta.insert("format", 7_u32.to_le_bytes().as_slice())
                .expect("inserted");
        }
        transaction.commit().expect("committed");
    };
    let replace =
        |content: &'static [u8]| move |path: &Path| std::fs::write(path, content).expect("written");
    let table: [(&str, Corruptor, &str); 4] = [
        ("empty", Box::new(replace(b"")), "the file is empty"),
        (
            "text",
            Box::new(replace(&[b'x'; 9000])),
            "not an Evenkeel store",
        ),
        (
            "another program's",
            Box::new(move |path| {
                std::fs::remove_file(path).expect("removed");
                foreign_database(path);
            }),
            "the database belongs to another program",
        ),
        (
            "newer",
            Box::new(newer),
            "has format 7, but this version supports format 5",
        ),
    ];
    for (name, corrupt, expected) in table {
        let dir = tempfile::tempdir().expect("a directory");
        open(dir.path()).await.close().await.expect("closed");
        let path = dir.path().join(FILE);
        corrupt(&path);
        let before = std::fs::read(&path).expect("it exists");
        let rejected = Store::open(dir.path(), options(), keyring())
            .await
            .expect_err(name);
        let text = rejected.to_string();
        assert!(text.contains(expected), "{name}: {text}");
        assert!(text.contains(&path.display().to_string()), "{name}: {text}");
        assert!(
            std::fs::read(&path).expect("it exists") == before,
            "{name}: the file was changed"
        );
    }
}

/// A file that is truncated or corrupted at any offset must either be rejected or still contain every acknowledged write.
#[tokio::test]
async fn truncated_and_corrupted_files_are_rejected_or_intact() {
    let dir = tempfile::tempdir().expect("a directory");
    let store = open(dir.path()).await;
    let text = manifest(1, 150);
    for n in 0..40 {
        commit_create(&store, &key("n", &format!("{n:02}")), &text).await;
    }
    store.close().await.expect("closed");
    let intact = std::fs::read(dir.path().join(FILE)).expect("read");
    let cuts = (1..8).map(|eighth| intact.len() * eighth / 8);
    let torn = cuts.map(|len| (format!("cut at {len}"), intact[..len].to_vec()));
    let altered = (0..60).map(|step| {
        let at = intact.len() * step / 60 + step * 37 % 4096;
        let at = at.min(intact.len() - 1);
        let mut bytes = intact.clone();
        bytes[at] ^= 0x41;
        (format!("altered at {at}"), bytes)
    });
    let (mut rejected, mut total) = (0, 0);
    for (name, bytes) in torn.chain(altered) {
        total += 1;
        let dir = tempfile::tempdir().expect("a directory");
        std::fs::write(dir.path().join(FILE), bytes).expect("written");
        match Store::open(dir.path(), options(), keyring()).await {
            Err(OpenError::Damaged { .. } | OpenError::Foreign { .. }) => rejected += 1,
            Err(other) => panic!("{name}: {other}"),
            Ok(store) => {
                let listing = store
                    .list(&all(), &ListQuery::default(), &|object| {
                        value(&object.json) == text.replace('\\', "")
                    })
                    .expect("a listing");
                assert_eq!(listing.objects.len(), 40, "{name}");
            }
        }
    }
    assert!(
        rejected * 2 > total,
        "{rejected} of {total} were found damaged"
    );
}

#[cfg(unix)]
#[tokio::test]
async fn an_unwritable_directory_is_named_in_the_error() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("file");
    std::fs::write(&file, "").expect("written");
    // Put a file where the directory should be. Unlike missing permissions, this also fails for root.
    let rejected = Store::open(&file.join("data"), options(), keyring())
        .await
        .expect_err("refused");
    assert!(
        rejected.to_string().contains(&file.display().to_string()),
        "{rejected}"
    );
}

#[tokio::test]
async fn an_online_backup_restores_with_a_revision_bump() {
    let dir = tempfile::tempdir().expect("a directory");
    let store = open(&dir.path().join("data")).await;
    let writes = (0..1100).map(|n| create(&key("n", &format!("{n:04}")), "1"));
    store.commit(writes.collect()).await.expect("created");
    let lease = lease("m1");
    commit_create(&store, &lease, "0").await;
    store.renew(&lease, body("m1", "renewed")).expect("renewed");
    store
        .set_state("s", Bytes::from_static(b"kept"))
        .await
        .expect("stored");
    let writer = tokio::spawn({
        let store = store.clone();
        async move {
            for n in 0..200 {
                commit_create(&store, &key("later", &n.to_string()), "1").await;
            }
        }
    });
    let backup = dir.path().join("backup");
    let at = back_up(&store, &backup);
    writer.await.expect("written");
    let lost = store.revision();

    // The leftover of an interrupted restore must not open as a store, and must not block the next restore.
    let target = dir.path().join("restored");
    std::fs::create_dir(&target).expect("made");
    std::fs::write(target.join("store.redb.restoring"), "half").expect("written");
    let rejected = Store::open(&target, options(), keyring())
        .await
        .expect_err("no store");
    assert!(rejected.to_string().contains("interrupted"), "{rejected}");
    std::fs::write(target.join("store.redb.restoring-new"), "half").expect("written");
    restore(&dir.path().join("missing"), &target).expect_err("no backup");
    assert_eq!(std::fs::read_dir(&target).expect("listed").count(), 0);
    // A new volume has this folder.
    std::fs::create_dir(target.join("lost+found")).expect("made");
    let restored = restore(&backup, &target).expect("restored");
    assert_eq!(restored.revision, Revision(at.0 + REVISION_GAP));
    let rejected = restore(&backup, &target).expect_err("not empty");
    assert!(matches!(rejected, OpenError::NotEmpty { .. }), "{rejected}");

    let after = open(&target).await;
    assert_eq!(after.revision(), restored.revision);
    assert_eq!(after.statistics().objects as u64, restored.objects);
    assert_eq!(
        value(&after.get(&lease).expect("it exists").json),
        "renewed"
    );
    assert_eq!(after.state("s").as_deref(), Some(&b"kept"[..]));
    let later = Scope::namespace(pods(), "later");
    let there = after
        .list(&later, &ListQuery::default(), &|_| true)
        .expect("listed");
    assert_eq!(
        there.objects.len() as u64,
        restored.objects - 1101,
        "the backup is a consistent snapshot"
    );
    for revision in [at, lost] {
        assert!(
            after.watch(&all(), revision).is_err(),
            "revision {revision} predates the restore and must be expired"
        );
    }
    let written = commit_create(&after, &key("n", "new"), "1").await;
    assert!(written > restored.revision);
}

#[tokio::test]
async fn a_damaged_backup_leaves_the_directory_empty() {
    let dir = tempfile::tempdir().expect("a directory");
    let store = open(&dir.path().join("data")).await;
    for n in 0..40 {
        commit_create(&store, &key("n", &n.to_string()), &"x".repeat(3000)).await;
    }
    let backup = dir.path().join("backup");
    back_up(&store, &backup);
    let mut bytes = std::fs::read(&backup).expect("read");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&backup, bytes).expect("written");
    let target = dir.path().join("restored");
    let rejected = restore(&backup, &target).expect_err("damaged");
    assert!(matches!(rejected, OpenError::Damaged { .. }), "{rejected}");
    assert!(rejected.to_string().contains("backup"), "{rejected}");
    assert_eq!(std::fs::read_dir(&target).expect("a directory").count(), 0);
}

fn paused_options() -> StoreOptions {
    let mut options = options();
    options.checkpoint_interval = Duration::from_secs(30);
    options.checkpoint_chunk = 500;
    options
}

#[tokio::test(start_paused = true)]
async fn renewals_are_checkpointed_in_chunks_after_the_interval() {
    let dir = tempfile::tempdir().expect("a directory");
    // The paused clock auto-advances while the writer thread works, so only the time since opening is reliable.
    let opened = tokio::time::Instant::now();
    let store = Store::open(dir.path(), paused_options(), keyring())
        .await
        .expect("a store");
    let leases: Vec<_> = (0..1200).map(|n| lease(&format!("m{n}"))).collect();
    let writes = leases.iter().map(|lease| create(lease, "0")).collect();
    store.commit(writes).await.expect("created");
    let before = store.statistics();
    for round in 1..=3 {
        for lease in &leases {
            store
                .renew(lease, body(lease.name(), &round.to_string()))
                .expect("renewed");
        }
    }
    let still = store.statistics();
    assert_eq!(still.volatile_writes, 3600);
    assert_eq!(
        (still.commits, still.fsyncs, still.checkpointed),
        (before.commits, before.fsyncs, 0),
        "no renewal waits for the disk"
    );

    // Each pending write joins the next commit, which also flushes one checkpoint chunk.
    let mut commits = 0;
    while store.statistics().checkpointed < 1200 {
        store.set_state("tick", Bytes::new()).await.expect("stored");
        tokio::time::sleep(Duration::from_secs(1)).await;
        commits += 1;
        assert!(commits < 100, "the checkpoint did not complete");
    }
    assert!(opened.elapsed() >= Duration::from_secs(30));
    let statistics = store.statistics();
    assert_eq!(statistics.checkpointed, 1200, "each object is flushed once");
    let more = statistics.commits - before.commits;
    assert!(
        (3..=commits + 3).contains(&more),
        "{more} commits in {commits} steps"
    );

    let (_copy, after) = open_crash_copy(dir.path()).await;
    assert_eq!(value(&after.get(&leases[7]).expect("it exists").json), "3");
    assert_eq!(after.revision(), store.revision());
}

#[tokio::test]
async fn close_flushes_renewals() {
    let dir = tempfile::tempdir().expect("a directory");
    let store = open(dir.path()).await;
    let lease = lease("m1");
    let at = commit_create(&store, &lease, "0").await;
    store.renew(&lease, body("m1", "1")).expect("renewed");
    store.close().await.expect("closed");
    assert!(store.renew(&lease, body("m1", "2")).is_err());
    let store = open(dir.path()).await;
    let object = store.get(&lease).expect("it exists");
    assert_eq!((value(&object.json).as_str(), object.revision), ("1", at));
}

#[tokio::test]
async fn waiting_writes_share_commits() {
    let dir = tempfile::tempdir().expect("a directory");
    let store = open(dir.path()).await;
    let before = store.statistics();
    let writers = (0..64).map(|writer| {
        let store = store.clone();
        tokio::spawn(async move {
            for n in 0..10 {
                commit_create(&store, &key("n", &format!("{writer}-{n}")), "1").await;
            }
        })
    });
    for writer in writers.collect::<Vec<_>>() {
        writer.await.expect("written");
    }
    let after = store.statistics();
    assert_eq!(after.writes - before.writes, 640);
    let fsyncs = after.fsyncs - before.fsyncs;
    assert!(fsyncs < 320, "{fsyncs} fsyncs for 640 writes");
}

#[tokio::test]
async fn writes_beyond_the_queue_limit_fail_with_busy() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut options = options();
    options.max_pending_writes = 4;
    let store = Store::open(dir.path(), options, keyring())
        .await
        .expect("a store");
    let writes: Vec<_> = (0..200)
        .map(|n| {
            let key = key("n", &n.to_string());
            let store = store.clone();
            async move { store.commit(vec![create(&key, "1")]).await }
        })
        .collect();
    let results = futures::future::join_all(writes).await;
    let busy = results
        .iter()
        .filter(|result| matches!(result, Err(evenkeel_store::CommitError::Busy)))
        .count();
    let made = results.iter().filter(|result| result.is_ok()).count();
    assert!(busy > 0 && made >= 4, "{busy} rejected, {made} committed");
    assert_eq!(busy + made, 200);
    assert_eq!(store.statistics().objects, made);
    assert_eq!(store.statistics().pending_writes, 0);
}

#[tokio::test]
async fn events_of_concurrent_writers_arrive_in_revision_order() {
    let dir = tempfile::tempdir().expect("a directory");
    let store = open(dir.path()).await;
    let (_, mut watch) = store.list_and_watch(&all());
    let writers: Vec<_> = (0..16)
        .map(|writer| {
            let store = store.clone();
            tokio::spawn(async move {
                let key = key(&format!("n{writer}"), "x");
                let mut at = commit_create(&store, &key, "0").await;
                for n in 1..20 {
                    at = commit_one(&store, update(&key, at, &n.to_string())).await;
                }
                commit_one(&store, delete(&key, at)).await;
            })
        })
        .collect();
    let mut last = Revision(0);
    let mut values = std::collections::HashMap::new();
    for _ in 0..16 * 21 {
        let event = next(&mut watch).await;
        assert!(event.revision > last);
        last = event.revision;
        let expected = values.entry(event.object.key.clone()).or_insert(0);
        match event.kind {
            EventKind::Added => assert_eq!(*expected, 0),
            EventKind::Modified => assert_eq!(value(&event.object.json), expected.to_string()),
            EventKind::Deleted => assert_eq!(*expected, 20),
        }
        *expected += 1;
        if let Some(progress) = watch.progress() {
            assert!(progress >= last, "a bookmark never goes back");
        }
    }
    for writer in writers {
        writer.await.expect("written");
    }
    assert_eq!(watch.progress(), Some(last));
}
