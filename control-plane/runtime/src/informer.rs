//! The informer: lists a resource, watches it, and lists it again when its watch falls behind.

use std::{
    collections::{HashMap, VecDeque},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use evenkeel_store::{Event, EventKind, Handle, Resource, Scope, Store, Watch};
use futures::{FutureExt, Stream, StreamExt};

/// One item of an informer's stream.
#[derive(Clone, Debug)]
pub enum Update {
    /// An object was added, modified or deleted. A deletion carries the last state that the informer saw.
    Changed(Event),
    /// The watch fell behind. The changes that follow make up for the lost events, except for an object that was both created
    /// and deleted in the meantime.
    Relisted,
}

/// The changes of one resource, starting with an `Added` event for each existing object. The stream ends when the store closes.
pub struct Informer {
    store: Store,
    scope: Scope,
    watch: Watch,
    /// The objects as of the last event, by path. They are shared with the store's cache.
    objects: HashMap<Arc<str>, Handle>,
    /// Events that came from a list and have not been delivered.
    pending: VecDeque<Listed>,
}

/// A change that a list has shown: its kind, the object and its previous state.
struct Listed(EventKind, Handle, Option<Handle>);

impl Listed {
    fn into_event(self) -> Event {
        let Self(kind, handle, previous) = self;
        Event {
            kind,
            revision: handle.revision(),
            object: handle.object(),
            previous: previous.as_ref().map(Handle::object),
        }
    }
}

impl Informer {
    /// Lists the resource and starts to watch it.
    pub fn new(store: &Store, resource: Resource) -> Self {
        let scope = Scope::all(resource);
        let (listing, watch) = store.list_handles_and_watch(&scope);
        let mut informer = Self {
            store: store.clone(),
            scope,
            watch,
            objects: HashMap::new(),
            pending: VecDeque::new(),
        };
        informer.replace(listing.handles);
        informer
    }

    /// Takes the events of the first list, so that a cache can be filled before it is used. Call it before polling the stream.
    pub fn take_initial_events(&mut self) -> impl Iterator<Item = Event> + use<> {
        std::mem::take(&mut self.pending)
            .into_iter()
            .map(Listed::into_event)
    }

    /// Returns the next update without waiting. After `None`, every change that a read of the store shows has been delivered.
    pub fn try_next(&mut self) -> Option<Update> {
        // Polling a drained watch here would replace the waker of the task that waits for it.
        if self.pending.is_empty() && self.watch.progress().is_some() {
            return None;
        }
        self.next().now_or_never().flatten()
    }

    /// Waits for the next change, for a consumer that need not know of relists.
    pub async fn next_event(&mut self) -> Option<Event> {
        loop {
            if let Update::Changed(event) = self.next().await? {
                return Some(event);
            }
        }
    }

    /// Calls `handle` for every change until the store closes.
    pub async fn run(mut self, mut handle: impl FnMut(&Event)) {
        while let Some(event) = self.next_event().await {
            handle(&event);
        }
    }

    /// Queues the differences between the known objects and a list. Deletions come first, because they may free a name.
    fn replace(&mut self, listed: Vec<Handle>) {
        let mut deleted =
            std::mem::replace(&mut self.objects, HashMap::with_capacity(listed.len()));
        let mut changes = Vec::new();
        for handle in listed {
            let path = &handle.key().path;
            let is_same_object = |known: &Handle| known.created() == handle.created();
            let previous = deleted.get(path).is_some_and(is_same_object);
            let previous = previous.then(|| deleted.remove(path)).flatten();
            self.objects.insert(Arc::clone(path), handle.clone());
            match previous {
                None => changes.push(Listed(EventKind::Added, handle, None)),
                Some(known) if known.is_same_state(&handle) => {}
                known => changes.push(Listed(EventKind::Modified, handle, known)),
            }
        }
        let deletions = deleted.into_values();
        let deletions = deletions.map(|handle| Listed(EventKind::Deleted, handle, None));
        self.pending.extend(deletions.chain(changes));
    }
}

impl Stream for Informer {
    type Item = Update;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Update>> {
        if let Some(listed) = self.pending.pop_front() {
            if self.pending.is_empty() {
                self.pending.shrink_to_fit();
            }
            return Poll::Ready(Some(Update::Changed(listed.into_event())));
        }
        let Some(received) = ready!(self.watch.poll_next(cx)) else {
            return Poll::Ready(None);
        };
        let Ok(event) = received else {
            let (listing, watch) = self.store.list_handles_and_watch(&self.scope);
            self.watch = watch;
            self.replace(listing.handles);
            return Poll::Ready(Some(Update::Relisted));
        };
        let path = &event.object.key.path;
        if event.kind == EventKind::Deleted {
            self.objects.remove(path);
        } else {
            let handle = self.store.handle(&event.object);
            self.objects.insert(Arc::clone(path), handle);
        }
        Poll::Ready(Some(Update::Changed(event)))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use evenkeel_store::{Attributes, Body, Change, Key, Precondition, StoreOptions, Write};

    use super::*;

    fn resource() -> Resource {
        Resource::new("", "things")
    }

    pub(crate) async fn write(store: &Store, name: &str, exists: bool) {
        let body = Body {
            json: format!(r#"{{"metadata":{{"name":"{name}"}}}}"#).into_bytes(),
            version_at: r#"{"metadata":{"#.len(),
            attributes: Attributes::default(),
        };
        let key = Key::new(resource(), None, name);
        let stored = store.get(&key);
        let write = Write {
            precondition: stored.map_or(Precondition::Absent, |object| {
                Precondition::At(object.revision)
            }),
            change: if exists {
                Change::Put(body)
            } else {
                Change::Delete
            },
            key,
        };
        store.commit(vec![write]).await.unwrap();
    }

    fn drain(informer: &mut Informer) -> Vec<String> {
        let describe = |update: Update| match update {
            Update::Changed(event) => format!("{:?} {}", event.kind, event.object.key.name()),
            Update::Relisted => "Relisted".to_owned(),
        };
        std::iter::from_fn(|| informer.try_next())
            .map(describe)
            .collect()
    }

    #[tokio::test]
    async fn a_relist_makes_up_for_lost_events() {
        let mut options = StoreOptions::without_attributes();
        options.watcher_events = 4;
        let store = Store::in_memory(options);
        for name in ["deleted", "modified", "recreated", "unchanged"] {
            write(&store, name, true).await;
        }
        let mut informer = Informer::new(&store, resource());
        assert_eq!(informer.take_initial_events().count(), 4);

        for _ in 0..100 {
            write(&store, "modified", true).await;
        }
        for (name, exists) in [
            ("deleted", false),
            ("recreated", false),
            ("recreated", true),
            ("added", true),
        ] {
            write(&store, name, exists).await;
        }
        let updates = drain(&mut informer);
        let relist = updates.iter().position(|update| update == "Relisted");
        let mut updates = updates[relist.expect("the watch fell behind") + 1..].to_vec();
        updates[..2].sort();
        assert_eq!(
            updates,
            [
                "Deleted deleted",
                "Deleted recreated",
                "Added added",
                "Modified modified",
                "Added recreated"
            ]
        );

        write(&store, "added", false).await;
        assert_eq!(drain(&mut informer), ["Deleted added"]);
    }
}
