//! The watch verb.

use std::{sync::Arc, time::Duration};

use bytes::{BufMut, Bytes, BytesMut};
use evenkeel_store::{Event, EventKind, Expired, Lagged, Object, Revision, Scope, Store, Watch};
use futures::{FutureExt as _, Stream, future::BoxFuture, stream};
use http::StatusCode;
use serde_json::{Value, json};
use tokio::time::{Instant, error::Elapsed};
use tokio_util::sync::CancellationToken;

use super::{Call, read, select::Selection, virtual_read, virtual_watch::Looks};
use crate::{
    PIECE, clock,
    kind::Kind,
    object::{encode, meta},
    render,
    render::{View, partial, table},
    request::{
        accept::{Encoding, Shape},
        query::ListOptions,
    },
    server::Server,
    status::Failure,
};

/// The interval of bookmarks on a watch that requested them.
const BOOKMARKS: Duration = Duration::from_mins(1);
/// How long before its end a watch gets its last bookmark.
const BEFORE_END: Duration = Duration::from_secs(2);
/// The minimum duration in seconds of a watch without `timeoutSeconds`. The actual one is random, up to twice as long.
const LONGEST: u64 = 1800;
/// The cap on `timeoutSeconds`: one year, which can be added to any `Instant` without overflow.
const MOST: u64 = 366 * 24 * 60 * 60;
/// How long a watch waits for the store to reach its start revision. A revision that is not reached by then belongs to another
/// store: one that was lost, and was restored or migrated from an older state.
const COMES: Duration = Duration::from_secs(10);
/// The bytes that a watch event adds to its object.
const AROUND: usize = 40;

/// The starting point of a watch.
#[derive(Clone, Copy)]
enum Begin {
    /// The watch starts with an ADDED event for every existing object.
    All,
    /// The watch starts with the changes after this revision.
    After(Revision),
}

/// Opens a watch. Its events are lines of JSON.
pub(crate) async fn watch(
    server: &Arc<Server>,
    call: &Call,
    options: &ListOptions,
    view: View,
) -> Result<impl Stream<Item = Bytes> + Send + use<>, Failure> {
    let selection = Selection::parse(options, &call.kind)?;
    let mut scope = selection.scope(call);
    if let Some(derivation) = virtual_read::derivation(&call.kind) {
        scope = virtual_read::source(derivation, &scope);
    }
    let revision = read::revision(&options.resource_version)?;
    let begin = match (options.send_initial_events, revision) {
        (Some(true), revision) => {
            if let Some(revision) = revision {
                read::reach(server, revision).await?;
            }
            Begin::All
        }
        (_, Some(revision)) => Begin::After(revision),
        (Some(false), None) => Begin::After(server.store().revision()),
        (None, None) => Begin::All,
    };
    let lasts = options.timeout_seconds.map_or_else(
        || {
            use rand::RngExt;
            Duration::from_secs(rand::rng().random_range(LONGEST..2 * LONGEST))
        },
        |seconds| Duration::from_secs(seconds.min(MOST)),
    );
    let lines = Lines::new(Arc::clone(&call.kind), view);
    let ends = Instant::now() + lasts;
    let next_bookmark = options
        .bookmarks
        .then(|| (Instant::now() + BOOKMARKS).min(ends - BEFORE_END.min(lasts)));
    let beyond = match begin {
        Begin::After(revision) if revision > server.store().revision() => {
            let store = server.store().clone();
            let comes = async move { tokio::time::timeout(COMES, store.reached(revision)).await };
            Some((revision, comes.boxed()))
        }
        _ => None,
    };
    let feed = open(server, &scope, &selection, begin, options, lines).await;
    let state = State {
        store: server.store().clone(),
        feed,
        selection,
        ends,
        next_bookmark,
        shutdown: server.season(),
        replaced: call.kind.replaced.clone(),
        beyond,
    };
    Ok(stream::unfold(state, State::step))
}

