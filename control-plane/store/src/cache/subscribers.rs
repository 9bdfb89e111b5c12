//! The index of watchers by scope, which makes the cost of a write depend only on the watchers that it matches.

use std::{collections::HashMap, sync::Arc, task::Waker};

use super::queue::Queue;
use crate::{Event, Resource, Revision, Scope};

type Bucket = Vec<Arc<Queue>>;
type Buckets = HashMap<Box<str>, Bucket>;

/// The queues of all watchers, indexed by resource and scope.
#[derive(Default)]
pub(crate) struct Subscribers {
    resources: HashMap<Resource, ResourceSubscribers>,
    count: usize,
}

#[derive(Default)]
struct ResourceSubscribers {
    all: Bucket,
    namespaces: Buckets,
    /// The watchers of scopes with a namespace and a name, keyed by path.
    objects: Buckets,
    /// The watchers of scopes with a name but no namespace, keyed by name.
    names: Buckets,
}

impl ResourceSubscribers {
    fn is_empty(&self) -> bool {
        self.all.is_empty()
            && self.namespaces.is_empty()
            && self.objects.is_empty()
            && self.names.is_empty()
    }

    /// Returns the map and key of the bucket for `scope`, or `None` if the scope is the whole resource.
    fn index_entry(&mut self, scope: &Scope) -> Option<(&mut Buckets, Box<str>)> {
        match (scope.namespace.as_deref(), scope.name.as_deref()) {
            (None, None) => None,
            (Some(namespace), None) => Some((&mut self.namespaces, namespace.into())),
            (Some(namespace), Some(name)) => {
                Some((&mut self.objects, format!("{namespace}/{name}").into()))
            }
            (None, Some(name)) => Some((&mut self.names, name.into())),
        }
    }
}

impl Subscribers {
    pub(crate) fn len(&self) -> usize {
        self.count
    }

    pub(crate) fn insert(&mut self, scope: &Scope, queue: Arc<Queue>) {
        let subscribers = self.resources.entry(scope.resource.clone()).or_default();
        match subscribers.index_entry(scope) {
            None => subscribers.all.push(queue),
            // Most narrow scopes only ever have one watcher.
            Some((map, name)) => {
                let bucket = map.entry(name).or_insert_with(|| Vec::with_capacity(1));
                bucket.push(queue);
            }
        }
        self.count += 1;
    }

    /// Unregisters a queue. Does nothing if the queue was already removed because it overflowed.
    pub(crate) fn remove(&mut self, scope: &Scope, queue: &Arc<Queue>) {
        let Some(subscribers) = self.resources.get_mut(&scope.resource) else {
            return;
        };
        let removed = match subscribers.index_entry(scope) {
            None => remove_queue(&mut subscribers.all, queue),
            Some((map, name)) => {
                let removed = map
                    .get_mut(&name)
                    .is_some_and(|bucket| remove_queue(bucket, queue));
                if map.get(&name).is_some_and(Vec::is_empty) {
                    map.remove(&name);
                }
                removed
            }
        };
        if subscribers.is_empty() {
            self.resources.remove(&scope.resource);
        }
        self.count -= usize::from(removed);
    }

    /// Pushes an event to all matching queues. Each queue compares `revision` with its start revision.
    pub(crate) fn publish(
        &mut self,
        event: &Arc<Event>,
        revision: Revision,
        wakers: &mut Vec<Waker>,
    ) {
        let key = &event.object.key;
        let Some(subscribers) = self.resources.get_mut(&key.resource) else {
            return;
        };
        let mut push = |bucket: &mut Bucket| {
            let before = bucket.len();
            bucket.retain(|queue| queue.push(event, revision, wakers));
            self.count -= before - bucket.len();
        };
        push(&mut subscribers.all);
        let narrower = [
            key.namespace()
                .map(|namespace| (&mut subscribers.namespaces, namespace)),
            Some((&mut subscribers.objects, &*key.path)),
            Some((&mut subscribers.names, key.name())),
        ];
        for (map, name) in narrower.into_iter().flatten() {
            if let Some(bucket) = map.get_mut(name) {
                push(bucket);
                if bucket.is_empty() {
                    map.remove(name);
                }
            }
        }
    }

    pub(crate) fn close(&mut self) -> Vec<Waker> {
        self.count = 0;
        let resources = std::mem::take(&mut self.resources);
        resources
            .into_values()
            .flat_map(|subscribers| {
                let narrower = [
                    subscribers.namespaces,
                    subscribers.objects,
                    subscribers.names,
                ];
                subscribers.all.into_iter().chain(
                    narrower
                        .into_iter()
                        .flat_map(HashMap::into_values)
                        .flatten(),
                )
            })
            .filter_map(|queue| queue.close())
            .collect()
    }
}

fn remove_queue(bucket: &mut Bucket, queue: &Arc<Queue>) -> bool {
    let Some(index) = bucket.iter().position(|other| Arc::ptr_eq(other, queue)) else {
        return false;
    };
    bucket.swap_remove(index);
    true
}
