//! The engine conformance suite: reads, writes, watches and persistence must behave the same on every engine. `model` complements
//! it with random operations that are checked against an in-memory model.

use evenkeel_store::{
    CommitError, EventKind, Key, Lagged, ListQuery, Precondition, Resource, Revision, Scope, Store,
};

use crate::common::{
    homes::{Backend, TestStore, engines},
    *,
};

fn paths(store: &Store, scope: &Scope, query: &ListQuery) -> Vec<String> {
    let listing = store.list(scope, query, &|_| true).expect("a listing");
    listing
        .objects
        .iter()
        .map(|object| object.key.path.to_string())
        .collect()
}

#[tokio::test]
async fn a_write_sets_resource_version_and_is_readable_immediately() {
    for (
        engine,
        TestStore {
            store,
            backend: _home,
        },
    ) in engines(options()).await
    {
        assert!(store.revision() > Revision(1), "{engine}");
        let a = key("default", "a");
        let written = store.commit(vec![create(&a, "1")]).await.expect("created");
        let read = store.get(&a).expect("the object exists");
        assert_eq!(read.json, written[0].json, "{engine}");
        let json: serde_json::Value = serde_json::from_slice(&read.json).expect("JSON");
        assert_eq!(
            json["metadata"]["resourceVersion"],
            store.revision().to_string(),
            "{engine}"
        );
        assert_eq!(read.created, read.revision, "{engine}");
        let second = commit_one(&store, update(&a, read.revision, "2")).await;
        assert!(second > read.revision, "{engine}");
        assert_eq!(
            store.get(&a).expect("the object exists").created,
            read.created
        );
    }
}

#[tokio::test]
async fn preconditions_hold_or_nothing_is_written() {
    for (
        engine,
        TestStore {
            store,
            backend: _home,
        },
    ) in engines(options()).await
    {
        let (a, b, missing) = (key("n", "a"), key("n", "b"), key("n", "missing"));
        let at = commit_create(&store, &a, "1").await;
        let before = store.revision();
        let conflicts = [
            ("create of an existing object", vec![create(&a, "2")], &a),
            (
                "update with a stale revision",
                vec![update(&a, Revision(at.0 - 1), "2")],
                &a,
            ),
            (
                "update of a missing object",
                vec![update(&missing, at, "2")],
                &missing,
            ),
            (
                "delete of a missing object",
                vec![delete(&missing, at)],
                &missing,
            ),
            (
                "the second of two writes conflicts",
                vec![create(&b, "1"), create(&a, "2")],
                &a,
            ),
            ("one key twice", vec![create(&b, "1"), create(&b, "2")], &b),
        ];
        for (name, writes, conflicting_key) in conflicts {
            match store.commit(writes).await {
                Err(CommitError::Conflict { key, current }) => {
                    assert_eq!(&key, conflicting_key, "{engine}: {name}");
                    assert_eq!(
                        current.map(|object| object.revision),
                        store.get(conflicting_key).map(|object| object.revision),
                        "{engine}: {name}"
                    );
                }
                other => panic!("{engine}: {name}: {other:?}"),
            }
        }
        assert_eq!(store.revision(), before, "{engine}");
        assert!(store.get(&b).is_none(), "{engine}");
    }
}

#[tokio::test]
async fn a_deletion_has_a_revision_of_its_own_and_the_last_state() {
    for (
        engine,
        TestStore {
            store,
            backend: _home,
        },
    ) in engines(options()).await
    {
        let a = key("n", "a");
        let at = commit_create(&store, &a, "last").await;
        let deleted = store.commit(vec![delete(&a, at)]).await.expect("deleted");
        assert!(deleted[0].revision > at, "{engine}");
        assert_eq!(value(&deleted[0].json), "last", "{engine}");
        assert_eq!(store.revision(), deleted[0].revision, "{engine}");
        assert!(store.get(&a).is_none(), "{engine}");
    }
}

