//! The watch cache. It holds every object once, as the JSON that clients receive, along with recent events and the watchers. It
//! serves all reads. The engine updates it through [`Sink`](crate::engine::Sink).
//!
//! - [`ring`]: recent events, for resumed watches and for lists at an older revision
//! - [`packed`]: objects that are held as their difference from a similar one
//! - `contents`: the objects and their history
//! - `blobs`: state blobs and replica broadcasts
//! - `sink`: applies the engine's changes
//! - [`subscribers`]: the index of watchers by scope
//! - [`queue`]: the event queue of one watcher

mod blobs;
mod contents;
pub(crate) mod packed;
pub(crate) mod queue;
pub(crate) mod ring;
mod sink;
pub(crate) mod subscribers;

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::Waker,
};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};

pub(crate) use self::contents::Missed;
use self::{
    packed::Bases,
    queue::Queue,
    ring::{Deletions, EventRing},
    subscribers::Subscribers,
};
use crate::{
    Body, CommitError, Event, EventKind, Expired, Handle, HandleListing, Key, ListQuery, Object,
    Resource, Revision, Scope, StoreOptions, Timeline,
    engine::{Blob, History},
    handle::Form,
};

/// The minimum number of objects that a paginated list reads per lock acquisition.
const MIN_CHUNK_SIZE: usize = 256;

type Objects = BTreeMap<Arc<str>, Handle>;

/// The watch cache of one store.
pub(crate) struct Cache {
    contents: RwLock<Contents>,
    /// Lock order: `contents` first, then `subscribers`.
    subscribers: Mutex<Subscribers>,
    /// The revision up to which all events have been queued for watchers.
    published: AtomicU64,
    reached: tokio::sync::watch::Sender<Revision>,
    blobs: RwLock<BTreeMap<Blob, Bytes>>,
    /// The decoded form of one of the blobs, which every watch consults.
    timeline: RwLock<Arc<Timeline>>,
    volatile_writes: AtomicU64,
    events: AtomicU64,
    watcher_events: usize,
}

/// One unfiltered chunk of a list.
struct ListChunk {
    objects: Vec<Handle>,
    /// The revision of the snapshot.
    revision: Revision,
    /// The path after which the next chunk starts, or `None` for the last chunk.
    end: Option<Arc<str>>,
}

