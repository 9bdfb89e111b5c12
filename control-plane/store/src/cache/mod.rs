//! The watch cache: every object once, as the bytes that go on the wire; recent changes; and who wants to hear of
//! them. All reads are answered here. The engine feeds it through [`Sink`](crate::engine::Sink).
//!
//! - [`ring`]: recent changes, for watches that resume and lists at an older revision
//! - `blobs`: what is kept beside objects
//! - `sink`: what the engine tells of
//! - [`subscribers`]: who is woken by which change
//! - [`queue`]: what waits for one watcher

mod blobs;
pub(crate) mod queue;
pub(crate) mod ring;
mod sink;
pub(crate) mod subscribers;

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    ops::Bound,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::Waker,
};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};

use self::{
    queue::Queue,
    ring::{Deletions, Ring},
    subscribers::Subscribers,
};
use crate::{
    Body, CommitError, Event, EventKind, Expired, Key, ListQuery, Listing, Object, Resource,
    Revision, Scope, StoreOptions,
    engine::{Blob, History},
};

/// How many objects a list with a limit looks at in one go, at least.
const PIECE: usize = 256;

type Objects = BTreeMap<Arc<str>, Arc<Object>>;

/// See the [module](self).
pub(crate) struct Cache {
    contents: RwLock<Contents>,
    /// Locked after `contents`, where both are.
    subscribers: Mutex<Subscribers>,
    /// The revision up to which every event has been put into the queues.
    published: AtomicU64,
    reached: tokio::sync::watch::Sender<Revision>,
    blobs: RwLock<BTreeMap<Blob, Bytes>>,
    volatile_writes: AtomicU64,
    events: AtomicU64,
    watcher_events: usize,
}

/// A part of a list, before any filter.
struct Piece {
    objects: Vec<Arc<Object>>,
    /// Of when it is.
    revision: Revision,
    /// Where the next part begins: behind this path. `None`: there is none.
    end: Option<Arc<str>>,
}

struct Contents {
    objects: HashMap<Resource, Objects>,
    revision: Revision,
    ring: Ring,
    deletions: Deletions,
    /// Objects that were renewed since the last checkpoint.
    renewed: HashSet<Key>,
    count: usize,
    bytes: usize,
    closed: bool,
}

/// How much the cache holds.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Sizes {
    pub objects: usize,
    pub bytes: usize,
    pub ring_events: usize,
    pub ring_bytes: usize,
    pub watchers: usize,
    pub events: u64,
    pub volatile_writes: u64,
}

impl Cache {
    pub fn new(options: &StoreOptions) -> Self {
        Self {
            contents: RwLock::new(Contents {
                objects: HashMap::new(),
                revision: Revision::default(),
                ring: Ring::new(options.ring_events, options.ring_bytes),
                deletions: Deletions::new(options.deletions, options.deletion_bytes),
                renewed: HashSet::new(),
                count: 0,
                bytes: 0,
                closed: false,
            }),
            subscribers: Mutex::default(),
            published: AtomicU64::new(0),
            reached: tokio::sync::watch::Sender::new(Revision::default()),
            blobs: RwLock::default(),
            volatile_writes: AtomicU64::new(0),
            events: AtomicU64::new(0),
            watcher_events: options.watcher_events,
        }
    }

    /// Fills in what was stored before: pages of objects, before anything is applied.
    pub fn load(&self, objects: Vec<Arc<Object>>) {
        let mut contents = self.contents.write();
        for object in objects {
            contents.put(object);
        }
    }

    /// Ends the loading: the revision, and what is remembered beside the objects.
    pub fn loaded(&self, revision: Revision, history: History) {
        *self.blobs.write() = history.blobs.into_iter().collect();
        let mut contents = self.contents.write();
        contents.revision = revision;
        contents.ring.start(revision);
        contents.deletions.start(history.floor, history.deletions);
        self.published.store(revision.0, Ordering::Release);
        self.reached.send_replace(revision);
    }

    pub fn revision(&self) -> Revision {
        Revision(self.published.load(Ordering::Acquire))
    }

