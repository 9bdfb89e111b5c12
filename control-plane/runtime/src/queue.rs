//! Work by key: coalesced, never two at a time for one key, and again after a while when it failed.
//!
//! A trigger marks a key; however often it is marked before its turn comes, it is one turn. A key that is marked during
//! its turn gets another one. This is all the scheduling that a level-triggered controller needs; but what concerns
//! everything, as a restart does, has its turns behind what somebody just changed.

use std::{
    cmp::Reverse,
    collections::{BTreeSet, HashMap, HashSet},
    future::Future,
    hash::Hash,
    panic::AssertUnwindSafe,
    sync::Arc,
    time::Duration,
};

use evenkeel_shared::backoff;
use futures::{FutureExt, StreamExt, stream::FuturesUnordered};
use parking_lot::Mutex;
use tokio::{sync::Notify, time::Instant};
use tokio_util::sync::CancellationToken;

/// A turn is not put off for longer. It may come too early at no harm, and times that clients write cannot all be added to
/// a moment.
const LONGEST: Duration = Duration::from_hours(24);

/// Keys that are due. Cheap to clone; bounded by the number of keys there are.
#[derive(Debug)]
pub struct Due<K> {
    /// Whether each can wait for all that cannot.
    marked: Arc<Mutex<HashMap<K, bool>>>,
    ring: Arc<Notify>,
}

impl<K> Clone for Due<K> {
    fn clone(&self) -> Self {
        Self {
            marked: Arc::clone(&self.marked),
            ring: Arc::clone(&self.ring),
        }
    }
}

impl<K> Default for Due<K> {
    fn default() -> Self {
        Self {
            marked: Arc::default(),
            ring: Arc::default(),
        }
    }
}

impl<K: Clone + Eq + Hash> Due<K> {
    pub fn mark(&self, key: K) {
        self.mark_all([key]);
    }

    pub fn mark_all(&self, keys: impl IntoIterator<Item = K>) {
        let keys = keys.into_iter().map(|key| (key, false));
        self.marked.lock().extend(keys);
        self.ring.notify_one();
    }

    /// Marks what is looked at because everything is: it has its turns when nothing else waits for one.
    pub fn mark_later(&self, keys: impl IntoIterator<Item = K>) {
        let mut marked = self.marked.lock();
        for key in keys {
            marked.entry(key).or_insert(true);
        }
        drop(marked);
        self.ring.notify_one();
    }

    /// Everything that is marked; it no longer is.
    pub fn take(&self) -> HashSet<K> {
        self.take_marked().into_keys().collect()
    }

    fn take_marked(&self) -> HashMap<K, bool> {
        std::mem::take(&mut *self.marked.lock())
    }

    pub fn len(&self) -> usize {
        self.marked.lock().len()
    }

    pub fn is_empty(&self) -> bool {
        self.marked.lock().is_empty()
    }

    /// Whether this is the last handle: nobody would see what it marks.
    pub fn is_abandoned(&self) -> bool {
        Arc::strong_count(&self.marked) == 1
    }

    /// Until something is marked. Only one waits at a time.
    pub async fn wait(&self) {
        self.ring.notified().await;
    }
}

/// Whose turn comes first: the higher rank, then what cannot wait, then the smaller number.
type Order = (Reverse<i32>, bool, u64);

/// How a turn ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Turn {
    /// Nothing more to do until it is marked again.
    Done,
    /// Look again after that time.
    Again(Duration),
    /// It failed; look again after a while that grows with every failure.
    Failed,
}

const FIRST_RETRY: Duration = Duration::from_millis(100);
const LAST_RETRY: Duration = Duration::from_secs(30);

/// The pause after so many failures in a row.
fn retry_after(failures: u32) -> Duration {
    backoff::exponential(FIRST_RETRY, LAST_RETRY, failures.saturating_sub(1))
}

/// Gives every marked key its turn, `concurrency` at a time, until `stop`. Turns that are under way are finished.
pub async fn run<K, F, Fut>(due: Due<K>, concurrency: usize, stop: CancellationToken, turn: F)
where
    K: Clone + Eq + Hash + Ord,
    F: Fn(K) -> Fut,
    Fut: Future<Output = Turn>,
{
    run_ranked(due, concurrency, stop, |_| 0, turn).await;
}