struct Contents {
    objects: HashMap<Resource, Objects>,
    bases: Bases,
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
    pub(crate) fn new(options: &StoreOptions) -> Self {
        Self {
            contents: RwLock::new(Contents {
                objects: HashMap::new(),
                bases: Bases::default(),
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
            timeline: RwLock::default(),
            volatile_writes: AtomicU64::new(0),
            events: AtomicU64::new(0),
            watcher_events: options.watcher_events,
        }
    }

    /// Inserts one page of the initial load. Must be called before any change is applied.
    pub(crate) fn load(&self, objects: Vec<Arc<Object>>) {
        let mut contents = self.contents.write();
        for object in objects {
            contents.pack_and_put(object);
        }
    }

    /// Completes the initial load by setting the revision, the retained deletions and the blobs.
    pub(crate) fn finish_load(&self, revision: Revision, history: History) {
        self.set_blobs(history.blobs);
        let mut contents = self.contents.write();
        contents.revision = revision;
        contents.ring.start(revision);
        contents.deletions.start(history.floor, history.deletions);
        self.published.store(revision.0, Ordering::Release);
        self.reached.send_replace(revision);
    }

    pub(crate) fn revision(&self) -> Revision {
        Revision(self.published.load(Ordering::Acquire))
    }

    pub(crate) async fn reached(&self, revision: Revision) {
        let mut receiver = self.reached.subscribe();
        // `self` owns the sender, so the wait cannot fail.
        let _ = receiver.wait_for(|at| *at >= revision).await;
    }

    pub(crate) fn get(&self, key: &Key) -> Option<Handle> {
        self.contents.read().find(key).cloned()
    }

    /// Returns the cache's handle if it holds this state of the object packed, and otherwise one to the object itself.
    pub(crate) fn handle(&self, object: &Arc<Object>) -> Handle {
        let whole = Handle::from(Arc::clone(object));
        let cached = packed::is_packable(object).then(|| self.get(&object.key));
        cached
            .flatten()
            .filter(|cached| {
                matches!(cached.0, Form::Packed(_)) && cached.revision() == object.revision
            })
            .unwrap_or(whole)
    }

    pub(crate) fn list(
        &self,
        scope: &Scope,
        query: &ListQuery,
        filter: &dyn Fn(&Handle) -> bool,
    ) -> Result<HandleListing, Expired> {
        if let Some(at) = query.at {
            self.check_not_lost(at, self.revision())?;
        }
        // The filter runs outside the lock, so that a list does not block writes.
        let Some(limit) = query.limit else {
            let mut chunk =
                self.contents
                    .read()
                    .chunk(scope, query.after.as_deref(), query.at, None)?;
            chunk.objects.retain(filter);
            return Ok(HandleListing::all(chunk.objects, chunk.revision));
        };
        self.page(scope, query, limit, filter)
    }

    /// Lists one page, chunk by chunk, to avoid copying the whole scope. All chunks are read at the revision of the first.
    fn page(
        &self,
        scope: &Scope,
        query: &ListQuery,
        limit: usize,
        filter: &dyn Fn(&Handle) -> bool,
    ) -> Result<HandleListing, Expired> {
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
                    let last = objects.last().map(|last: &Handle| &*last.key().path);
                    let after = last.or(query.after.as_deref());
                    let remaining = self.contents.read().count(scope, after, chunk.revision)?;
                    return Ok(HandleListing {
                        handles: objects,
                        revision: chunk.revision,
                        more: true,
                        remaining: Some(remaining),
                    });
                }
                objects.push(object);
            }
            if chunk.end.is_none() {
                return Ok(HandleListing::all(objects, chunk.revision));
            }
            after = chunk.end;
        }
    }

    /// Replaces the body of a cached object and keeps its revision. If `from` is given, it must be the current object.
    pub(crate) fn renew(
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
            let Some(cached) = contents.find(key) else {
                return Err(CommitError::Conflict {
                    key: key.clone(),
                    current: None,
                });
            };
            let previous = cached.object();
            // Each read of a packed object is a copy. A renewed object is never packed, so its revision names its state.
            let is_current = |from: &Arc<Object>| match cached.0 {
                Form::Whole(_) => Arc::ptr_eq(from, &previous),
                Form::Packed(_) => from.revision == previous.revision,
            };
            if !from.is_none_or(is_current) {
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
            contents.put(Arc::clone(&object).into());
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
    pub(crate) fn take_renewed(&self) -> Vec<Arc<Object>> {
        let mut contents = self.contents.write();
        let keys = std::mem::take(&mut contents.renewed);
        keys.iter()
            .filter_map(|key| contents.find(key).map(Handle::object))
            .collect()
    }

    /// Marks objects as renewed again after a failed checkpoint.
    pub(crate) fn requeue_renewed(&self, keys: Vec<Key>) {
        self.contents.write().renewed.extend(keys);
    }

    /// Returns the revision up to which deletions have been discarded.
    pub(crate) fn floor(&self) -> Revision {
        self.contents.read().deletions.floor()
    }

    /// Fails for a revision whose changes the store has lost. No event would take them back, and no list can show them.
    fn check_not_lost(&self, requested: Revision, oldest: Revision) -> Result<(), Expired> {
        if self.timeline().skips(requested) {
            return Err(Expired { requested, oldest });
        }
        Ok(())
    }

    /// Registers a watcher. Returns its queue and the events that already happened after `after`.
    pub(crate) fn subscribe(
        &self,
        scope: &Scope,
        after: Revision,
    ) -> Result<(Arc<Queue>, Vec<Missed>), Expired> {
        let contents = self.contents.read();
        self.check_not_lost(after, contents.revision)?;
        let backlog = contents.events_after(scope, after)?;
        Ok((self.register_queue(&contents, scope, after), backlog))
    }

    /// Lists a scope and registers a watcher at the same revision.
    pub(crate) fn list_and_subscribe(&self, scope: &Scope) -> (HandleListing, Arc<Queue>) {
        let contents = self.contents.read();
        let objects = contents.current_objects(scope, None).cloned().collect();
        let revision = contents.revision;
        let queue = self.register_queue(&contents, scope, revision);
        drop(contents);
        (HandleListing::all(objects, revision), queue)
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

    pub(crate) fn unsubscribe(&self, scope: &Scope, queue: &Arc<Queue>) {
        self.subscribers.lock().remove(scope, queue);
    }

    /// Ends all watches and rejects further renewals.
    pub(crate) fn close(&self) {
        let mut contents = self.contents.write();
        contents.closed = true;
        let wakers = self.subscribers.lock().close();
        drop(contents);
        wakers.into_iter().for_each(Waker::wake);
    }

    pub(crate) fn stats(&self) -> CacheStats {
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