#[tokio::test]
async fn lists_are_ordered_by_path_bytes_scoped_and_paged() {
    for (
        engine,
        TestStore {
            store,
            backend: _home,
        },
    ) in engines(options()).await
    {
        for (namespace, name) in [("b", "x"), ("a", "y"), ("a-b", "z"), ("a", "x"), ("c", "x")] {
            commit_create(&store, &key(namespace, name), "1").await;
        }
        commit_create(
            &store,
            &Key::new(Resource::new("", "podsx"), None, "x"),
            "1",
        )
        .await;
        let scope = all();
        let of = |namespace| Scope::namespace(pods(), namespace);
        let named = Scope {
            name: Some("x".into()),
            ..all()
        };
        let after = |after: &str| ListQuery {
            after: Some(after.into()),
            ..ListQuery::default()
        };
        let cluster_scoped =
            |name| Scope::object(&Key::new(Resource::new("", "podsx"), None, name));
        let table: [(&str, &Scope, ListQuery, &[&str]); 14] = [
            (
                "cluster-scoped",
                &cluster_scoped("x"),
                ListQuery::default(),
                &["x"],
            ),
            ("after it", &cluster_scoped("x"), after("x"), &[]),
            ("missing", &cluster_scoped("w"), ListQuery::default(), &[]),
            (
                "all",
                &scope,
                ListQuery::default(),
                &["a-b/z", "a/x", "a/y", "b/x", "c/x"],
            ),
            ("namespace", &of("a"), ListQuery::default(), &["a/x", "a/y"]),
            ("no such namespace", &of("aa"), ListQuery::default(), &[]),
            (
                "object",
                &Scope::object(&key("a", "y")),
                ListQuery::default(),
                &["a/y"],
            ),
            (
                "name in all",
                &named,
                ListQuery::default(),
                &["a/x", "b/x", "c/x"],
            ),
            ("after", &scope, after("a/x"), &["a/y", "b/x", "c/x"]),
            (
                "after a missing object",
                &scope,
                after("a/xx"),
                &["a/y", "b/x", "c/x"],
            ),
            (
                "after, before the namespace",
                &of("b"),
                after("a/x"),
                &["b/x"],
            ),
            ("after, in the namespace", &of("a"), after("a/x"), &["a/y"]),
            ("after, past the namespace", &of("a"), after("b/x"), &[]),
            (
                "after the object",
                &Scope::object(&key("a", "y")),
                after("a/y"),
                &[],
            ),
        ];
        for (name, scope, query, expected) in table {
            assert_eq!(paths(&store, scope, &query), expected, "{engine}: {name}");
        }

        let page = ListQuery {
            limit: Some(2),
            ..ListQuery::default()
        };
        let first = store.list(&scope, &page, &|_| true).expect("a page");
        assert_eq!(
            (first.objects.len(), first.more, first.remaining),
            (2, true, Some(3))
        );
        let only_x = |object: &evenkeel_store::Object| object.key.name() == "x";
        let filtered = store.list(&scope, &page, &only_x).expect("a page");
        assert!(filtered.more, "{engine}");
        let exact = ListQuery {
            limit: Some(3),
            ..ListQuery::default()
        };
        let filtered = store.list(&scope, &exact, &only_x).expect("a page");
        assert_eq!(
            (filtered.objects.len(), filtered.more),
            (3, false),
            "{engine}"
        );
    }
}

