//! The memory budget, which stored objects share with the responses that their clients have not read yet.
//!
//! The rest of a large response stays here, and the connection gets copies of small pieces of it. So the rest can be dropped, which
//! ends the response.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, Weak},
    task::Poll,
    time::Duration,
};

use bytes::{Buf as _, Bytes};
use futures::{Stream, StreamExt as _, stream::BoxStream};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::{auth::UserInfo, status::StatusError};

/// The most that is handed to a connection at once.
pub(super) const PIECE_BYTES: usize = 64 << 10;
/// What unread responses may hold however full the memory is, so that an operator can find what to delete.
const MIN_UNREAD_BYTES: usize = 32 << 20;
const MAX_UNREAD_BYTES: usize = 512 << 20;
const MEASUREMENT_LIFETIME: Duration = Duration::from_millis(100);

/// The rest of a response, or `None` once it has been dropped.
type Rest = Mutex<Option<Box<dyn Iterator<Item = Bytes> + Send>>>;

/// The memory that the process may use, and who holds it.
pub struct MemoryBudget {
    limit: usize,
    measure: fn() -> usize,
    ledger: Mutex<Ledger>,
}

#[derive(Default)]
struct Ledger {
    /// The unread responses, by the order in which their clients last read.
    by_turn: BTreeMap<u64, Holding>,
    last_turn: u64,
    unread_bytes: usize,
    unread_by_user: HashMap<String, usize>,
    /// What the process used besides the unread responses, and when that was measured.
    others: Option<(usize, Instant)>,
}

struct Holding {
    rest: Weak<Rest>,
    user: Arc<UserInfo>,
    bytes: usize,
}

impl Ledger {
    fn push(&mut self, holding: Holding) -> u64 {
        self.last_turn += 1;
        self.by_turn.insert(self.last_turn, holding);
        self.last_turn
    }

    fn release(&mut self, turn: u64) -> Option<Holding> {
        let holding = self.by_turn.remove(&turn)?;
        self.unread_bytes -= holding.bytes;
        let of_user = self.unread_by_user.get_mut(&holding.user.name)?;
        *of_user -= holding.bytes;
        if *of_user == 0 {
            self.unread_by_user.remove(&holding.user.name);
        }
        Some(holding)
    }
}

impl Default for MemoryBudget {
    fn default() -> Self {
        Self {
            limit: evenkeel_store::memory::limit(),
            measure: evenkeel_store::memory::used,
            ledger: Mutex::default(),
        }
    }
}

impl MemoryBudget {
    /// Returns what is left of the budget if no response is unread. A fifth of the limit is kept for controllers and connections.
    fn free_bytes(&self, ledger: &mut Ledger) -> usize {
        ledger
            .others
            .take_if(|(_, measured)| measured.elapsed() >= MEASUREMENT_LIFETIME);
        let (others, _) = *ledger.others.get_or_insert_with(|| {
            (
                (self.measure)().saturating_sub(ledger.unread_bytes),
                Instant::now(),
            )
        });
        (self.limit / 5 * 4).saturating_sub(others)
    }

    fn unread_limit(&self, ledger: &mut Ledger) -> usize {
        (self.free_bytes(ledger) / 2).clamp(MIN_UNREAD_BYTES, MAX_UNREAD_BYTES)
    }

    /// Checks that stored objects may grow.
    ///
    /// # Errors
    /// Returns the reason if the budget is used up.
    pub fn check_growth(&self, bytes: usize) -> Result<(), String> {
        if bytes <= self.free_bytes(&mut self.ledger.lock()) {
            return Ok(());
        }
        Err(format!(
            "the control plane's memory budget is used up (four fifths of its limit of {} MiB); delete objects, or raise the limit",
            self.limit >> 20
        ))
    }

    /// Refuses another list or watch to a user whose unread responses hold a quarter of what all may hold.
    pub(super) fn check_reader(&self, user: &UserInfo) -> Result<(), StatusError> {
        let mut ledger = self.ledger.lock();
        let Some(&held) = ledger.unread_by_user.get(&user.name) else {
            return Ok(());
        };
        let share = self.unread_limit(&mut ledger) / 4;
        if held <= share {
            return Ok(());
        }
        Err(StatusError::busy(&format!(
            "the responses that you have not read yet hold your share of the control plane's memory budget ({} MiB), please read or close them",
            share >> 20
        )))
    }

    /// Takes the chunks of a response that holds `bytes`. The responses that have waited longest for their clients make room.
    pub(super) fn hold(
        self: &Arc<Self>,
        user: &Arc<UserInfo>,
        bytes: usize,
        chunks: impl Iterator<Item = Bytes> + Send + 'static,
    ) -> Unread {
        let rest: Arc<Rest> = Arc::new(Mutex::new(Some(Box::new(chunks.flat_map(pieces)))));
        let mut ledger = self.ledger.lock();
        let limit = self.unread_limit(&mut ledger);
        // One huge response does not end all others.
        let bytes = bytes.min(limit / 2);
        while ledger.unread_bytes + bytes > limit
            && let Some((&oldest, _)) = ledger.by_turn.first_key_value()
            && let Some(stalled) = ledger.release(oldest)
        {
            if let Some(rest) = stalled.rest.upgrade() {
                *rest.lock() = None;
            }
            tracing::warn!(
                user = stalled.user.name,
                limit,
                "response ended, because its client does not read and unread responses have used up their memory budget"
            );
        }
        ledger.unread_bytes += bytes;
        *ledger.unread_by_user.entry(user.name.clone()).or_default() += bytes;
        let turn = ledger.push(Holding {
            rest: Arc::downgrade(&rest),
            user: Arc::clone(user),
            bytes,
        });
        Unread {
            budget: Arc::clone(self),
            rest,
            turn,
        }
    }