/// Subscribes to the store, and collects the objects for the initial events.
async fn open(
    server: &Server,
    scope: &Scope,
    selection: &Selection,
    begin: Begin,
    options: &ListOptions,
    lines: Lines,
) -> Feed {
    match begin {
        Begin::After(revision) => match server.store().watch(scope, revision) {
            Ok(watch) => Feed::Live(Box::new(Live {
                watch,
                looks: virtual_read::derivation(&lines.kind).map(|derivation| {
                    Box::new(Looks::new(derivation, scope.clone(), Some(revision)))
                }),
                lines,
                initial: Vec::new().into_iter(),
                initial_end: None,
            })),
            Err(Expired { requested, oldest }) => Feed::Last(Lines::too_old(requested, oldest)),
        },
        Begin::All => {
            let (listing, watch) = server.store().list_and_watch(scope);
            let mut looks = None;
            let objects = match virtual_read::derivation(&lines.kind) {
                None => listing.objects,
                Some(derivation) => {
                    let looks = looks.insert(Box::new(Looks::new(derivation, scope.clone(), None)));
                    let mut all = Vec::new();
                    for source in listing.objects {
                        let now = Some(listing.revision);
                        let made = virtual_read::objects(derivation, &lines.kind, &source, now);
                        looks.begin(&source.key, &made, &lines.kind);
                        all.extend(made);
                        // Computing virtual objects can be slow, so let other tasks run.
                        tokio::task::yield_now().await;
                    }
                    all
                }
            };
            let initial = objects
                .into_iter()
                .filter(|object| selection.matches(object))
                .collect::<Vec<_>>()
                .into_iter();
            let marked = options.send_initial_events == Some(true) && options.bookmarks;
            Feed::Live(Box::new(Live {
                watch,
                looks,
                lines,
                initial,
                initial_end: marked.then_some(listing.revision),
            }))
        }
    }
}

enum Feed {
    Live(Box<Live>),
    /// One final line, after which the stream ends.
    Last(Bytes),
    End,
}

struct Live {
    watch: Watch,
    /// The state for a virtual resource, in which case `watch` is on its sources.
    looks: Option<Box<Looks>>,
    lines: Lines,
    initial: std::vec::IntoIter<Arc<Object>>,
    /// The revision of the bookmark that follows the initial events.
    initial_end: Option<Revision>,
}