#[tokio::test]
async fn a_list_at_an_older_revision_returns_that_snapshot() {
    for (
        engine,
        TestStore {
            store,
            backend: _home,
        },
    ) in engines(options()).await
    {
        let (a, b, c) = (key("n", "a"), key("n", "b"), key("n", "c"));
        let a1 = commit_create(&store, &a, "1").await;
        let b1 = commit_create(&store, &b, "1").await;
        let at = store.revision();
        commit_one(&store, update(&a, a1, "2")).await;
        commit_one(&store, delete(&b, b1)).await;
        commit_create(&store, &c, "1").await;
        commit_create(&store, &b, "again").await;
        let query = ListQuery {
            at: Some(at),
            ..ListQuery::default()
        };
        let then = store
            .list(&all(), &query, &|_| true)
            .expect("the revision is retained");
        let seen: Vec<_> = then
            .objects
            .iter()
            .map(|object| (object.key.name().to_owned(), value(&object.json)))
            .collect();
        assert_eq!(
            seen,
            [("a".into(), "1".into()), ("b".into(), "1".into())],
            "{engine}"
        );
        assert_eq!(then.revision, at, "{engine}");
    }
}

#[tokio::test]
async fn watches_receive_events_of_their_scope_in_order() {
    for (
        engine,
        TestStore {
            store,
            backend: _home,
        },
    ) in engines(options()).await
    {
        let start = store.revision();
        let (a, b) = (key("n", "a"), key("m", "b"));
        let mut everything = store.watch(&all(), start).expect("a watch");
        let mut namespace = store
            .watch(&Scope::namespace(pods(), "n"), start)
            .expect("a watch");
        let mut object = store.watch(&Scope::object(&b), start).expect("a watch");
        let mut other = store.watch(&Scope::all(leases()), start).expect("a watch");
        let mut named = store
            .watch(
                &Scope {
                    name: Some("b".into()),
                    ..all()
                },
                start,
            )
            .expect("a watch");
        let a1 = commit_create(&store, &a, "1").await;
        let b1 = commit_create(&store, &b, "1").await;
        commit_one(&store, update(&a, a1, "2")).await;
        commit_one(&store, delete(&b, b1)).await;
        let of_a = ["Added n/a 1", "Modified n/a 2"];
        let of_b = ["Added m/b 1", "Deleted m/b 1"];
        let of_all = [of_a[0], of_b[0], of_a[1], of_b[1]];
        for (watch, expected) in [
            (&mut everything, &of_all[..]),
            (&mut namespace, &of_a),
            (&mut object, &of_b),
            (&mut named, &of_b),
        ] {
            for text in expected {
                assert_eq!(describe_event(&next(watch).await), *text, "{engine}");
            }
            assert_eq!(watch.progress(), Some(store.revision()), "{engine}");
        }
        assert_eq!(other.progress(), Some(store.revision()), "{engine}");
        drop((everything, namespace, object, named));
        assert_eq!(store.statistics().watchers, 1, "{engine}");

        // A watch from an earlier revision replays the same events.
        let mut late = store.watch(&all(), a1).expect("a watch");
        assert_eq!(late.progress(), None, "{engine}");
        for text in &of_all[1..] {
            assert_eq!(describe_event(&next(&mut late).await), *text, "{engine}");
        }
        store.close().await.expect("closed");
        assert!(late.next().await.is_none(), "{engine}");
        assert!(other.next().await.is_none(), "{engine}");
        assert!(matches!(
            store.commit(vec![create(&a, "3")]).await,
            Err(CommitError::Unavailable(_))
        ));
    }
}

#[tokio::test]
async fn a_watch_from_a_future_revision_skips_earlier_events() {
    for (
        engine,
        TestStore {
            store,
            backend: _home,
        },
    ) in engines(options()).await
    {
        let (a, b) = (key("n", "a"), key("n", "b"));
        let mut watch = store
            .watch(&all(), Revision(store.revision().0 + 1))
            .expect("a watch");
        assert_eq!(watch.progress(), None, "{engine}");
        commit_create(&store, &a, "1").await;
        commit_create(&store, &b, "1").await;
        assert_eq!(describe_event(&next(&mut watch).await), "Added n/b 1");
    }
}