/// The same, and the higher the rank of a key, the earlier is its turn; among equals the first that was marked is first.
pub async fn run_ranked<K, R, F, Fut>(
    due: Due<K>,
    concurrency: usize,
    stop: CancellationToken,
    rank: R,
    turn: F,
) where
    K: Clone + Eq + Hash + Ord,
    R: Fn(&K) -> i32,
    F: Fn(K) -> Fut,
    Fut: Future<Output = Turn>,
{
    let mut waiting = BTreeSet::<(Order, K)>::new();
    let mut place = HashMap::<K, Order>::new();
    let mut number = 0_u64;
    let mut running = HashSet::<K>::new();
    let mut later = Later::default();
    let mut failures = HashMap::<K, u32>::new();
    let mut turns = FuturesUnordered::new();
    loop {
        // Turns that find nothing to do wait for nothing, and ten thousand of them would keep a thread from all requests.
        tokio::task::consume_budget().await;
        let mut admit = |key: K, can_wait: bool| {
            if let Some(order) = place.get(&key) {
                if can_wait || !order.1 {
                    return;
                }
                waiting.remove(&(*order, key.clone()));
            }
            number += 1;
            let order = (Reverse(rank(&key)), can_wait, number);
            place.insert(key.clone(), order);
            waiting.insert((order, key));
        };
        for (key, can_wait) in due.take_marked() {
            admit(key, can_wait);
        }
        let now = Instant::now();
        while let Some(key) = later.pop(now) {
            admit(key, false);
        }
        let next = waiting
            .iter()
            .filter(|(_, key)| !running.contains(key))
            .take(concurrency.saturating_sub(running.len()))
            .cloned()
            .collect::<Vec<_>>();
        for (order, key) in next {
            waiting.remove(&(order, key.clone()));
            place.remove(&key);
            running.insert(key.clone());
            later.forget(&key);
            // What is stored comes back after a restart: a fault that one object brings out must not end the work on all
            // others. The panic itself is told by the process.
            let future = AssertUnwindSafe(turn(key.clone())).catch_unwind();
            turns.push(async move { (key, future.await.unwrap_or(Turn::Failed)) });
        }
        let wake = later.next();
        tokio::select! {
            () = stop.cancelled() => break,
            () = due.wait() => {}
            () = sleep_until(wake) => {}
            Some((key, outcome)) = turns.next(), if !turns.is_empty() => {
                running.remove(&key);
                match outcome {
                    Turn::Done => {
                        failures.remove(&key);
                    }
                    Turn::Again(after) => {
                        failures.remove(&key);
                        later.set(key, Instant::now() + after.min(LONGEST));
                    }
                    Turn::Failed => {
                        let count = failures.entry(key.clone()).or_default();
                        *count = count.saturating_add(1);
                        let after = retry_after(*count);
                        later.set(key, Instant::now() + after);
                    }
                }
            }
        }
    }
    while turns.next().await.is_some() {}
}

/// Keys that are to be looked at again, each once: the turn that comes before that time decides anew.
struct Later<K> {
    order: BTreeSet<(Instant, K)>,
    times: HashMap<K, Instant>,
}

impl<K> Default for Later<K> {
    fn default() -> Self {
        Self {
            order: BTreeSet::new(),
            times: HashMap::new(),
        }
    }
}

impl<K: Clone + Eq + Hash + Ord> Later<K> {
    fn set(&mut self, key: K, at: Instant) {
        self.forget(&key);
        self.times.insert(key.clone(), at);
        self.order.insert((at, key));
    }

    fn forget(&mut self, key: &K) {
        if let Some(at) = self.times.remove(key) {
            self.order.remove(&(at, key.clone()));
        }
    }

    fn next(&self) -> Option<Instant> {
        self.order.first().map(|(at, _)| *at)
    }

    /// A key whose time has come.
    fn pop(&mut self, now: Instant) -> Option<K> {
        self.next().filter(|at| *at <= now)?;
        let (_, key) = self.order.pop_first()?;
        self.times.remove(&key);
        Some(key)
    }
}

