//! Model-based property tests: on every engine, any sequence of operations must give the same results as an in-memory model.

use std::collections::BTreeMap;

use evenkeel_store::{
    CommitError, EventKind, ListQuery, Precondition, Revision, Scope, Store, StoreOptions, Watch,
};
use proptest::prelude::*;

use crate::common::{homes::Backend, *};

#[derive(Clone, Debug)]
enum Op {
    /// Creates or updates an object. With `stale`, the write has a precondition that fails.
    Write {
        object: usize,
        stale: bool,
    },
    Delete {
        object: usize,
    },
    /// Writes two objects in one transaction.
    Both {
        first: usize,
        second: usize,
    },
    Renew,
    /// Lists and watches from a past revision. `part` is its position in the history, in 256ths.
    ReadPast {
        part: u8,
    },
    /// Lets the engine discard history that the store cannot serve.
    Compact,
    /// Drops the engine's connections.
    DropConnections,
    /// Closes and reopens the store, if the engine is persistent.
    Reopen,
}

const OBJECTS: usize = 7;

fn ops() -> impl Strategy<Value = Vec<Op>> {
    let object = 0..OBJECTS;
    let op = prop_oneof![
        6 => (object.clone(), prop::bool::weighted(0.2))
            .prop_map(|(object, stale)| Op::Write { object, stale }),
        4 => object.clone().prop_map(|object| Op::Delete { object }),
        2 => (object.clone(), object).prop_map(|(first, second)| Op::Both { first, second }),
        1 => Just(Op::Renew),
        4 => any::<u8>().prop_map(|part| Op::ReadPast { part }),
        1 => Just(Op::Compact),
        1 => Just(Op::DropConnections),
        1 => Just(Op::Reopen),
    ];
    prop::collection::vec(op, 1..60)
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct State {
    value: String,
    revision: Revision,
    created: Revision,
}

type States = BTreeMap<String, State>;

/// The expected state of the store at every revision.
struct Model {
    history: BTreeMap<Revision, States>,
    renewals: usize,
}

impl Model {
    fn new(start: Revision) -> Self {
        Self {
            history: BTreeMap::from([(start, States::new())]),
            renewals: 0,
        }
    }

    fn now(&self) -> &States {
        self.history.last_key_value().expect("a start").1
    }

    fn revision(&self) -> Revision {
        *self.history.last_key_value().expect("a start").0
    }

    fn at(&self, revision: Revision) -> &States {
        self.history
            .range(..=revision)
            .next_back()
            .expect("a start")
            .1
    }
}

fn path(object: usize) -> evenkeel_store::Key {
    key(["a", "a-b", "b"][object % 3], &format!("o{object}"))
}

fn states(objects: &[std::sync::Arc<evenkeel_store::Object>]) -> States {
    objects
        .iter()
        .map(|object| {
            let state = State {
                value: value(&object.json),
                revision: object.revision,
                created: object.created,
            };
            (object.key.path.to_string(), state)
        })
        .collect()
}

/// Applies one transaction to both the store and the model.
async fn write(store: &Store, model: &mut Model, objects: &[(usize, bool)], stale: bool, n: usize) {
    let mut after = model.now().clone();
    let mut writes = Vec::new();
    let mut steps = Vec::new();
    for (index, (object, deletes)) in objects.iter().enumerate() {
        let key = path(*object);
        let current = model.now().get(&*key.path).map(|state| state.revision);
        let precondition = match (current, stale) {
            (Some(revision), false) => Precondition::At(revision),
            (None, false) | (Some(_), true) => Precondition::Absent,
            (None, true) => Precondition::At(model.revision()),
        };
        let text = format!("{n}-{index}");
        steps.push((key.path.to_string(), *deletes, text.clone()));
        writes.push(match (*deletes, current) {
            (true, at) => delete(&key, at.unwrap_or(Revision(1))),
            (false, _) => put(&key, precondition, &text),
        });
    }
    let possible = !stale
        && objects
            .iter()
            .all(|(object, deletes)| !deletes || model.now().contains_key(&*path(*object).path))
        && (objects.len() == 1 || objects[0].0 != objects[1].0);
    match store.commit(writes).await {
        Ok(written) => {
            assert!(possible, "{objects:?} stale {stale} was written");
            let before = model.revision();
            for (object, (path, deletes, text)) in written.iter().zip(steps) {
                assert!(object.revision > before, "revisions rise");
                assert!(
                    object.revision >= model.revision(),
                    "in the order of writes"
                );
                if deletes {
                    after.remove(&path);
                } else {
                    let created = after
                        .get(&path)
                        .map_or(object.revision, |state| state.created);
                    let state = State {
                        value: text,
                        revision: object.revision,
                        created,
                    };
                    after.insert(path, state);
                }
                model.history.insert(object.revision, after.clone());
            }
        }
        Err(CommitError::Conflict { .. }) => {
            assert!(!possible, "{objects:?} was rejected");
        }
        Err(other) => panic!("{other}"),
    }
}

/// Drains a watch and applies its events to `states`.
async fn drain_watch(watch: &mut Watch, states: &mut States) {
    let mut last = Revision(0);
    while watch.progress().is_none() {
        let event = next(watch).await;
        assert!(event.revision >= last);
        last = event.revision;
        let path = event.object.key.path.to_string();
        let known = states.contains_key(&path);
        match event.kind {
            EventKind::Added => assert!(!known, "{path} already existed"),
            EventKind::Modified | EventKind::Deleted => assert!(known, "{path} did not exist"),
        }
        if event.kind == EventKind::Deleted {
            states.remove(&path);
        } else {
            let state = State {
                value: value(&event.object.json),
                revision: event.revision,
                created: event.object.created,
            };
            states.insert(path, state);
        }
    }
}

async fn check_past_revision(store: &Store, model: &Model, part: u8, opened: Revision) {
    let revisions: Vec<_> = model.history.keys().copied().collect();
    let at = revisions[revisions.len() * usize::from(part) / 256];
    // A shared etcd also has revisions of other prefixes, so the store may have been opened after our latest write.
    let is_newest = at == model.revision() && at >= opened;
    for scope in [all(), Scope::namespace(pods(), "a")] {
        let within = |states: &States| -> States {
            states
                .iter()
                .filter(|(path, _)| scope.namespace.is_none() || path.starts_with("a/"))
                .map(|(path, state)| (path.clone(), state.clone()))
                .collect()
        };
        let query = ListQuery {
            at: Some(at),
            ..ListQuery::default()
        };
        match store.list(&scope, &query, &|_| true) {
            Ok(listing) => {
                assert_eq!(
                    states(&listing.objects),
                    within(model.at(at)),
                    "list at {at}"
                );
                assert!(
                    listing
                        .objects
                        .is_sorted_by_key(|object| object.key.path.clone())
                );
            }
            Err(expired) => {
                assert!(at < expired.oldest && !is_newest);
                assert!(expired.oldest >= opened);
            }
        }
        match store.watch(&scope, at) {
            Ok(mut watch) => {
                let mut states = within(model.at(at));
                drain_watch(&mut watch, &mut states).await;
                assert_eq!(states, within(model.now()), "watch from {at}");
            }
            Err(expired) => assert!(at < expired.oldest && !is_newest),
        }
    }
}

async fn check(ops: Vec<Op>, backend: Backend, options: StoreOptions) {
    let open = async || backend.open(options.clone()).await;
    let mut store = open().await;
    let lease = lease("m");
    let mut lease_state = commit_create(&store, &lease, "0").await;
    let mut model = Model::new(lease_state);
    let mut opened = model.revision();
    let (_, mut live) = store.list_and_watch(&all());
    let mut observed = States::new();
    for (n, op) in ops.into_iter().enumerate() {
        match op {
            Op::Write { object, stale } => {
                write(&store, &mut model, &[(object, false)], stale, n).await;
            }
            Op::Delete { object } => write(&store, &mut model, &[(object, true)], false, n).await,
            Op::Both { first, second } => {
                let both = [(first, false), (second, false)];
                write(&store, &mut model, &both, false, n).await;
            }
            Op::Renew => {
                model.renewals += 1;
                let body = body("m", &model.renewals.to_string());
                let renewed = store.renew(&lease, body).expect("renewed");
                assert_eq!(renewed.revision, lease_state);
                lease_state = renewed.revision;
            }
            Op::ReadPast { part } => check_past_revision(&store, &model, part, opened).await,
            Op::Compact => store.compact(),
            Op::DropConnections => backend.drop_connections(&store).await,
            Op::Reopen if backend.is_persistent() => {
                store.close().await.expect("closed");
                assert_watch_ends(&mut live, &mut observed).await;
                store = open().await;
                opened = store.revision();
                if !backend.persists_renewals() {
                    model.renewals = 0;
                }
                live = store
                    .watch(&all(), opened)
                    .expect("the newest revision is known");
            }
            Op::Reopen => {}
        }
        drain_watch(&mut live, &mut observed).await;
        assert_eq!(store.revision(), model.revision().max(opened));
        assert_eq!(&observed, model.now());
        let listing = store
            .list(&all(), &ListQuery::default(), &|_| true)
            .expect("a list at the current revision");
        assert_eq!(&states(&listing.objects), model.now());
        let stored = store.get(&lease).expect("the object exists");
        assert_eq!(value(&stored.json), model.renewals.to_string());
    }
    store.close().await.expect("closed");
}

/// Asserts that a drained watch ends without further events when the store closes.
async fn assert_watch_ends(watch: &mut Watch, observed: &mut States) {
    let before = observed.clone();
    assert!(watch.next().await.is_none());
    assert_eq!(*observed, before);
}

fn run(check: impl Future<Output = ()>) {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime")
        .block_on(check);
}

fn small_history(ring: usize, deletions: usize) -> StoreOptions {
    let mut options = options();
    options.ring_events = ring;
    options.deletions = deletions;
    options
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(192) })]

    #[test]
    fn in_memory(ops in ops(), ring in 1_usize..40, deletions in 1_usize..10) {
        run(check(ops, Backend::Memory, small_history(ring, deletions)));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(24) })]

    #[test]
    fn embedded(ops in ops(), ring in 1_usize..40, deletions in 1_usize..10) {
        run(check(ops, Backend::embedded(), small_history(ring, deletions)));
    }
}

#[cfg(feature = "etcd")]
proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(24) })]

    #[test]
    fn etcd(ops in ops(), ring in 1_usize..40, deletions in 1_usize..10) {
        if let Some(home) = Backend::etcd() {
            run(check(ops, home, small_history(ring, deletions)));
        }
    }
}