#[tokio::test]
async fn a_renewal_is_seen_by_all_and_changes_no_revision() {
    for (
        engine,
        TestStore {
            store,
            backend: _home,
        },
    ) in engines(options()).await
    {
        let lease = lease("m1");
        let at = commit_create(&store, &lease, "0").await;
        let (_, mut watch) = store.list_and_watch(&Scope::object(&lease));
        let (_, other) = store.list_and_watch(&all());
        let commits = store.statistics().commits;
        for n in 1..=3 {
            let text = n.to_string();
            store.renew(&lease, body("m1", &text)).expect("renewed");
            let event = next(&mut watch).await;
            assert_eq!(
                describe_event(&event),
                format!("Modified karmada-cluster/m1 {n}")
            );
            assert_eq!(event.revision, at, "{engine}");
            let previous = event.previous.expect("a previous state");
            assert_eq!(value(&previous.json), (n - 1).to_string(), "{engine}");
        }
        assert_eq!(store.revision(), at, "{engine}");
        assert_eq!(store.statistics().commits, commits, "{engine}");
        assert_eq!(other.progress(), Some(at), "{engine}");

        // A durable write, here a deletion, sees the renewed state.
        let deleted = store
            .commit(vec![delete(&lease, at)])
            .await
            .expect("deleted");
        assert_eq!(value(&deleted[0].json), "3", "{engine}");
        assert!(matches!(
            store.renew(&lease, body("m1", "4")),
            Err(CommitError::Conflict { current: None, .. })
        ));
    }
}

#[tokio::test]
async fn a_renewal_from_a_stale_object_is_rejected() {
    for (
        engine,
        TestStore {
            store,
            backend: _home,
        },
    ) in engines(options()).await
    {
        let lease = lease("m1");
        let at = commit_create(&store, &lease, "0").await;
        let first = store.get(&lease).expect("the object exists");
        let second = store
            .renew_from(&first, body("m1", "1"))
            .expect("nothing came in between");
        assert!(
            store.renew_from(&first, body("m1", "2")).is_err(),
            "{engine}: another renewal came in between"
        );
        store
            .commit(vec![update(&lease, at, "3")])
            .await
            .expect("updated");
        assert!(
            store.renew_from(&second, body("m1", "4")).is_err(),
            "{engine}: a durable write came in between"
        );
        let current = store.get(&lease).expect("the object exists");
        assert_eq!(value(&current.json), "3", "{engine}");
    }
}

#[tokio::test]
async fn a_slow_watcher_gets_lagged_and_is_closed() {
    let mut options = options();
    options.watcher_events = 3;
    for (
        engine,
        TestStore {
            store,
            backend: _home,
        },
    ) in engines(options).await
    {
        let (_, mut watch) = store.list_and_watch(&all());
        for n in 0..4 {
            commit_create(&store, &key("n", &n.to_string()), "1").await;
        }
        assert_eq!(watch.progress(), None, "{engine}");
        assert_eq!(
            watch.next().await.map(|event| event.map(|_| ())),
            Some(Err(Lagged))
        );
        assert!(watch.next().await.is_none());
        assert_eq!(store.statistics().watchers, 0);
    }
}

#[tokio::test]
async fn stalled_watchers_are_closed_once_they_hold_a_gibibyte_together() {
    let store = Store::in_memory(options());
    let stalled: Vec<_> = (0..2000).map(|_| store.list_and_watch(&all()).1).collect();
    let (_, mut reader) = store.list_and_watch(&all());
    for n in 0..8 {
        commit_create(&store, &key("n", &n.to_string()), &"1".repeat(256 << 10)).await;
        assert!(reader.next().await.unwrap().is_ok());
    }
    // Each holds 2 MiB by now.
    assert!((1..=stalled.len() * 3 / 10).contains(&store.statistics().watchers));
}

