//! The watch cache. It holds every object once, as the JSON that clients receive, along with recent events and the watchers. It
//! serves all reads. The engine updates it through [`Sink`](crate::engine::Sink).
//!
//! - [`ring`]: recent events, for resumed watches and for lists at an older revision
//! - `blobs`: state blobs and replica broadcasts
//! - `sink`: applies the engine's changes
//! - [`subscribers`]: the index of watchers by scope
//! - [`queue`]: the event queue of one watcher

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
    ring::{Deletions, EventRing},
    subscribers::Subscribers,
};
use crate::{
    Body, CommitError, Event, EventKind, Expired, Key, ListQuery, Listing, Object, Resource,
    Revision, Scope, StoreOptions,
    engine::{Blob, History},
};

/// The minimum number of objects that a paginated list reads per lock acquisition.
const MIN_CHUNK_SIZE: usize = 256;

type Objects = BTreeMap<Arc<str>, Arc<Object>>;

/// The watch cache of one store.
pub(crate) struct Cache {
    contents: RwLock<Contents>,
    /// Lock order: `contents` first, then `subscribers`.
    subscribers: Mutex<Subscribers>,
    /// The revision up to which all events have been queued for watchers.
    published: AtomicU64,
    reached: tokio::sync::watch::Sender<Revision>,
    blobs: RwLock<BTreeMap<Blob, Bytes>>,
    volatile_writes: AtomicU64,
    events: AtomicU64,
    watcher_events: usize,
}

/// One unfiltered chunk of a list.
struct ListChunk {
    objects: Vec<Arc<Object>>,
    /// The revision of the snapshot.
    revision: Revision,
    /// The path after which the next chunk starts, or `None` for the last chunk.
    end: Option<Arc<str>>,
}

struct Contents {
    objects: HashMap<Resource, Objects>,
    revision: Revision,
    ring: EventRing,
    deletions: Deletions,
    /// Objects that were renewed since the last checkpoint.
    renewed: HashSet<Key>,
    count: usize,
    bytes: usize,
    closed: bool,
}

