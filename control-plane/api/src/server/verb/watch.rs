//! The watch verb.

use std::{sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use evenkeel_shared::outline::Detail;
use evenkeel_store::{Event, EventKind, Expired, Handle, Lagged, Revision, Scope, Store, Watch};
use futures::{FutureExt as _, Stream, future::BoxFuture, stream};
use tokio::time::{Instant, error::Elapsed};
use tokio_util::sync::CancellationToken;

use super::{
    ResourceRequest, read,
    select::Selectors,
    virtual_read,
    virtual_watch::VirtualWatch,
    watch_events::{EVENT_OVERHEAD_BYTES, EventEncoder},
};
use crate::{
    CHUNK_SIZE,
    render::OutputFormat,
    request::{accept::Representation, query::ListOptions},
    server::Server,
    status::StatusError,
};

/// The interval of bookmarks on a watch that requested them.
const BOOKMARK_INTERVAL: Duration = Duration::from_mins(1);
/// How long before its end a watch gets its last bookmark.
const LAST_BOOKMARK_LEAD: Duration = Duration::from_secs(2);
/// The minimum duration in seconds of a watch without `timeoutSeconds`. The actual one is random, up to twice as long.
const MIN_DEFAULT_TIMEOUT_SECONDS: u64 = 1800;
/// The cap on `timeoutSeconds`: one year, which can be added to any `Instant` without overflow.
const MAX_TIMEOUT_SECONDS: u64 = 366 * 24 * 60 * 60;
/// How long a watch waits for the store to reach its start revision. A revision that is not reached by then belongs to another
/// store: one that was lost, and was restored or migrated from an older state.
const START_REVISION_TIMEOUT: Duration = Duration::from_secs(10);
/// A watch of outlines ends when events have been waiting for its client for this long. The client then lists the versions, which
/// tells it what is left, and fetches the small objects first.
const MAX_OUTLINE_LAG: Duration = Duration::from_secs(10);

/// The starting point of a watch.
#[derive(Clone, Copy)]
enum WatchStart {
    /// The watch starts with an ADDED event for every existing object.
    All,
    /// The watch starts with the changes after this revision.
    After(Revision),
}

/// Opens a watch. Its events are lines of JSON.
pub(crate) async fn watch(
    server: &Arc<Server>,
    request: &ResourceRequest,
    options: &ListOptions,
    view: OutputFormat,
) -> Result<impl Stream<Item = Bytes> + Send + use<>, StatusError> {
    let selection = Selectors::parse(options, &request.kind)?;
    let mut scope = selection.scope(request);
    if let Some(virtual_resource) = virtual_read::virtual_resource(&request.kind) {
        scope = virtual_read::source(virtual_resource, &scope);
    }
    let revision = read::revision(&options.resource_version)?;
    let begin = match (options.send_initial_events, revision) {
        (Some(true), revision) => {
            if let Some(revision) = revision {
                read::wait_for_revision(server, revision).await?;
            }
            WatchStart::All
        }
        (_, Some(revision)) => WatchStart::After(revision),
        (Some(false), None) => WatchStart::After(server.store().revision()),
        (None, None) => WatchStart::All,
    };
    let duration = options.timeout_seconds.map_or_else(
        || {
            use rand::RngExt;
            Duration::from_secs(
                rand::rng()
                    .random_range(MIN_DEFAULT_TIMEOUT_SECONDS..2 * MIN_DEFAULT_TIMEOUT_SECONDS),
            )
        },
        |seconds| Duration::from_secs(seconds.min(MAX_TIMEOUT_SECONDS)),
    );
    let encoder = EventEncoder::new(Arc::clone(&request.kind), view);
    let deadline = Instant::now() + duration;
    let next_bookmark = options.bookmarks.then(|| {
        (Instant::now() + BOOKMARK_INTERVAL).min(deadline - LAST_BOOKMARK_LEAD.min(duration))
    });
    let future_revision = match begin {
        WatchStart::After(revision) if revision > server.store().revision() => {
            let store = server.store().clone();
            let reached = async move {
                tokio::time::timeout(START_REVISION_TIMEOUT, store.reached(revision)).await
            };
            Some((revision, reached.boxed()))
        }
        _ => None,
    };
    let phase = open(server, &scope, &selection, begin, options, encoder).await;
    let state = WatchStream {
        store: server.store().clone(),
        phase,
        selection,
        deadline,
        next_bookmark,
        shutdown: server.drain_token(),
        replaced: request.kind.replaced.clone(),
        future_revision,
        lagging_since: None,
    };
    Ok(stream::unfold(state, WatchStream::next_chunk))
}

/// Subscribes to the store, and collects the objects for the initial events.
async fn open(
    server: &Server,
    scope: &Scope,
    selection: &Selectors,
    begin: WatchStart,
    options: &ListOptions,
    encoder: EventEncoder,
) -> Phase {
    match begin {
        WatchStart::After(revision) => match server.store().watch(scope, revision) {
            Ok(watch) => Phase::LiveWatch(Box::new(LiveWatch {
                watch,
                virtual_state: virtual_read::virtual_resource(&encoder.kind).map(
                    |virtual_resource| {
                        Box::new(VirtualWatch::new(
                            virtual_resource,
                            scope.clone(),
                            Some(revision),
                        ))
                    },
                ),
                encoder,
                initial: Vec::new().into_iter(),
                initial_end: None,
            })),
            Err(Expired { requested, oldest }) => {
                Phase::Last(EventEncoder::too_old(requested, oldest))
            }
        },
        WatchStart::All => {
            let (listing, watch) = server.store().list_handles_and_watch(scope);
            let mut virtual_state = None;
            let objects = match virtual_read::virtual_resource(&encoder.kind) {
                None => listing.handles,
                Some(virtual_resource) => {
                    let virtual_state = virtual_state.insert(Box::new(VirtualWatch::new(
                        virtual_resource,
                        scope.clone(),
                        None,
                    )));
                    let mut all = Vec::new();
                    for source in listing.handles.iter().map(Handle::object) {
                        let now = Some(listing.revision);
                        let computed = virtual_read::compute_objects(
                            virtual_resource,
                            &encoder.kind,
                            &source,
                            now,
                        );
                        virtual_state.record_initial(&source.key, &computed, &encoder.kind);
                        all.extend(computed.into_iter().map(Handle::from));
                        // Computing virtual objects can be slow, so let other tasks run.
                        tokio::task::yield_now().await;
                    }
                    all
                }
            };
            let initial = objects
                .into_iter()
                .filter(|handle| selection.is_empty() || selection.matches(&handle.object()))
                .collect::<Vec<_>>()
                .into_iter();
            let marked = options.send_initial_events == Some(true) && options.bookmarks;
            Phase::LiveWatch(Box::new(LiveWatch {
                watch,
                virtual_state,
                encoder,
                initial,
                initial_end: marked.then_some(listing.revision),
            }))
        }
    }
}

enum Phase {
    LiveWatch(Box<LiveWatch>),
    /// One final line, after which the stream ends.
    Last(Bytes),
    End,
}

struct LiveWatch {
    watch: Watch,
    /// The state for a virtual resource, in which case `watch` is on its sources.
    virtual_state: Option<Box<VirtualWatch>>,
    encoder: EventEncoder,
    initial: std::vec::IntoIter<Handle>,
    /// The revision of the bookmark that follows the initial events.
    initial_end: Option<Revision>,
}

struct WatchStream {
    store: Store,
    phase: Phase,
    selection: Selectors,
    deadline: Instant,
    next_bookmark: Option<Instant>,
    shutdown: CancellationToken,
    /// See [`Kind::replaced`].
    replaced: Option<CancellationToken>,
    /// The start revision and a future that waits for it, while the store has not reached it.
    future_revision: Option<(Revision, BoxFuture<'static, Result<(), Elapsed>>)>,
    /// Since when there has been another event whenever the client was ready for one.
    lagging_since: Option<Instant>,
}

impl WatchStream {
    /// Returns the next chunk of events, or `None` when the watch ends.
    async fn next_chunk(mut self) -> Option<(Bytes, Self)> {
        let mut live = match std::mem::replace(&mut self.phase, Phase::End) {
            Phase::LiveWatch(live) => live,
            Phase::Last(line) => return Some((line, self)),
            Phase::End => return None,
        };
        let mut out = BytesMut::new();
        while out.len() < CHUNK_SIZE / 2 {
            let Some(handle) = live.initial.next() else {
                break;
            };
            live.encoder.event(&mut out, "ADDED", &handle.object());
        }
        if live.initial.as_slice().is_empty()
            && let Some(revision) = live.initial_end.take()
        {
            live.encoder.bookmark(&mut out, revision, true);
        }
        while out.is_empty() {
            let wake_at = self
                .next_bookmark
                .unwrap_or(self.deadline)
                .min(self.deadline);
            let replaced = async {
                match &self.replaced {
                    Some(replaced) => replaced.cancelled().await,
                    None => std::future::pending().await,
                }
            };
            let future_revision = async {
                match &mut self.future_revision {
                    Some((revision, reached)) => (*revision, reached.await),
                    None => std::future::pending().await,
                }
            };
            let virtual_state = async {
                match &mut live.virtual_state {
                    Some(virtual_state) => virtual_state.wait().await,
                    None => std::future::pending().await,
                }
            };
            // `Watch::next` is cancel safe.
            let next_event = async {
                if let Some(event) = live.watch.next().now_or_never() {
                    self.lagging_since.get_or_insert_with(Instant::now);
                    return event;
                }
                self.lagging_since = None;
                live.watch.next().await
            };
            let event = tokio::select! {
                biased;
                () = self.shutdown.cancelled() => return None,
                event = next_event => Some(event),
                // Pending events are sent before the watch of a replaced kind ends.
                () = replaced => return None,
                (revision, came) = future_revision => {
                    self.future_revision = None;
                    if came.is_err() {
                        return Some((EventEncoder::too_large(revision), self));
                    }
                    continue;
                }
                () = virtual_state => {
                    self.recompute_virtual(&mut live, &mut out);
                    tokio::task::yield_now().await;
                    continue;
                }
                () = tokio::time::sleep_until(wake_at) => None,
            };
            match event {
                Some(None) => return None,
                Some(Some(_)) if self.has_fallen_behind(&live) => {
                    EventEncoder::lagged(&mut out);
                    return Some((out.freeze(), self));
                }
                Some(Some(first)) => {
                    let (events, bytes) = batch_ready_events(first, &mut live.watch);
                    if self.selection.is_empty() {
                        out.reserve(bytes);
                    }
                    for event in events {
                        let Some(event) =
                            event.ok().filter(|event| self.can_translate(&live, event))
                        else {
                            // The client has missed events, so it must relist.
                            EventEncoder::lagged(&mut out);
                            return Some((out.freeze(), self));
                        };
                        self.handle_store_event(&mut live, &mut out, &event);
                    }
                }
                None if Instant::now() >= self.deadline => return None,
                None => {
                    let last = self.deadline - LAST_BOOKMARK_LEAD;
                    self.next_bookmark = match self.next_bookmark {
                        Some(at) if at < last => Some((at + BOOKMARK_INTERVAL).min(last)),
                        _ => None,
                    };
                    let progress = live.watch.progress();
                    let is_done = live
                        .virtual_state
                        .as_ref()
                        .is_none_or(|virtual_state| virtual_state.is_idle());
                    if let Some(revision) = progress.filter(|_| is_done) {
                        live.encoder.bookmark(&mut out, revision, false);
                    }
                }
            }
        }
        self.phase = Phase::LiveWatch(live);
        Some((out.freeze(), self))
    }
}

/// Batches an event with those that are already ready, up to about one response chunk. Also returns their size in bytes.
fn batch_ready_events(
    first: Result<Event, Lagged>,
    watch: &mut Watch,
) -> (Vec<Result<Event, Lagged>>, usize) {
    let (mut events, mut bytes, mut next) = (Vec::new(), 0, Some(first));
    while let Some(event) = next {
        let size = event.as_ref().map_or(0, |event| event.object.json.len()) + EVENT_OVERHEAD_BYTES;
        bytes += size;
        events.push(event);
        next = (bytes + size <= CHUNK_SIZE)
            .then(|| watch.next().now_or_never().flatten())
            .flatten();
    }
    (events, bytes)
}

impl WatchStream {
    fn has_fallen_behind(&self, live: &LiveWatch) -> bool {
        live.encoder.view.accept.shape == Representation::Reduced(Detail::Outline)
            && self
                .lagging_since
                .is_some_and(|since| since.elapsed() > MAX_OUTLINE_LAG)
    }

    /// Returns `false` if what the client has seen of an object depends on an earlier state that the store no longer has.
    fn can_translate(&self, live: &LiveWatch, event: &Event) -> bool {
        event.kind == EventKind::Added
            || event.previous.is_some()
            || (self.selection.is_by_name() && live.virtual_state.is_none())
    }

    /// Translates a store event into watch events.
    fn handle_store_event(&self, live: &mut LiveWatch, out: &mut BytesMut, event: &Event) {
        let kind = &live.encoder.kind;
        match (
            virtual_read::virtual_resource(kind),
            &mut live.virtual_state,
        ) {
            (Some(virtual_resource), Some(virtual_state)) => {
                for event in virtual_state.handle_source_event(virtual_resource, kind, event) {
                    self.encode_event(&mut live.encoder, out, &event);
                }
            }
            _ => self.encode_event(&mut live.encoder, out, event),
        }
    }

    /// Recomputes the dirty objects of a virtual resource, and encodes their events.
    fn recompute_virtual(&self, live: &mut LiveWatch, out: &mut BytesMut) {
        let kind = Arc::clone(&live.encoder.kind);
        if let (Some(virtual_resource), Some(virtual_state)) = (
            virtual_read::virtual_resource(&kind),
            &mut live.virtual_state,
        ) {
            for event in virtual_state.recompute(&self.store, virtual_resource, &kind) {
                self.encode_event(&mut live.encoder, out, &event);
            }
        }
    }

    /// Encodes an event as the selectors make it appear: an object that starts to match is ADDED, and one that stops matching
    /// is DELETED, in its last matching state.
    fn encode_event(&self, encoder: &mut EventEncoder, out: &mut BytesMut, event: &Event) {
        let matches = self.selection.matches(&event.object);
        match event.kind {
            EventKind::Added if matches => encoder.event(out, "ADDED", &event.object),
            EventKind::Deleted if matches => {
                encoder.change(out, "DELETED", &event.object, Some(&event.object));
            }
            EventKind::Added | EventKind::Deleted => {}
            EventKind::Modified => {
                let before = event.previous.as_deref();
                let matched = before.map_or(matches, |before| self.selection.matches(before));
                match (matched, matches, before) {
                    (true, true, _) => {
                        encoder.change(out, "MODIFIED", &event.object, event.previous.as_ref());
                    }
                    (false, true, _) => encoder.event(out, "ADDED", &event.object),
                    (true, false, Some(before)) => {
                        let gone = Arc::new(before.at(event.revision));
                        encoder.event(out, "DELETED", &gone);
                    }
                    _ => {}
                }
            }
        }
    }
}