    pub async fn reached(&self, revision: Revision) {
        let mut receiver = self.reached.subscribe();
        // The sender lives in `self`, so this ends only by the condition.
        let _ = receiver.wait_for(|at| *at >= revision).await;
    }

    pub fn get(&self, key: &Key) -> Option<Arc<Object>> {
        let contents = self.contents.read();
        contents
            .objects
            .get(&key.resource)?
            .get(&key.path)
            .map(Arc::clone)
    }

    pub fn list(
        &self,
        scope: &Scope,
        query: &ListQuery,
        filter: &dyn Fn(&Object) -> bool,
    ) -> Result<Listing, Expired> {
        // The filter runs outside the lock, so that no list holds up a write.
        let Some(limit) = query.limit else {
            let piece =
                self.contents
                    .read()
                    .piece(scope, query.after.as_deref(), query.at, None)?;
            return Ok(Listing::all(piece.objects, piece.revision, filter));
        };
        self.page(scope, query, limit, filter)
    }

    /// A list with a limit, gathered piece by piece, so that a page costs what it holds. All pieces are of one revision,
    /// that of the first.
    fn page(
        &self,
        scope: &Scope,
        query: &ListQuery,
        limit: usize,
        filter: &dyn Fn(&Object) -> bool,
    ) -> Result<Listing, Expired> {
        let mut objects = Vec::new();
        let mut at = query.at;
        let mut after: Option<Arc<str>> = query.after.as_deref().map(Into::into);
        loop {
            let size = PIECE.max(limit.saturating_sub(objects.len()).saturating_add(1));
            let piece = self
                .contents
                .read()
                .piece(scope, after.as_deref(), at, Some(size))?;
            at = Some(piece.revision);
            for object in piece.objects {
                if !filter(&object) {
                    continue;
                }
                if objects.len() == limit {
                    let last = objects.last().map(|last: &Arc<Object>| &*last.key.path);
                    let after = last.or(query.after.as_deref());
                    let remaining = self.contents.read().count(scope, after, piece.revision)?;
                    return Ok(Listing {
                        objects,
                        revision: piece.revision,
                        more: true,
                        remaining: Some(remaining),
                    });
                }
                objects.push(object);
            }
            if piece.end.is_none() {
                return Ok(Listing::all(objects, piece.revision, &|_| true));
            }
            after = piece.end;
        }
    }

    /// The object in memory gets another body and keeps its revision.
    pub fn renew(
        &self,
        key: &Key,
        from: Option<&Arc<Object>>,
        body: Body,
    ) -> Result<Arc<Object>, CommitError> {
        let mut wakers = Vec::new();
        let object = {
            let mut contents = self.contents.write();
            if contents.closed {
                return Err(CommitError::Unavailable("the store is closed".into()));
            }
            let Some(previous) = contents.find(key).map(Arc::clone) else {
                return Err(CommitError::Conflict {
                    key: key.clone(),
                    current: None,
                });
            };
            if from.is_some_and(|from| !Arc::ptr_eq(from, &previous)) {
                return Err(CommitError::Conflict {
                    key: key.clone(),
                    current: Some(previous),
                });
            }
            let object = Arc::new(Object::assemble(
                previous.key.clone(),
                body,
                previous.revision,
                previous.created,
            ));
            contents.put(Arc::clone(&object));
            contents.renewed.insert(object.key.clone());
            let event = Arc::new(Event {
                kind: EventKind::Modified,
                object: Arc::clone(&object),
                previous: Some(previous),
                revision: object.revision,
            });
            // A watch that starts in the future hears nothing before it, so the time of this event counts, not the
            // revision of its object.
            let now = contents.revision.next();
            self.subscribers.lock().publish(&event, now, &mut wakers);
            object
        };
        self.volatile_writes.fetch_add(1, Ordering::Relaxed);
        wakers.into_iter().for_each(Waker::wake);
        Ok(object)
    }

    /// Takes the objects that were renewed since the last call.
    pub fn take_renewed(&self) -> Vec<Arc<Object>> {
        let mut contents = self.contents.write();
        let keys = std::mem::take(&mut contents.renewed);
        keys.iter()
            .filter_map(|key| contents.find(key).map(Arc::clone))
            .collect()
    }

