//! Changes of all kinds in one stream.

use std::{
    collections::VecDeque,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use evenkeel_store::{Event, EventKind, Object, Resource, Scope, Watch};
use futures::{FutureExt as _, Stream, StreamExt as _, stream::SelectAll};
use tokio::time::Instant;

use crate::{
    kind::{Kind, Storage, Table},
    loopback::Client,
};

/// How often it is looked whether kinds came or went.
const REFRESH: Duration = Duration::from_secs(1);

/// Something that happened, or that it is worth a look at everything.
pub(super) enum Change {
    /// An object is there; also told of all that is there at the start.
    Present(Arc<Object>),
    /// An object is gone; its last state.
    Gone(Arc<Object>),
    /// A watch was too slow: objects may be gone of which that is never told.
    Lost,
    /// Nothing happened for a while.
    Quiet,
}

/// The events of one resource. `None` in the place of an event: some are lost, and no more come.
struct Events {
    resource: Resource,
    watch: Watch,
}

impl Stream for Events {
    type Item = (Resource, Option<Event>);

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let polled = self.watch.poll_next(cx);
        polled.map(|event| event.map(|event| (self.resource.clone(), event.ok())))
    }
}

/// Every stored kind that is wanted, watched. A watch that was too slow starts anew, with everything that is there.
pub(super) struct Feed {
    client: Client,
    wanted: fn(&Kind) -> bool,
    table: Option<Arc<Table>>,
    watched: Vec<Resource>,
    events: SelectAll<Events>,
    /// What was taken from the store and is not told yet, the oldest first.
    untold: VecDeque<Change>,
    refresh: Instant,
}

impl Feed {
    pub fn new(client: Client, wanted: fn(&Kind) -> bool) -> Self {
        let mut feed = Self {
            client,
            wanted,
            table: None,
            watched: Vec::new(),
            events: SelectAll::new(),
            untold: VecDeque::new(),
            refresh: Instant::now(),
        };
        feed.subscribe();
        feed
    }

    fn subscribe(&mut self) {
        let table = self.client.server().registry().table();
        if self
            .table
            .as_ref()
            .is_some_and(|known| Arc::ptr_eq(known, &table))
        {
            return;
        }
        for kind in &table.kinds {
            let resource = kind.resource();
            if matches!(kind.storage, Storage::Stored)
                && (self.wanted)(kind)
                && !self.watched.contains(&resource)
            {
                self.watched.push(resource.clone());
                self.open(resource);
            }
        }
        self.table = Some(table);
    }

    fn open(&mut self, resource: Resource) {
        let (listing, watch) = self
            .client
            .server()
            .store()
            .list_and_watch(&Scope::all(resource.clone()));
        self.untold
            .extend(listing.objects.into_iter().map(Change::Present));
        self.events.push(Events { resource, watch });
    }

    /// The next change. Renewals of volatile objects are passed over.
    pub async fn next(&mut self) -> Change {
        loop {
            if let Some(change) = self.untold.pop_front() {
                return change;
            }
            tokio::select! {
                Some((resource, event)) = self.events.next() => self.note(resource, event),
                () = tokio::time::sleep_until(self.refresh) => self.tick(),
            }
        }
    }

    /// All changes that were not told yet, up to what reads of the store show now. [`next`](Self::next) keeps no order
    /// between kinds.
    pub fn backlog(&mut self) -> VecDeque<Change> {
        if self.refresh <= Instant::now() {
            self.tick();
        }
        self.subscribe();
        let mut taken = Vec::new();
        // Each watch is asked, since a change can be read before its watcher is woken. An empty one is not polled: it
        // would forget whom to wake.
        for events in &mut self.events {
            while events.watch.progress().is_none()
                && let Some(Some(event)) = events.next().now_or_never()
            {
                taken.push(event);
            }
        }
        for (resource, event) in taken {
            self.note(resource, event);
        }
        std::mem::take(&mut self.untold)
    }

    fn tick(&mut self) {
        self.refresh = Instant::now() + REFRESH;
        self.untold.push_back(Change::Quiet);
        self.subscribe();
    }

    fn note(&mut self, resource: Resource, event: Option<Event>) {
        let Some(event) = event else {
            self.untold.push_back(Change::Lost);
            self.open(resource);
            return;
        };
        let before = event.previous.map(|before| before.revision);
        match event.kind {
            EventKind::Deleted => self.untold.push_back(Change::Gone(event.object)),
            EventKind::Modified if before == Some(event.object.revision) => {}
            EventKind::Added | EventKind::Modified => {
                self.untold.push_back(Change::Present(event.object));
            }
        }
    }

    /// Whether everything that was there at the start was told.
    pub fn is_caught_up(&self) -> bool {
        self.untold.is_empty()
    }
}
