//! Bounds the memory of the events that all watches together have encoded, and that their clients have not read yet.
//!
//! A large chunk stays here, and the connection gets copies of small pieces of it. So the chunk can be dropped, which ends its watch.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    task::Poll,
};

use bytes::{Buf as _, Bytes};
use futures::{Stream, StreamExt as _, stream::BoxStream};
use parking_lot::Mutex;

/// The bytes of all large chunks. Beyond them, the watches that have waited longest for their clients end.
const MAX_BYTES: usize = 512 << 20;
/// The largest chunk that is handed to the connection whole.
const PIECE_BYTES: usize = 64 << 10;

/// The rest of a watch's chunk, or `None` once the watch has been ended.
type Rest = Mutex<Option<Bytes>>;

/// The large chunks, by the order in which their clients last read.
pub(crate) struct WatchMemory {
    limit: usize,
    chunks: Mutex<Chunks>,
}

#[derive(Default)]
struct Chunks {
    by_turn: BTreeMap<u64, (Weak<Rest>, usize)>,
    last_turn: u64,
    bytes: usize,
}

/// The place of one watch's chunk in the [`WatchMemory`].
struct Place {
    memory: Arc<WatchMemory>,
    turn: u64,
    bytes: usize,
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut chunks = self.memory.chunks.lock();
        if chunks.by_turn.remove(&self.turn).is_some() {
            chunks.bytes -= self.bytes;
        }
    }
}

impl Default for WatchMemory {
    fn default() -> Self {
        Self {
            limit: MAX_BYTES,
            chunks: Mutex::default(),
        }
    }
}

impl WatchMemory {
    fn admit(self: &Arc<Self>, rest: &Arc<Rest>, bytes: usize) -> Place {
        let mut chunks = self.chunks.lock();
        while chunks.bytes + bytes > self.limit
            && let Some((_, (stalled, freed))) = chunks.by_turn.pop_first()
        {
            chunks.bytes -= freed;
            if let Some(stalled) = stalled.upgrade() {
                *stalled.lock() = None;
                tracing::warn!(
                    limit = self.limit,
                    "watch ended, because its client does not read and all watches together have reached their limit of memory"
                );
            }
        }
        chunks.last_turn += 1;
        chunks.bytes += bytes;
        let turn = chunks.last_turn;
        chunks.by_turn.insert(turn, (Arc::downgrade(rest), bytes));
        Place {
            memory: Arc::clone(self),
            turn,
            bytes,
        }
    }

    /// Returns the chunks of a watch in small pieces.
    pub(super) fn bound(
        self: &Arc<Self>,
        mut events: BoxStream<'static, Bytes>,
    ) -> impl Stream<Item = Bytes> + Send + use<> {
        let (memory, mut large) = (Arc::clone(self), None::<(Arc<Rest>, Place)>);
        futures::stream::poll_fn(move |context| {
            let (rest, bytes) = match large.take() {
                Some((rest, place)) => (rest, place.bytes),
                None => match std::task::ready!(events.poll_next_unpin(context)) {
                    Some(chunk) if chunk.len() > PIECE_BYTES => {
                        let bytes = chunk.len();
                        (Arc::new(Mutex::new(Some(chunk))), bytes)
                    }
                    small => return Poll::Ready(small),
                },
            };
            let Some((piece, is_last)) = rest.lock().as_mut().map(|rest| {
                let piece = Bytes::copy_from_slice(&rest[..rest.len().min(PIECE_BYTES)]);
                rest.advance(piece.len());
                (piece, rest.is_empty())
            }) else {
                events = futures::stream::empty().boxed();
                return Poll::Ready(None);
            };
            large = (!is_last).then(|| (Arc::clone(&rest), memory.admit(&rest, bytes)));
            Poll::Ready(Some(piece))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_watch_that_has_stalled_longest_ends_and_the_others_get_all() {
        let memory = Arc::new(WatchMemory {
            limit: 2 << 20,
            chunks: Mutex::default(),
        });
        let mut watches = [0; 3]
            .map(|_| memory.bound(futures::stream::iter([Bytes::from(vec![1; 1 << 20])]).boxed()));
        for watch in &mut watches {
            watch.next().await.unwrap();
            assert!(memory.chunks.lock().bytes <= 2 << 20);
        }
        let mut rests = Vec::new();
        for watch in watches {
            rests.push(watch.fold(0, async |sum, piece| sum + piece.len()).await);
        }
        assert_eq!(rests, [0, (1 << 20) - PIECE_BYTES, (1 << 20) - PIECE_BYTES]);
        assert_eq!(memory.chunks.lock().bytes, 0);
    }
}