    /// Marks objects as renewed again, since they could not be put on disk.
    pub fn give_back_renewed(&self, keys: Vec<Key>) {
        self.contents.write().renewed.extend(keys);
    }

    /// The revision up to which deletions are forgotten.
    pub fn floor(&self) -> Revision {
        self.contents.read().deletions.floor()
    }

    /// Subscribes, and returns what already happened after `after`.
    pub fn subscribe(
        &self,
        scope: &Scope,
        after: Revision,
    ) -> Result<(Arc<Queue>, Vec<Arc<Event>>), Expired> {
        let contents = self.contents.read();
        let past = contents.changes(scope, after)?;
        Ok((self.enter(&contents, scope, after), past))
    }

    /// Lists and subscribes at one revision.
    pub fn list_and_subscribe(&self, scope: &Scope) -> (Listing, Arc<Queue>) {
        let contents = self.contents.read();
        let objects = contents.present(scope, None).map(Arc::clone).collect();
        let revision = contents.revision;
        let queue = self.enter(&contents, scope, revision);
        drop(contents);
        (Listing::all(objects, revision, &|_| true), queue)
    }

    /// The lock on `contents` keeps events out until the queue is in place.
    fn enter(&self, contents: &Contents, scope: &Scope, after: Revision) -> Arc<Queue> {
        let queue = Arc::new(Queue::new(after, self.watcher_events));
        if contents.closed {
            queue.close();
        } else {
            self.subscribers.lock().insert(scope, Arc::clone(&queue));
        }
        queue
    }

    pub fn unsubscribe(&self, scope: &Scope, queue: &Arc<Queue>) {
        self.subscribers.lock().remove(scope, queue);
    }

    /// Ends all watches; no renewal is taken any more.
    pub fn close(&self) {
        let mut contents = self.contents.write();
        contents.closed = true;
        let wakers = self.subscribers.lock().close();
        drop(contents);
        wakers.into_iter().for_each(Waker::wake);
    }

    pub fn sizes(&self) -> Sizes {
        let contents = self.contents.read();
        Sizes {
            objects: contents.count,
            bytes: contents.bytes,
            ring_events: contents.ring.len(),
            ring_bytes: contents.ring.bytes(),
            watchers: self.subscribers.lock().len(),
            events: self.events.load(Ordering::Relaxed),
            volatile_writes: self.volatile_writes.load(Ordering::Relaxed),
        }
    }
}

impl Contents {
    fn find(&self, key: &Key) -> Option<&Arc<Object>> {
        self.objects.get(&key.resource)?.get(&key.path)
    }

    fn put(&mut self, object: Arc<Object>) -> Option<Arc<Object>> {
        self.bytes += object.json.len();
        let of_resource = match self.objects.get_mut(&object.key.resource) {
            Some(objects) => objects,
            None => self.objects.entry(object.key.resource.clone()).or_default(),
        };
        let previous = of_resource.insert(Arc::clone(&object.key.path), object);
        match &previous {
            Some(previous) => self.bytes -= previous.json.len(),
            None => self.count += 1,
        }
        previous
    }

    fn remove(&mut self, key: &Key) -> Option<Arc<Object>> {
        let previous = self.objects.get_mut(&key.resource)?.remove(&key.path)?;
        self.bytes -= previous.json.len();
        self.count -= 1;
        Some(previous)
    }

    /// What a list chooses from: the objects of the scope behind `after`, as they were at `at`; about `size` of them.
    fn piece(
        &self,
        scope: &Scope,
        after: Option<&str>,
        at: Option<Revision>,
        size: Option<usize>,
    ) -> Result<Piece, Expired> {
        let mut present = self.present(scope, after).map(Arc::clone);
        let objects: Vec<_> = match size {
            None => present.collect(),
            Some(size) => present.by_ref().take(size).collect(),
        };
        let is_whole = size.is_none_or(|size| objects.len() < size);
        let end = objects.last().filter(|_| !is_whole);
        let end = end.map(|last| Arc::clone(&last.key.path));
        let Some(at) = at.filter(|at| *at < self.revision) else {
            return Ok(Piece {
                objects,
                revision: self.revision,
                end,
            });
        };
        let mut undone = self.ring.undo(scope, after, at)?;
        if let Some(end) = &end {
            undone.retain(|path, _| path <= end);
        }
        Ok(Piece {
            objects: ring::overlay(objects, undone),
            revision: at,
            end,
        })
    }

