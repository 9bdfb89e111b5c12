//! Reads and changes the cached objects, under the cache's lock.

use std::{ops::Bound, sync::Arc};

use super::{Contents, ListChunk, ring};
use crate::{Event, EventKind, Expired, Handle, Key, Object, Revision, Scope};

impl Contents {
    pub(super) fn find(&self, key: &Key) -> Option<&Handle> {
        self.objects.get(&key.resource)?.get(&key.path)
    }

    pub(super) fn pack_and_put(&mut self, object: Arc<Object>) -> Option<Handle> {
        let known = self.find(&object.key).map_or(&object.key, Handle::key);
        let path = Arc::clone(&known.path);
        let handle = self.bases.pack(object, &path);
        self.put(handle)
    }

    pub(super) fn put(&mut self, handle: Handle) -> Option<Handle> {
        self.bytes += handle.json_len();
        let Key { resource, path } = handle.key().clone();
        let previous = self
            .objects
            .entry(resource)
            .or_default()
            .insert(path, handle);
        match &previous {
            Some(previous) => self.bytes -= previous.json_len(),
            None => self.count += 1,
        }
        previous
    }

    pub(super) fn remove(&mut self, key: &Key) -> Option<Handle> {
        let previous = self.objects.get_mut(&key.resource)?.remove(&key.path)?;
        self.bytes -= previous.json_len();
        self.count -= 1;
        Some(previous)
    }

    /// Returns about `size` unfiltered objects of `scope` that sort after `after`, as they were at revision `at`.
    pub(super) fn chunk(
        &self,
        scope: &Scope,
        after: Option<&str>,
        at: Option<Revision>,
        size: Option<usize>,
    ) -> Result<ListChunk, Expired> {
        let mut current_objects = self.current_objects(scope, after).cloned();
        let objects: Vec<_> = match size {
            None => current_objects.collect(),
            Some(size) => current_objects.by_ref().take(size).collect(),
        };
        let is_last = size.is_none_or(|size| objects.len() < size);
        let end = objects.last().filter(|_| !is_last);
        let end = end.map(|last| Arc::clone(&last.key().path));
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
    pub(super) fn count(
        &self,
        scope: &Scope,
        after: Option<&str>,
        at: Revision,
    ) -> Result<usize, Expired> {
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
    pub(super) fn current_objects<'a>(
        &'a self,
        scope: &'a Scope,
        after: Option<&str>,
    ) -> impl Iterator<Item = &'a Handle> + 'a {
        let objects = self.objects.get(&scope.resource);
        let first = || objects?.values().next();
        // Look up a single object by its path, because every agent lists its own Cluster. Other scopes scan a range.
        let path = scope.name.as_ref().and_then(|name| match &scope.namespace {
            Some(namespace) => Some(format!("{namespace}/{name}")),
            None => first()?
                .key()
                .namespace()
                .is_none()
                .then(|| name.to_string()),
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
                    .is_none_or(|name| object.key().name() == name)
            })
    }

    /// Returns the events in `scope` after a revision. If the ring buffer does not reach back that far, they are collapsed to
    /// the last change of each object.
    pub(super) fn events_after(
        &self,
        scope: &Scope,
        after: Revision,
    ) -> Result<Vec<Missed>, Expired> {
        if after >= self.ring.floor() {
            let events = self.ring.after(scope, after).into_iter();
            return Ok(events.map(Missed::Event).collect());
        }
        let deleted = self.deletions.after(scope, after)?;
        let mut changes: Vec<_> = self
            .current_objects(scope, None)
            .filter(|handle| handle.revision() > after)
            .map(|handle| {
                let kind = if handle.created() > after {
                    EventKind::Added
                } else {
                    EventKind::Modified
                };
                (kind, handle.clone())
            })
            .chain(deleted.map(|object| (EventKind::Deleted, object.into())))
            .collect();
        changes.sort_by_key(|(_, handle)| handle.revision());
        let changes = changes.into_iter();
        Ok(changes
            .map(|(kind, handle)| Missed::LastChange(kind, handle))
            .collect())
    }
}

/// A change between the start revision of a watch and the moment of its subscription.
pub(crate) enum Missed {
    Event(Arc<Event>),
    /// The last change of an object, whose previous state is unknown.
    LastChange(EventKind, Handle),
}

impl Missed {
    pub(crate) fn into_event(self) -> Event {
        match self {
            Self::Event(event) => Arc::unwrap_or_clone(event),
            Self::LastChange(kind, handle) => Event {
                kind,
                revision: handle.revision(),
                object: handle.object(),
                previous: None,
            },
        }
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