    /// Returns the chunks of a watch in small pieces. It ends if the rest of a chunk is dropped.
    pub(super) fn bound(
        self: &Arc<Self>,
        user: Arc<UserInfo>,
        mut events: BoxStream<'static, Bytes>,
    ) -> impl Stream<Item = Bytes> + Send + use<> {
        let budget = Arc::clone(self);
        let mut large = None::<(Unread, usize)>;
        futures::stream::poll_fn(move |context| {
            let (mut unread, left) = match large.take() {
                Some(large) => large,
                None => match std::task::ready!(events.poll_next_unpin(context)) {
                    Some(chunk) if chunk.len() > PIECE_BYTES => {
                        let bytes = chunk.len();
                        (budget.hold(&user, bytes, std::iter::once(chunk)), bytes)
                    }
                    small => return Poll::Ready(small),
                },
            };
            let piece = unread.next_piece();
            match &piece {
                Some(piece) if piece.len() < left => large = Some((unread, left - piece.len())),
                Some(_) => {}
                None => events = futures::stream::empty().boxed(),
            }
            Poll::Ready(piece)
        })
    }
}

/// Splits a large chunk into copies, which do not keep it in memory.
fn pieces(mut chunk: Bytes) -> impl Iterator<Item = Bytes> {
    let is_small = chunk.len() <= PIECE_BYTES;
    std::iter::from_fn(move || {
        if chunk.is_empty() {
            return None;
        }
        if is_small {
            return Some(std::mem::take(&mut chunk));
        }
        let piece = Bytes::copy_from_slice(&chunk[..chunk.len().min(PIECE_BYTES)]);
        chunk.advance(piece.len());
        Some(piece)
    })
}

/// The rest of a response, which counts against the budget until it is dropped.
pub(super) struct Unread {
    budget: Arc<MemoryBudget>,
    rest: Arc<Rest>,
    turn: u64,
}

impl Unread {
    /// Returns the next piece, or `None` at the end, and if the rest had to make room.
    pub(super) fn next_piece(&mut self) -> Option<Bytes> {
        let piece = self.rest.lock().as_mut()?.next()?;
        let mut ledger = self.budget.ledger.lock();
        if let Some(holding) = ledger.by_turn.remove(&self.turn) {
            self.turn = ledger.push(holding);
        }
        Some(piece)
    }
}

impl Drop for Unread {
    fn drop(&mut self) {
        self.budget.ledger.lock().release(self.turn);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn budget(measure: fn() -> usize) -> Arc<MemoryBudget> {
        Arc::new(MemoryBudget {
            limit: 1000 << 20,
            measure,
            ledger: Mutex::default(),
        })
    }

    fn user(name: &str) -> Arc<UserInfo> {
        Arc::new(UserInfo {
            name: name.to_owned(),
            ..UserInfo::default()
        })
    }

    #[tokio::test]
    async fn the_watch_that_has_stalled_longest_ends_and_the_others_get_all() {
        let budget = budget(|| 900 << 20);
        let chunk = Bytes::from(vec![1; MIN_UNREAD_BYTES / 2]);
        let mut watches = [0; 3]
            .map(|_| budget.bound(user("dev"), futures::stream::iter([chunk.clone()]).boxed()));
        for watch in &mut watches {
            watch.next().await.unwrap();
            assert!(budget.ledger.lock().unread_bytes <= MIN_UNREAD_BYTES);
        }
        let mut rests = Vec::new();
        for watch in watches {
            rests.push(watch.fold(0, async |sum, piece| sum + piece.len()).await);
        }
        let rest = chunk.len() - PIECE_BYTES;
        assert_eq!(rests, [0, rest, rest]);
        assert_eq!(budget.ledger.lock().unread_bytes, 0);
    }

    #[test]
    fn objects_leave_less_for_responses_and_only_the_user_who_does_not_read_is_refused() {
        let roomy = budget(|| 0);
        let full = budget(|| 900 << 20);
        assert_eq!(roomy.check_growth(1 << 20), Ok(()));
        assert!(full.check_growth(1).unwrap_err().contains("1000 MiB"));
        let held =
            [&roomy, &full].map(|budget| budget.hold(&user("dev"), 20 << 20, std::iter::empty()));
        assert!(roomy.check_reader(&user("dev")).is_ok());
        assert_eq!(full.check_reader(&user("dev")).unwrap_err().code, 429);
        assert!(full.check_reader(&user("other")).is_ok());
        drop(held);
        assert!(full.check_reader(&user("dev")).is_ok());
    }
}