struct State {
    store: Store,
    feed: Feed,
    selection: Selection,
    ends: Instant,
    next_bookmark: Option<Instant>,
    shutdown: CancellationToken,
    /// See [`Kind::replaced`].
    replaced: Option<CancellationToken>,
    /// The start revision and a future that waits for it, while the store has not reached it.
    beyond: Option<(Revision, BoxFuture<'static, Result<(), Elapsed>>)>,
}

impl State {
    /// Returns the next chunk of events, or `None` when the watch ends.
    async fn step(mut self) -> Option<(Bytes, Self)> {
        let mut live = match std::mem::replace(&mut self.feed, Feed::End) {
            Feed::Live(live) => live,
            Feed::Last(line) => return Some((line, self)),
            Feed::End => return None,
        };
        let mut out = BytesMut::new();
        while out.len() < PIECE / 2 {
            let Some(object) = live.initial.next() else {
                break;
            };
            live.lines.event(&mut out, "ADDED", &object);
        }
        if live.initial.as_slice().is_empty()
            && let Some(revision) = live.initial_end.take()
        {
            live.lines.bookmark(&mut out, revision, true);
        }
        while out.is_empty() {
            let wakes = self.next_bookmark.unwrap_or(self.ends).min(self.ends);
            let replaced = async {
                match &self.replaced {
                    Some(replaced) => replaced.cancelled().await,
                    None => std::future::pending().await,
                }
            };
            let beyond = async {
                match &mut self.beyond {
                    Some((revision, comes)) => (*revision, comes.await),
                    None => std::future::pending().await,
                }
            };
            let looks = async {
                match &mut live.looks {
                    Some(looks) => looks.wait().await,
                    None => std::future::pending().await,
                }
            };
            // `Watch::next` is cancel safe.
            let event = tokio::select! {
                biased;
                () = self.shutdown.cancelled() => return None,
                event = live.watch.next() => Some(event),
                // Pending events are sent before the watch of a replaced kind ends.
                () = replaced => return None,
                (revision, came) = beyond => {
                    self.beyond = None;
                    if came.is_err() {
                        return Some((Lines::beyond(revision), self));
                    }
                    continue;
                }
                () = looks => {
                    self.look(&mut live, &mut out);
                    tokio::task::yield_now().await;
                    continue;
                }
                () = tokio::time::sleep_until(wakes) => None,
            };
            match event {
                Some(None) => return None,
                Some(Some(first)) => {
                    let (events, bytes) = gather(first, &mut live.watch);
                    if self.selection.is_empty() {
                        out.reserve(bytes);
                    }
                    for event in events {
                        let Ok(event) = event else {
                            // The client was too slow and missed events, so it must relist.
                            Lines::lagged(&mut out);
                            return Some((out.freeze(), self));
                        };
                        self.take(&mut live, &mut out, &event);
                    }
                }
                None if Instant::now() >= self.ends => return None,
                None => {
                    let last = self.ends - BEFORE_END;
                    self.next_bookmark = match self.next_bookmark {
                        Some(at) if at < last => Some((at + BOOKMARKS).min(last)),
                        _ => None,
                    };
                    let progress = live.watch.progress();
                    let is_done = live.looks.as_ref().is_none_or(|looks| looks.is_done());
                    if let Some(revision) = progress.filter(|_| is_done) {
                        live.lines.bookmark(&mut out, revision, false);
                    }
                }
            }
        }
        self.feed = Feed::Live(live);
        Some((out.freeze(), self))
    }
}

/// Batches an event with those that are already ready, up to about one response chunk. Also returns their size in bytes.
fn gather(first: Result<Event, Lagged>, watch: &mut Watch) -> (Vec<Result<Event, Lagged>>, usize) {
    let (mut events, mut bytes, mut next) = (Vec::new(), 0, Some(first));
    while let Some(event) = next {
        let size = event.as_ref().map_or(0, |event| event.object.json.len()) + AROUND;
        bytes += size;
        events.push(event);
        next = (bytes + size <= PIECE)
            .then(|| watch.next().now_or_never().flatten())
            .flatten();
    }
    (events, bytes)
}

impl State {
    /// Translates a store event into watch events.
    fn take(&self, live: &mut Live, out: &mut BytesMut, event: &Event) {
        let kind = &live.lines.kind;
        match (virtual_read::derivation(kind), &mut live.looks) {
            (Some(derivation), Some(looks)) => {
                for event in looks.note(derivation, kind, event) {
                    self.put(&mut live.lines, out, &event);
                }
            }
            _ => self.put(&mut live.lines, out, event),
        }
    }

    /// Recomputes the dirty objects of a virtual resource, and encodes their events.
    fn look(&self, live: &mut Live, out: &mut BytesMut) {
        let kind = Arc::clone(&live.lines.kind);
        if let (Some(derivation), Some(looks)) = (virtual_read::derivation(&kind), &mut live.looks)
        {
            for event in looks.look(&self.store, derivation, &kind) {
                self.put(&mut live.lines, out, &event);
            }
        }
    }

