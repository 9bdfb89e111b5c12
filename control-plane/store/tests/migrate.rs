//! Migration copies all data to every engine, and revisions from before it are not reused.

use evenkeel_store::{MigrateError, migrate, migrate_into};

use crate::common::{homes::Home, *};

#[tokio::test]
async fn everything_arrives_on_every_engine_and_comes_back() {
    let origin = Home::embedded().open(options()).await;
    for number in 0..250 {
        let key = key("n", &format!("p{number}"));
        let at = created(&origin, &key, "1").await;
        commit_one(&origin, update(&key, at, &"x".repeat(number * 40))).await;
    }
    let lease = lease("m1");
    created(&origin, &lease, "0").await;
    origin
        .renew(&lease, body("m1", "renewed"))
        .expect("renewed");
    origin.set_state("times", "1".into()).await.expect("stored");
    for home in Home::all() {
        let name = home.name();
        let there = home.open(options()).await;
        let content = migrate(&origin, &there).await.expect(name);
        assert_eq!(content.objects, 251, "{name}");
        let moved = there.get(&lease).expect(name);
        assert_eq!(value(&moved.json), "renewed", "{name}");
        assert_eq!(there.state("times"), Some("1".into()), "{name}");
        let again = migrate(&origin, &there).await;
        assert!(matches!(again, Err(MigrateError::NotEmpty(251))), "{name}");

        let dir = tempfile::tempdir().expect("a directory");
        let back = migrate_into(&there, dir.path()).await.expect(name);
        assert_eq!(back, content, "{name}");
        let back = evenkeel_store::Store::open(dir.path(), options()).await;
        let back = back.expect(name);
        // A client must not be able to resume from a revision of the source store.
        assert!(back.watch(&all(), there.revision()).is_err(), "{name}");
        assert_eq!(value(&back.get(&lease).expect(name).json), "renewed");
    }
}