/// The sizes and counters of the cache.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CacheStats {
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
                ring: EventRing::new(options.ring_events, options.ring_bytes),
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

    /// Inserts one page of the initial load. Must be called before any change is applied.
    pub fn load(&self, objects: Vec<Arc<Object>>) {
        let mut contents = self.contents.write();
        for object in objects {
            contents.put(object);
        }
    }

    /// Completes the initial load by setting the revision, the retained deletions and the blobs.
    pub fn finish_load(&self, revision: Revision, history: History) {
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
        // `self` owns the sender, so the wait cannot fail.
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
        // The filter runs outside the lock, so that a list does not block writes.
        let Some(limit) = query.limit else {
            let chunk =
                self.contents
                    .read()
                    .chunk(scope, query.after.as_deref(), query.at, None)?;
            return Ok(Listing::all(chunk.objects, chunk.revision, filter));
        };
        self.page(scope, query, limit, filter)
    }

    /// Lists one page, chunk by chunk, to avoid copying the whole scope. All chunks are read at the revision of the first.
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
            let size = MIN_CHUNK_SIZE.max(limit.saturating_sub(objects.len()).saturating_add(1));
            let chunk = self
                .contents
                .read()
                .chunk(scope, after.as_deref(), at, Some(size))?;
            at = Some(chunk.revision);
            for object in chunk.objects {
                if !filter(&object) {
                    continue;
                }
                if objects.len() == limit {
                    let last = objects.last().map(|last: &Arc<Object>| &*last.key.path);
                    let after = last.or(query.after.as_deref());
                    let remaining = self.contents.read().count(scope, after, chunk.revision)?;
                    return Ok(Listing {
                        objects,
                        revision: chunk.revision,
                        more: true,
                        remaining: Some(remaining),
                    });
                }
                objects.push(object);
            }
            if chunk.end.is_none() {
                return Ok(Listing::all(objects, chunk.revision, &|_| true));
            }
            after = chunk.end;
        }
    }

    /// Replaces the body of a cached object and keeps its revision. If `from` is given, it must be the current object.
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
            // Queues drop events up to their start revision. Use the next store revision instead of the object's, so that
            // only watches that start in the future skip this event.
            let now = contents.revision.next();
            self.subscribers.lock().publish(&event, now, &mut wakers);
            object
        };
        self.volatile_writes.fetch_add(1, Ordering::Relaxed);
        wakers.into_iter().for_each(Waker::wake);
        Ok(object)
    }

    /// Returns the objects that were renewed since the last call, and clears that set.
    pub fn take_renewed(&self) -> Vec<Arc<Object>> {
        let mut contents = self.contents.write();
        let keys = std::mem::take(&mut contents.renewed);
        keys.iter()
            .filter_map(|key| contents.find(key).map(Arc::clone))
            .collect()
    }

    /// Marks objects as renewed again after a failed checkpoint.
    pub fn requeue_renewed(&self, keys: Vec<Key>) {
        self.contents.write().renewed.extend(keys);
    }

    /// Returns the revision up to which deletions have been discarded.
    pub fn floor(&self) -> Revision {
        self.contents.read().deletions.floor()
    }

    /// Registers a watcher. Returns its queue and the events that already happened after `after`.
    pub fn subscribe(
        &self,
        scope: &Scope,
        after: Revision,
    ) -> Result<(Arc<Queue>, Vec<Arc<Event>>), Expired> {
        let contents = self.contents.read();
        let backlog = contents.events_after(scope, after)?;
        Ok((self.register_queue(&contents, scope, after), backlog))
    }

    /// Lists a scope and registers a watcher at the same revision.
    pub fn list_and_subscribe(&self, scope: &Scope) -> (Listing, Arc<Queue>) {
        let contents = self.contents.read();
        let objects = contents
            .current_objects(scope, None)
            .map(Arc::clone)
            .collect();
        let revision = contents.revision;
        let queue = self.register_queue(&contents, scope, revision);
        drop(contents);
        (Listing::all(objects, revision, &|_| true), queue)
    }

    /// Creates and registers a watcher's queue. The caller's lock on `contents` ensures that no event is missed meanwhile.
    fn register_queue(&self, contents: &Contents, scope: &Scope, after: Revision) -> Arc<Queue> {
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

    /// Ends all watches and rejects further renewals.
    pub fn close(&self) {
        let mut contents = self.contents.write();
        contents.closed = true;
        let wakers = self.subscribers.lock().close();
        drop(contents);
        wakers.into_iter().for_each(Waker::wake);
    }

    pub fn stats(&self) -> CacheStats {
        let contents = self.contents.read();
        CacheStats {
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
        let resource_objects = match self.objects.get_mut(&object.key.resource) {
            Some(objects) => objects,
            None => self.objects.entry(object.key.resource.clone()).or_default(),
        };
        let previous = resource_objects.insert(Arc::clone(&object.key.path), object);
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

    /// Returns about `size` unfiltered objects of `scope` that sort after `after`, as they were at revision `at`.
    fn chunk(
        &self,
        scope: &Scope,
        after: Option<&str>,
        at: Option<Revision>,
        size: Option<usize>,
    ) -> Result<ListChunk, Expired> {
        let mut current_objects = self.current_objects(scope, after).map(Arc::clone);
        let objects: Vec<_> = match size {
            None => current_objects.collect(),
            Some(size) => current_objects.by_ref().take(size).collect(),
        };
        let is_last = size.is_none_or(|size| objects.len() < size);
        let end = objects.last().filter(|_| !is_last);
        let end = end.map(|last| Arc::clone(&last.key.path));
        let Some(at) = at.filter(|at| *at < self.revision) else {
            return Ok(ListChunk {
                objects,
                revision: self.revision,
                end,
            });
        };
        let mut older_states = self.ring.states_at(scope, after, at)?;
        if let Some(end) = &end {
            older_states.retain(|path, _| path <= end);
        }
        Ok(ListChunk {
            objects: ring::overlay(objects, older_states),
            revision: at,
            end,
        })
    }

    /// Counts the objects of `scope` that sort after `after` at revision `at`.
    fn count(&self, scope: &Scope, after: Option<&str>, at: Revision) -> Result<usize, Expired> {
        let mut count = self.current_objects(scope, after).count();
        if at < self.revision {
            let current_objects = self.objects.get(&scope.resource);
            for (path, state) in self.ring.states_at(scope, after, at)? {
                let exists_now = current_objects.is_some_and(|objects| objects.contains_key(&path));
                count = count + usize::from(state.is_some()) - usize::from(exists_now);
            }
        }
        Ok(count)
    }

    /// Iterates over the current objects of `scope` in path order, starting after `after`.
    fn current_objects<'a>(
        &'a self,
        scope: &'a Scope,
        after: Option<&str>,
    ) -> impl Iterator<Item = &'a Arc<Object>> + 'a {
        let objects = self.objects.get(&scope.resource);
        let first = || objects?.values().next();
        // Look up a single object by its path, because every agent lists its own Cluster. Other scopes scan a range.
        let path = scope.name.as_ref().and_then(|name| match &scope.namespace {
            Some(namespace) => Some(format!("{namespace}/{name}")),
            None => first()?.key.namespace().is_none().then(|| name.to_string()),
        });
        let range = match path {
            Some(path) => {
                let is_after = after.is_none_or(|after| path.as_str() > after);
                is_after.then(|| (Bound::Included(path.clone()), Bound::Included(path)))
            }
            None => path_range(scope.namespace.as_deref(), after),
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

    /// Returns the events in `scope` after a revision. If the ring buffer does not reach back that far, they are collapsed to
    /// the last change of each object.
    fn events_after(&self, scope: &Scope, after: Revision) -> Result<Vec<Arc<Event>>, Expired> {
        if after >= self.ring.floor() {
            return Ok(self.ring.after(scope, after));
        }
        let deleted = self.deletions.after(scope, after)?;
        let mut events: Vec<_> = self
            .current_objects(scope, None)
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

/// Returns the bounds of the paths after `after`, within `namespace` if given, or `None` if the range is empty. The paths of a
/// namespace lie in `[namespace/, namespace0)`, because `0` follows `/` in ASCII.
fn path_range(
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