#[tokio::test]
async fn revisions_before_the_ring_expire_lists_and_collapse_watch_events() {
    let mut options = options();
    options.ring_events = 4;
    options.deletions = 2;
    for (
        engine,
        TestStore {
            store,
            backend: _home,
        },
    ) in engines(options).await
    {
        let start = store.revision();
        let (kept, gone) = (key("n", "kept"), key("n", "gone"));
        let mut at = commit_create(&store, &kept, "0").await;
        let created_at = commit_create(&store, &gone, "0").await;
        for n in 1..=5 {
            at = commit_one(&store, update(&kept, at, &n.to_string())).await;
        }
        commit_one(&store, delete(&gone, created_at)).await;
        let query = ListQuery {
            at: Some(created_at),
            ..ListQuery::default()
        };
        assert_eq!(
            store
                .list(&all(), &query, &|_| true)
                .expect_err("the revision has expired")
                .requested,
            created_at
        );
        // Neither object existed at `start`, and only one exists now.
        let mut watch = store.watch(&all(), start).expect("a watch");
        let event = next(&mut watch).await;
        assert_eq!(describe_event(&event), "Added n/kept 5");
        assert!(event.previous.is_none(), "{engine}");
        assert_eq!(watch.progress(), Some(store.revision()));
        // Both objects existed when the second one was created.
        let mut watch = store.watch(&all(), created_at).expect("a watch");
        assert_eq!(describe_event(&next(&mut watch).await), "Modified n/kept 5");
        assert_eq!(next(&mut watch).await.kind, EventKind::Deleted);

        for name in ["x", "y"] {
            let at = commit_create(&store, &key("n", name), "0").await;
            commit_one(&store, delete(&key("n", name), at)).await;
        }
        let expired = store
            .watch(&all(), created_at)
            .expect_err("the deletions are discarded");
        assert_eq!(expired.requested, created_at);
        assert!(expired.oldest > created_at);
        assert!(store.watch(&all(), expired.oldest).is_ok());
    }
}

#[tokio::test]
async fn reached_waits_for_a_revision() {
    for (
        engine,
        TestStore {
            store,
            backend: _home,
        },
    ) in engines(options()).await
    {
        let target = Revision(store.revision().0 + 2);
        let waiting = tokio::spawn({
            let store = store.clone();
            async move { store.reached(target).await }
        });
        commit_create(&store, &key("n", "a"), "1").await;
        assert!(!waiting.is_finished(), "{engine}");
        commit_create(&store, &key("n", "b"), "1").await;
        tokio::time::timeout(std::time::Duration::from_secs(10), waiting)
            .await
            .expect("in time")
            .expect("reached");
    }
}

#[tokio::test]
async fn an_empty_transaction_writes_nothing() {
    for (
        engine,
        TestStore {
            store,
            backend: _home,
        },
    ) in engines(options()).await
    {
        assert!(
            store
                .commit(Vec::new())
                .await
                .expect("an empty commit")
                .is_empty()
        );
        assert_eq!(store.statistics().writes, 0, "{engine}");
    }
}

#[tokio::test]
async fn writes_of_one_transaction_are_seen_together_and_in_order() {
    for (
        engine,
        TestStore {
            store,
            backend: _home,
        },
    ) in engines(options()).await
    {
        let start = store.revision();
        let objects = store
            .commit(vec![
                create(&key("n", "a"), "1"),
                create(&key("n", "b"), "1"),
            ])
            .await
            .expect("written");
        let [first, second] = [objects[0].revision, objects[1].revision];
        assert!(start < first && first <= second, "{engine}");
        let mut watch = store.watch(&all(), start).expect("a watch");
        for text in ["Added n/a 1", "Added n/b 1"] {
            assert_eq!(describe_event(&next(&mut watch).await), text, "{engine}");
        }
        // If each write has its own revision, a watch that resumes between them receives the second.
        let mut watch = store.watch(&all(), first).expect("a watch");
        if first < second {
            assert_eq!(
                describe_event(&next(&mut watch).await),
                "Added n/b 1",
                "{engine}"
            );
        }
        assert_eq!(watch.progress(), Some(second), "{engine}");
        let stale = Precondition::At(start);
        assert!(
            store
                .commit(vec![put(&key("n", "b"), stale, "2")])
                .await
                .is_err(),
            "{engine}"
        );
    }
}

