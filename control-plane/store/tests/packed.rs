//! An object that the cache holds as a difference behaves like any other.

use std::sync::Arc;

use evenkeel_store::{ListQuery, Store};

use crate::common::{
    all, body, commit_create, commit_one, delete, describe_event, key, next, options, update, value,
};

fn text(end: &str) -> String {
    "x".repeat(2000) + end
}

#[tokio::test]
async fn a_packed_object_outlives_its_base_and_is_listed_watched_and_renewed() {
    let mut options = options();
    // Only the last change of each object is replayed then.
    options.ring_events = 1;
    let store = Store::in_memory(options);
    let [base, packed] = ["a", "b"].map(|namespace| key(namespace, "web"));
    let start = store.revision();
    let first = commit_create(&store, &base, &text("1")).await;
    let second = commit_create(&store, &packed, &text("2")).await;
    let read = || store.get(&packed).unwrap();
    assert!(!Arc::ptr_eq(&read(), &read()), "the object is not packed");

    let (stale, mut live) = (read(), store.watch(&all(), second).unwrap());
    commit_one(&store, update(&packed, second, &text("3"))).await;
    let event = next(&mut live).await;
    assert_eq!(event.previous.unwrap().json, stale.json);
    commit_one(&store, delete(&base, first)).await;
    let listing = store.list(&all(), &ListQuery::default(), &|_| true);
    assert_eq!(listing.unwrap().objects[0].json, event.object.json);
    let replayed = next(&mut store.watch(&all(), start).unwrap()).await;
    assert_eq!(
        describe_event(&replayed),
        format!("Added b/web {}", text("3"))
    );

    let renew = |from, end| store.renew_from(from, body("web", &text(end)));
    let current = read();
    assert!(renew(&stale, "4").is_err());
    renew(&current, "5").unwrap();
    assert!(renew(&current, "6").is_err());
    assert_eq!(value(&read().json), text("5"));
    assert!(!store.handle(&current).is_same_state(&store.handle(&read())));
}