    /// How many objects of a scope there were behind `after` at a revision.
    fn count(&self, scope: &Scope, after: Option<&str>, at: Revision) -> Result<usize, Expired> {
        let mut count = self.present(scope, after).count();
        if at < self.revision {
            let present = self.objects.get(&scope.resource);
            for (path, state) in self.ring.undo(scope, after, at)? {
                let is_there = present.is_some_and(|objects| objects.contains_key(&path));
                count = count + usize::from(state.is_some()) - usize::from(is_there);
            }
        }
        Ok(count)
    }

    /// The objects of a scope as they are, in the order of their paths.
    fn present<'a>(
        &'a self,
        scope: &'a Scope,
        after: Option<&str>,
    ) -> impl Iterator<Item = &'a Arc<Object>> + 'a {
        let objects = self.objects.get(&scope.resource);
        let first = || objects?.values().next();
        // One object has its place, and each agent asks for its own Cluster; everything else is a range.
        let path = scope.name.as_ref().and_then(|name| match &scope.namespace {
            Some(namespace) => Some(format!("{namespace}/{name}")),
            None => first()?.key.namespace().is_none().then(|| name.to_string()),
        });
        let range = match path {
            Some(path) => {
                let behind = after.is_none_or(|after| path.as_str() > after);
                behind.then(|| (Bound::Included(path.clone()), Bound::Included(path)))
            }
            None => range_of(scope.namespace.as_deref(), after),
        };
        objects
            .zip(range)
            .into_iter()
            .flat_map(|(objects, (lower, upper))| {
                let bounds = (
                    lower.as_ref().map(String::as_str),
                    upper.as_ref().map(String::as_str),
                );
                objects.range::<str, _>(bounds)
            })
            .map(|(_, object)| object)
            .filter(|object| {
                scope
                    .name
                    .as_deref()
                    .is_none_or(|name| object.key.name() == name)
            })
    }

    /// The changes in a scope after a revision: each of them where the ring reaches back so far, else one for each
    /// object that changed.
    fn changes(&self, scope: &Scope, after: Revision) -> Result<Vec<Arc<Event>>, Expired> {
        if after >= self.ring.floor() {
            return Ok(self.ring.after(scope, after));
        }
        let deleted = self.deletions.after(scope, after)?;
        let mut events: Vec<_> = self
            .present(scope, None)
            .filter(|object| object.revision > after)
            .map(Arc::clone)
            .map(|object| {
                let kind = if object.created > after {
                    EventKind::Added
                } else {
                    EventKind::Modified
                };
                (kind, object)
            })
            .chain(deleted.map(|object| (EventKind::Deleted, object)))
            .map(|(kind, object)| {
                Arc::new(Event {
                    kind,
                    revision: object.revision,
                    object,
                    previous: None,
                })
            })
            .collect();
        events.sort_by_key(|event| event.revision);
        Ok(events)
    }
}

/// The paths of a namespace, or all, behind `after`. `None`: there can be none. Paths of a namespace are in
/// `[namespace/, namespace0)`, for `/` is followed by `0`.
fn range_of(
    namespace: Option<&str>,
    after: Option<&str>,
) -> Option<(Bound<String>, Bound<String>)> {
    let start = namespace.map(|namespace| format!("{namespace}/"));
    let end = namespace.map(|namespace| format!("{namespace}0"));
    if let (Some(end), Some(after)) = (&end, after)
        && after >= end.as_str()
    {
        return None;
    }
    let lower = match (start, after) {
        (Some(start), Some(after)) if after < start.as_str() => Bound::Included(start),
        (_, Some(after)) => Bound::Excluded(after.to_owned()),
        (Some(start), None) => Bound::Included(start),
        (None, None) => Bound::Unbounded,
    };
    Some((lower, end.map_or(Bound::Unbounded, Bound::Excluded)))
}
