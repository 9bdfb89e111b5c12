//! Migration copies all data to every engine, and revisions from before it are not reused.

use evenkeel_store::{MigrateError, migrate, migrate_into};

use crate::common::{homes::Backend, *};

#[tokio::test]
async fn migration_round_trips_through_every_engine() {
    let origin = Backend::embedded().open(options()).await;
    for number in 0..250 {
        let key = key("n", &format!("p{number}"));
        let at = commit_create(&origin, &key, "1").await;
        commit_one(&origin, update(&key, at, &"x".repeat(number * 40))).await;
    }
    let lease = lease("m1");
    commit_create(&origin, &lease, "0").await;
    origin
        .renew(&lease, body("m1", "renewed"))
        .expect("renewed");
    origin.set_state("times", "1".into()).await.expect("stored");
    for backend in Backend::all() {
        let name = backend.name();
        let destination = backend.open(options()).await;
        let content = migrate(&origin, &destination, 0).await.expect(name);
        assert_eq!(content.objects, 251, "{name}");
        let moved = destination.get(&lease).expect(name);
        assert_eq!(value(&moved.json), "renewed", "{name}");
        assert_eq!(destination.state("times"), Some("1".into()), "{name}");
        let again = migrate(&origin, &destination, 0).await;
        assert!(matches!(again, Err(MigrateError::NotEmpty(251))), "{name}");

        // A store in memory has no key for a file.
        if !backend.is_persistent() {
            continue;
        }
        let dir = tempfile::tempdir().expect("a directory");
        let back = migrate_into(&destination, dir.path(), 0).await.expect(name);
        assert_eq!(back, content, "{name}");
        let back = evenkeel_store::Store::open(dir.path(), options(), keyring()).await;
        let back = back.expect(name);
        // A client must not be able to resume from a revision of the source store.
        assert!(
            back.watch(&all(), destination.revision()).is_err(),
            "{name}"
        );
        assert_eq!(value(&back.get(&lease).expect(name).json), "renewed");
    }
}
