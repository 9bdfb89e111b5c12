//! The history of the watch cache: a ring buffer of recent events, and a longer log of deletions.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use crate::{Event, Expired, Handle, Object, Revision, Scope};

/// The estimated memory of an event in bytes, excluding the objects that it keeps alive.
const EVENT_OVERHEAD: usize = 96;

/// A gapless ring buffer of the latest events, bounded by count and bytes.
pub(crate) struct EventRing {
    events: VecDeque<Arc<Event>>,
    /// Every change after this revision is in `events`.
    floor: Revision,
    bytes: usize,
    max_events: usize,
    max_bytes: usize,
}

impl EventRing {
    pub(crate) fn new(max_events: usize, max_bytes: usize) -> Self {
        Self {
            events: VecDeque::new(),
            floor: Revision::default(),
            bytes: 0,
            max_events,
            max_bytes,
        }
    }

    pub(crate) fn start(&mut self, floor: Revision) {
        self.floor = floor;
    }

    /// Discards all events and sets the floor, which must be at least the revision of the latest event.
    pub(crate) fn clear(&mut self, floor: Revision) {
        self.events = VecDeque::new();
        self.bytes = 0;
        self.floor = floor;
    }

    pub(crate) fn floor(&self) -> Revision {
        self.floor
    }

    pub(crate) fn len(&self) -> usize {
        self.events.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn push(&mut self, event: Arc<Event>) {
        self.bytes += event_size(&event);
        self.events.push_back(event);
        while self.events.len() > self.max_events || self.bytes > self.max_bytes {
            let Some(oldest) = self.events.pop_front() else {
                break;
            };
            self.bytes -= event_size(&oldest);
            self.floor = oldest.revision;
        }
    }

    /// Returns the events in `scope` after a revision, which must not be below the floor.
    pub(crate) fn after(&self, scope: &Scope, after: Revision) -> Vec<Arc<Event>> {
        let start = self.events.partition_point(|event| event.revision <= after);
        self.events
            .range(start..)
            .filter(|event| scope.contains(&event.object.key))
            .map(Arc::clone)
            .collect()
    }

    /// Returns, by path, the state at revision `at` of each object in `scope` that changed since. `None` means that the object
    /// did not exist then.
    pub(crate) fn states_at(
        &self,
        scope: &Scope,
        after: Option<&str>,
        at: Revision,
    ) -> Result<BTreeMap<Arc<str>, Option<Arc<Object>>>, Expired> {
        if at < self.floor {
            return Err(Expired {
                requested: at,
                oldest: self.floor,
            });
        }
        let start = self.events.partition_point(|event| event.revision <= at);
        let mut states = BTreeMap::new();
        for event in self.events.range(start..) {
            let key = &event.object.key;
            if scope.contains(key) && after.is_none_or(|after| &*key.path > after) {
                // The first event after `at` carries the state at `at`.
                states
                    .entry(Arc::clone(&key.path))
                    .or_insert_with(|| event.previous.clone());
            }
        }
        Ok(states)
    }
}

/// Returns the size of an event. It excludes `previous`, which is the object of an earlier event unless that was packed or has left
/// the ring. The events may therefore keep up to twice their size alive.
fn event_size(event: &Event) -> usize {
    event.object.json.len() + EVENT_OVERHEAD
}

/// Replaces current objects with their older states. Both inputs and the result are in path order.
pub(crate) fn overlay(
    current: Vec<Handle>,
    older: BTreeMap<Arc<str>, Option<Arc<Object>>>,
) -> Vec<Handle> {
    let mut result = Vec::with_capacity(current.len());
    let older = older.into_iter();
    let mut older = older
        .map(|(path, state)| (path, state.map(Handle::from)))
        .peekable();
    for object in current {
        while let Some((_, state)) = older.next_if(|(path, _)| *path < object.key().path) {
            result.extend(state);
        }
        match older.next_if(|(path, _)| *path == object.key().path) {
            Some((_, state)) => result.extend(state),
            None => result.push(object),
        }
    }
    result.extend(older.filter_map(|(_, state)| state));
    result
}

/// The last states of deleted objects (tombstones). Together with the live objects they show what changed since a revision, long
/// after the ring buffer has dropped the events, and across restarts.
pub(crate) struct Deletions {
    objects: VecDeque<Arc<Object>>,
    /// Every deletion after this revision is in `objects`.
    floor: Revision,
    bytes: usize,
    max_objects: usize,
    max_bytes: usize,
}

impl Deletions {
    pub(crate) fn new(max_objects: usize, max_bytes: usize) -> Self {
        Self {
            objects: VecDeque::new(),
            floor: Revision::default(),
            bytes: 0,
            max_objects,
            max_bytes,
        }
    }

    pub(crate) fn start(&mut self, floor: Revision, objects: Vec<Arc<Object>>) {
        self.floor = floor;
        for object in objects {
            self.push(object);
        }
    }

    /// Discards all deletions and sets the floor, which must be at least the revision of the latest deletion.
    pub(crate) fn clear(&mut self, floor: Revision) {
        self.objects = VecDeque::new();
        self.bytes = 0;
        self.floor = floor;
    }

    pub(crate) fn floor(&self) -> Revision {
        self.floor
    }

    pub(crate) fn all(&self) -> Vec<Arc<Object>> {
        self.objects.iter().cloned().collect()
    }

    pub(crate) fn push(&mut self, object: Arc<Object>) {
        self.bytes += object.json.len() + EVENT_OVERHEAD;
        self.objects.push_back(object);
        while self.objects.len() > self.max_objects || self.bytes > self.max_bytes {
            let Some(oldest) = self.objects.pop_front() else {
                break;
            };
            self.bytes -= oldest.json.len() + EVENT_OVERHEAD;
            self.floor = oldest.revision;
        }
    }

    /// Returns the objects in `scope` that existed at revision `after` and were deleted later.
    pub(crate) fn after<'a>(
        &'a self,
        scope: &'a Scope,
        after: Revision,
    ) -> Result<impl Iterator<Item = Arc<Object>> + 'a, Expired> {
        if after < self.floor {
            return Err(Expired {
                requested: after,
                oldest: self.floor,
            });
        }
        let start = self
            .objects
            .partition_point(|object| object.revision <= after);
        Ok(self
            .objects
            .range(start..)
            .filter(move |object| object.created <= after && scope.contains(&object.key))
            .map(Arc::clone))
    }
}