    /// Encodes an event as the selectors make it appear: an object that starts to match is ADDED, and one that stops matching
    /// is DELETED, in its last matching state.
    fn put(&self, lines: &mut Lines, out: &mut BytesMut, event: &Event) {
        let matches = self.selection.matches(&event.object);
        match event.kind {
            EventKind::Added if matches => lines.event(out, "ADDED", &event.object),
            EventKind::Deleted if matches => lines.event(out, "DELETED", &event.object),
            EventKind::Added | EventKind::Deleted => {}
            EventKind::Modified => {
                let before = event.previous.as_deref();
                let matched = before.map_or(matches, |before| self.selection.matches(before));
                match (matched, matches, before) {
                    (true, true, _) => lines.event(out, "MODIFIED", &event.object),
                    (false, true, _) => lines.event(out, "ADDED", &event.object),
                    (true, false, Some(before)) => {
                        let gone = Arc::new(before.at(event.revision));
                        lines.event(out, "DELETED", &gone);
                    }
                    _ => {}
                }
            }
        }
    }
}

/// Encodes watch events in the negotiated representation.
struct Lines {
    kind: Arc<Kind>,
    head: String,
    view: View,
    /// Whether nothing has been sent yet, so that a Table must include its column definitions.
    fresh: bool,
}

impl Lines {
    fn new(kind: Arc<Kind>, view: View) -> Self {
        Self {
            head: encode::head(&kind),
            kind,
            view,
            fresh: true,
        }
    }

    fn event(&mut self, out: &mut BytesMut, type_: &str, object: &Arc<Object>) {
        match self.view.accept.shape {
            Shape::Whole => {
                let object = &encode::served(object, &self.kind);
                let same = object.json.starts_with(self.head.as_bytes());
                out.reserve(object.json.len() + AROUND);
                begin(out, type_);
                if same {
                    out.put_slice(&object.json);
                } else {
                    out.put_slice(self.head.as_bytes());
                    out.put_slice(encode::tail(object));
                }
                out.put_slice(b"}\n");
            }
            Shape::Partial(version) => line(out, type_, &partial::stored(object, version)),
            Shape::Table(version) => {
                let object = encode::decode(object, &self.kind);
                self.row(out, type_, &object, version);
            }
        }
    }

    fn row(&mut self, out: &mut BytesMut, type_: &str, object: &Value, version: &str) {
        let fresh = std::mem::take(&mut self.fresh);
        let table = table::event(
            object,
            &self.kind,
            version,
            self.view.include,
            fresh,
            clock::now(),
        );
        line(out, type_, &table);
    }

    /// Encodes a bookmark. `initial` marks the end of the initial events.
    fn bookmark(&mut self, out: &mut BytesMut, revision: Revision, initial: bool) {
        let mut object = json!({
            "kind": self.kind.kind,
            "apiVersion": self.kind.api_version(),
            "metadata": {"resourceVersion": revision.to_string()},
        });
        if initial {
            meta::set(
                &mut object,
                "annotations",
                json!({"k8s.io/initial-events-end": "true"}),
            );
        }
        match self.view.accept.shape {
            Shape::Whole => line(out, "BOOKMARK", &object),
            Shape::Partial(version) => line(out, "BOOKMARK", &partial::value(&object, version)),
            Shape::Table(version) => self.row(out, "BOOKMARK", &object, version),
        }
    }

    /// Encodes the ERROR event that ends a watch that has missed events.
    fn lagged(out: &mut BytesMut) {
        let failure = Failure::new(
            StatusCode::GONE,
            "Expired",
            "The resourceVersion for the provided watch is too old.",
        );
        line(out, "ERROR", &failure.body());
    }

    fn too_old(requested: Revision, oldest: Revision) -> Bytes {
        Self::expired(format!("too old resource version: {requested} ({oldest})"))
    }

    /// Returns the ERROR event for a revision that this store never reached, which the client must have from another store.
    fn beyond(requested: Revision) -> Bytes {
        Self::expired(format!("too large resource version: {requested}"))
    }

    fn expired(message: String) -> Bytes {
        let failure = Failure::new(StatusCode::GONE, "Expired", message);
        let mut out = BytesMut::new();
        line(&mut out, "ERROR", &failure.body());
        out.freeze()
    }
}

fn begin(out: &mut BytesMut, type_: &str) {
    out.put_slice(b"{\"type\":\"");
    out.put_slice(type_.as_bytes());
    out.put_slice(b"\",\"object\":");
}

fn line(out: &mut BytesMut, type_: &str, object: &Value) {
    begin(out, type_);
    if let Ok(text) = render::encoded(object, Encoding::Json, false) {
        out.put_slice(&text);
    }
    out.put_slice(b"}\n");
}