async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_back_off_to_a_bound() {
        assert_eq!(retry_after(1), Duration::from_millis(100));
        assert_eq!(retry_after(2), Duration::from_millis(200));
        assert_eq!(retry_after(60), LAST_RETRY);
    }

    #[tokio::test(start_paused = true)]
    async fn a_key_marked_often_has_one_turn_at_a_time() {
        let due = Due::<u32>::default();
        let stop = CancellationToken::new();
        let state = Arc::new(Mutex::new((0_u32, 0_u32, 0_u32)));
        let seen = Arc::clone(&state);
        let again = due.clone();
        let ended = stop.clone();
        for _ in 0..5 {
            due.mark(1);
        }
        run(due, 8, stop, move |key| {
            let (seen, again, ended) = (Arc::clone(&seen), again.clone(), ended.clone());
            async move {
                {
                    let mut seen = seen.lock();
                    seen.0 += 1;
                    seen.1 += 1;
                    seen.2 = seen.2.max(seen.1);
                }
                if seen.lock().0 == 1 {
                    again.mark(key);
                } else {
                    ended.cancel();
                }
                tokio::time::sleep(Duration::from_secs(1)).await;
                seen.lock().1 -= 1;
                Turn::Done
            }
        })
        .await;
        let (turns, _, most) = *state.lock();
        assert_eq!((turns, most), (2, 1));
    }

    #[tokio::test(start_paused = true)]
    async fn the_higher_rank_has_its_turn_first() {
        let due = Due::<i32>::default();
        let stop = CancellationToken::new();
        let turns = Arc::new(Mutex::new(Vec::new()));
        let (seen, ended) = (Arc::clone(&turns), stop.clone());
        due.mark_all([1, 12, 5, 17]);
        let running = run_ranked(
            due,
            1,
            stop,
            |key| key % 10,
            move |key| {
                let mut turns = seen.lock();
                turns.push(key);
                if turns.len() == 4 {
                    ended.cancel();
                }
                std::future::ready(Turn::Done)
            },
        );
        running.await;
        assert_eq!(*turns.lock(), [17, 5, 12, 1]);
    }

    /// 5978, 5087 of the reference: after a restart a new workload waited for twenty minutes, behind everything that was there.
    #[tokio::test(start_paused = true)]
    async fn what_was_just_changed_does_not_wait_for_everything() {
        let due = Due::<u32>::default();
        let stop = CancellationToken::new();
        let turns = Arc::new(Mutex::new(Vec::new()));
        due.mark_later(0..1000);
        let (seen, ended, more) = (Arc::clone(&turns), stop.clone(), due.clone());
        run(due, 1, stop, move |key| {
            let mut turns = seen.lock();
            turns.push(key);
            match turns.len() {
                // One that is new, and one that waits already.
                3 => more.mark_all([5000, 999]),
                6 => ended.cancel(),
                _ => {}
            }
            std::future::ready(Turn::Done)
        })
        .await;
        let mut next = turns.lock()[3..5].to_vec();
        next.sort_unstable();
        assert_eq!(next, [999, 5000]);
    }

    /// Regression: every mark in between left one more timer behind, and each of them went on for ever.
    #[tokio::test(start_paused = true)]
    async fn a_key_that_is_marked_in_between_has_one_timer() {
        let due = Due::<u32>::default();
        let stop = CancellationToken::new();
        let count = Arc::new(Mutex::new(0_u32));
        let (counted, marks, ended) = (Arc::clone(&count), due.clone(), stop.clone());
        due.mark(1);
        let running = run(due, 2, stop, move |_| {
            *counted.lock() += 1;
            async { Turn::Again(Duration::from_secs(10)) }
        });
        let script = async move {
            for _ in 0..5 {
                tokio::time::sleep(Duration::from_secs(1)).await;
                marks.mark(1);
            }
            tokio::time::sleep(Duration::from_secs(100)).await;
            ended.cancel();
        };
        tokio::join!(running, script);
        // The first, one for each mark, and one every ten seconds since.
        let turns = *count.lock();
        assert!((15..=16).contains(&turns), "{turns}");
    }

    /// Regression: a toleration of `i64::MAX` seconds ended the controller with a panic.
    #[tokio::test(start_paused = true)]
    async fn a_turn_in_a_million_years_comes_tomorrow() {
        let due = Due::<u32>::default();
        let stop = CancellationToken::new();
        due.mark(7);
        let (count, ended) = (Mutex::new(0), stop.clone());
        let began = Instant::now();
        run(due, 1, stop, |_| {
            *count.lock() += 1;
            if *count.lock() == 2 {
                ended.cancel();
            }
            std::future::ready(Turn::Again(Duration::MAX))
        })
        .await;
        assert_eq!(began.elapsed(), LONGEST);
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_turn_comes_again() {
        let due = Due::<u32>::default();
        let stop = CancellationToken::new();
        let count = Arc::new(Mutex::new(0));
        let (counted, ended) = (Arc::clone(&count), stop.clone());
        due.mark(7);
        let began = Instant::now();
        run(due, 2, stop, move |_| {
            let (counted, ended) = (Arc::clone(&counted), ended.clone());
            async move {
                *counted.lock() += 1;
                if *counted.lock() == 4 {
                    ended.cancel();
                }
                Turn::Failed
            }
        })
        .await;
        assert_eq!(*count.lock(), 4);
        assert_eq!(began.elapsed(), Duration::from_millis(700));
    }

    #[tokio::test(start_paused = true)]
    async fn a_turn_that_panics_is_one_that_failed() {
        let (due, stop, turns) = (Due::default(), CancellationToken::new(), Mutex::new(0));
        due.mark(());
        run(due, 1, stop.clone(), async |()| {
            *turns.lock() += 1;
            assert!(*turns.lock() > 1, "the first one panics");
            stop.cancel();
            Turn::Done
        })
        .await;
        assert_eq!(*turns.lock(), 2);
    }

    #[tokio::test]
    async fn turns_that_wait_for_nothing_let_other_tasks_run() {
        let (due, stop, turns) = (Due::default(), CancellationToken::new(), Mutex::new(0));
        due.mark_all(0..10_000);
        let other = stop.clone();
        tokio::spawn(async move { other.cancel() });
        run(due, 1, stop, async |_| {
            *turns.lock() += 1;
            Turn::Done
        })
        .await;
        assert!(*turns.lock() < 1000);
    }
}