#[tokio::test]
async fn writes_survive_reopening_the_store() {
    for backend in Backend::all().into_iter().filter(Backend::is_persistent) {
        let engine = backend.name();
        let store = backend.open(options()).await;
        let (a, b, c) = (key("n", "a"), key("n", "b"), key("n", "c"));
        let a1 = commit_create(&store, &a, "1").await;
        let a2 = commit_one(&store, update(&a, a1, "2")).await;
        let b1 = commit_create(&store, &b, "1").await;
        store
            .set_state("heard", bytes::Bytes::from_static(b"then"))
            .await
            .expect("stored");
        let cluster_scoped = Key::new(Resource::new("core.example.com", "things"), None, "c");
        commit_create(&store, &cluster_scoped, "3").await;
        commit_one(&store, delete(&b, b1)).await;
        let before = store.get(&a).expect("the object exists");
        let newest = store.revision();
        store.close().await.expect("closed");

        let store = backend.open(options()).await;
        assert!(store.revision() >= newest, "{engine}");
        let object = store.get(&a).expect("the object exists");
        assert_eq!((object.revision, object.created), (a2, a1), "{engine}");
        assert_eq!(object.json, before.json, "{engine}");
        assert!(store.get(&b).is_none(), "{engine}");
        let object = store.get(&cluster_scoped).expect("the object exists");
        assert_eq!(value(&object.json), "3", "{engine}");
        assert_eq!(
            store.state("heard").as_deref(),
            Some(&b"then"[..]),
            "{engine}"
        );
        let before = store.revision();
        assert!(commit_create(&store, &c, "1").await > before, "{engine}");
        store.close().await.expect("closed");
    }
}

#[tokio::test]
async fn many_writers_of_one_object_lose_no_write() {
    const WRITERS: usize = 8;
    const WRITES: u64 = 25;
    for (
        engine,
        TestStore {
            store,
            backend: _home,
        },
    ) in engines(options()).await
    {
        let counter = key("n", "counter");
        commit_create(&store, &counter, "0").await;
        let (_, mut watch) = store.list_and_watch(&all());
        let writers = (0..WRITERS).map(|_| {
            let (store, counter) = (store.clone(), counter.clone());
            tokio::spawn(async move {
                let mut written = 0;
                while written < WRITES {
                    let object = store.get(&counter).expect("the object exists");
                    let count: u64 = value(&object.json).parse().expect("a number");
                    let next = update(&counter, object.revision, &(count + 1).to_string());
                    match store.commit(vec![next]).await {
                        Ok(_) => written += 1,
                        Err(CommitError::Conflict { .. }) => {}
                        Err(other) => panic!("{other}"),
                    }
                }
            })
        });
        for done in futures::future::join_all(writers).await {
            done.expect("written");
        }
        for count in 1..=WRITERS as u64 * WRITES {
            let event = next(&mut watch).await;
            assert_eq!(value(&event.object.json), count.to_string(), "{engine}");
        }
        store.close().await.expect("closed");
    }
}

#[tokio::test]
async fn a_body_with_an_invalid_revision_offset_is_rejected() {
    for (
        engine,
        TestStore {
            store,
            backend: _home,
        },
    ) in engines(options()).await
    {
        let a = key("n", "a");
        let at = commit_create(&store, &a, "1").await;
        for version_at in [0, 3, 10_000] {
            let mut invalid = body("a", "2");
            invalid.version_at = version_at;
            let write = evenkeel_store::Write {
                key: a.clone(),
                precondition: Precondition::At(at),
                change: evenkeel_store::Change::Put(invalid.clone()),
            };
            assert!(
                store.commit(vec![write]).await.is_err(),
                "{engine} {version_at}"
            );
            assert!(store.renew(&a, invalid).is_err(), "{engine} {version_at}");
        }
        assert_eq!(store.revision(), at, "{engine}");
    }
}
