//! A store notices that it has gone back, from any revision that it has lost.

use evenkeel_store::{Revision, Store, migrate};

use crate::common::{homes::Backend, *};

/// A time of day in microseconds.
const NOW: u64 = 1_800_000_000_000_000;

#[tokio::test]
async fn a_restart_loses_nothing_and_a_copy_loses_what_came_after_it() {
    // The clock may have gone back with the store.
    for later in [NOW + 60_000_000, NOW, 0] {
        let dir = tempfile::tempdir().unwrap();
        let copy = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path(), options(), keyring()).await.unwrap();
        store.begin_epoch(NOW).await.unwrap();
        let kept = commit_create(&store, &key("n", "kept"), "1").await;
        std::fs::copy(
            dir.path().join("store.redb"),
            copy.path().join("store.redb"),
        )
        .unwrap();
        let lost = commit_create(&store, &key("n", "lost"), "1").await;
        store.close().await.unwrap();

        let restarted = Store::open(dir.path(), options(), keyring()).await.unwrap();
        restarted.begin_epoch(later).await.unwrap();
        assert!(!restarted.has_lost(lost));
        assert!(restarted.watch(&all(), lost).is_ok());

        let copied = Store::open(copy.path(), options(), keyring())
            .await
            .unwrap();
        copied.begin_epoch(later).await.unwrap();
        // New writes do not cover the loss.
        assert!(commit_create(&copied, &key("n", "new"), "1").await > lost);
        assert!(!copied.has_lost(kept));
        assert!(copied.has_lost(lost));
        assert!(copied.watch(&all(), lost).is_err());
        let exact = evenkeel_store::ListQuery {
            at: Some(lost),
            ..Default::default()
        };
        assert!(copied.list(&all(), &exact, &|_| true).is_err());

        // The loss goes with the store to another engine.
        for backend in Backend::all() {
            let destination = backend.open(options()).await;
            migrate(&copied, &destination, later).await.unwrap();
            assert!(
                destination.revision() > copied.revision(),
                "{}",
                backend.name()
            );
            assert!(
                !destination.has_lost(copied.revision()),
                "{}",
                backend.name()
            );
            assert!(destination.has_lost(lost), "{}", backend.name());
        }

        copied.notice_loss(lost, later).await.unwrap();
        assert_eq!(
            copied
                .timeline()
                .restore
                .map(|restore| Revision(restore.backup)),
            Some(kept)
        );
        assert!(!copied.has_lost(lost));
    }
}

#[tokio::test]
async fn a_witness_from_a_later_start_moves_the_revisions_past_its_own() {
    for backend in Backend::all() {
        let store = backend.open(options()).await;
        store.begin_epoch(NOW).await.unwrap();
        let kept = commit_create(&store, &key("n", "kept"), "1").await;
        let seen = Revision(NOW + 3_600_000_000);
        assert!(store.has_lost(seen), "{}", backend.name());
        store.notice_loss(seen, NOW).await.unwrap();
        let edited = commit_one(&store, update(&key("n", "kept"), kept, "2")).await;
        assert!(edited > seen, "{}", backend.name());
    }
}
