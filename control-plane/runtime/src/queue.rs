//! The work queue: keys are deduplicated, never reconciled twice at a time, and retried with backoff.
//!
//! A key that is added during its reconcile is reconciled again afterwards. Background keys, such as all keys after a restart,
//! wait behind the keys of recent changes, and leave half of the slots free for them. They keep one slot however many changes come.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    hash::Hash,
    sync::Arc,
    time::Duration,
};

use evenkeel_shared::backoff;
use futures::{FutureExt, StreamExt, stream::FuturesUnordered};
use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;
use tokio::{sync::Notify, time::Instant};
use tokio_util::sync::CancellationToken;

use crate::waiting::{Rank, Waiting};

/// The longest requeue. An early reconcile does no harm, and a duration that a client wrote could overflow an `Instant`.
const MAX_REQUEUE: Duration = Duration::from_hours(24);
const FIRST_RETRY: Duration = Duration::from_millis(100);
const MAX_RETRY: Duration = Duration::from_secs(30);

/// The keys that need a reconcile. Clones share one queue, which holds each key at most once.
#[derive(Debug)]
pub struct WorkQueue<K> {
    /// The added keys, and whether each is a background key.
    added: Arc<Mutex<HashMap<K, bool>>>,
    /// The keys that were added for later, each with its deadline.
    delayed: Arc<Mutex<HashMap<K, Instant>>>,
    wakeup: Arc<Notify>,
}

impl<K> Clone for WorkQueue<K> {
    fn clone(&self) -> Self {
        Self {
            added: Arc::clone(&self.added),
            delayed: Arc::clone(&self.delayed),
            wakeup: Arc::clone(&self.wakeup),
        }
    }
}

impl<K> Default for WorkQueue<K> {
    fn default() -> Self {
        Self {
            added: Arc::default(),
            delayed: Arc::default(),
            wakeup: Arc::default(),
        }
    }
}

impl<K: Clone + Eq + Hash> WorkQueue<K> {
    pub fn add(&self, key: K) {
        self.add_all([key]);
    }

    pub fn add_all(&self, keys: impl IntoIterator<Item = K>) {
        let keys = keys.into_iter().map(|key| (key, false));
        self.added.lock().extend(keys);
        self.wakeup.notify_one();
    }

    /// Has a key reconciled after `delay`, unless a reconcile of it starts earlier. Only a controller's queue acts on such keys.
    pub fn add_after(&self, key: K, delay: Duration) {
        self.delayed
            .lock()
            .entry(key)
            .or_insert_with(|| Instant::now() + delay);
        self.wakeup.notify_one();
    }

    /// Adds keys that are reconciled only when no other key of their priority waits.
    pub fn add_background(&self, keys: impl IntoIterator<Item = K>) {
        let mut added = self.added.lock();
        for key in keys {
            added.entry(key).or_insert(true);
        }
        drop(added);
        self.wakeup.notify_one();
    }

    /// Removes and returns all added keys.
    pub fn take(&self) -> HashSet<K> {
        self.take_added().into_keys().collect()
    }

    fn take_added(&self) -> HashMap<K, bool> {
        std::mem::take(&mut *self.added.lock())
    }

    pub fn len(&self) -> usize {
        self.added.lock().len()
    }

    pub fn is_empty(&self) -> bool {
        self.added.lock().is_empty()
    }

    /// Returns whether this is the last handle, so that added keys would never be read.
    pub fn is_abandoned(&self) -> bool {
        Arc::strong_count(&self.added) == 1
    }

    /// Waits until a key is added. Only one task may wait.
    pub async fn wait(&self) {
        self.wakeup.notified().await;
    }
}

/// How a reconcile ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReconcileResult {
    /// The key needs no reconcile until it is added again.
    Done,
    /// The key is reconciled again after this time at the latest.
    RequeueAfter(Duration),
    /// The key is retried with exponential backoff.
    Failed,
}

/// Reconciles the keys of a queue, `concurrency` at a time, until `stop`. Running reconciles are then awaited.
pub(crate) async fn process<K, Fut>(
    queue: WorkQueue<K>,
    concurrency: usize,
    depth: &Gauge,
    stop: &CancellationToken,
    rank: impl Fn(&K) -> Rank,
    reconcile: impl Fn(K) -> Fut,
) where
    K: Clone + Hash + Ord,
    Fut: Future<Output = ReconcileResult>,
{
    let mut waiting = Waiting::new();
    // The running keys, and whether each is a background key.
    let mut running = HashMap::<K, bool>::new();
    let mut timers = RequeueTimers::default();
    let mut failures = HashMap::<K, u32>::new();
    let mut reconciles = FuturesUnordered::new();
    while !stop.is_cancelled() {
        // Reconciles that find nothing to do never yield, and ten thousand of them would keep a thread from serving requests.
        tokio::task::consume_budget().await;
        for (key, is_background) in queue.take_added() {
            waiting.add(key, is_background, &rank);
        }
        for (key, deadline) in std::mem::take(&mut *queue.delayed.lock()) {
            timers.set_deadline(key, deadline);
        }
        let now = Instant::now();
        while let Some(key) = timers.pop_expired(now) {
            waiting.add(key, false, &rank);
        }
        while let Some((key, is_background)) = waiting.take_next(&running, concurrency) {
            running.insert(key.clone(), is_background);
            timers.cancel(&key);
            reconciles.push(reconcile(key.clone()).map(|result| (key, result)));
        }
        depth.set(i64::try_from(waiting.len()).unwrap_or(i64::MAX));
        tokio::select! {
            () = stop.cancelled() => {}
            () = queue.wait() => {}
            () = sleep_until(timers.next()) => {}
            Some((key, result)) = reconciles.next(), if !reconciles.is_empty() => {
                running.remove(&key);
                let earlier_failures = failures.remove(&key).unwrap_or(0);
                match result {
                    ReconcileResult::Done => {}
                    ReconcileResult::RequeueAfter(delay) => timers.set(key, delay.min(MAX_REQUEUE)),
                    ReconcileResult::Failed => {
                        failures.insert(key.clone(), earlier_failures.saturating_add(1));
                        timers.set(key, backoff::exponential(FIRST_RETRY, MAX_RETRY, earlier_failures));
                    }
                }
            }
        }
    }
    while reconciles.next().await.is_some() {}
}

/// At most one timer per key, the earliest. A reconcile that starts before the timer expires cancels it.
struct RequeueTimers<K> {
    order: BTreeSet<(Instant, K)>,
    deadlines: HashMap<K, Instant>,
}

impl<K> Default for RequeueTimers<K> {
    fn default() -> Self {
        Self {
            order: BTreeSet::new(),
            deadlines: HashMap::new(),
        }
    }
}

impl<K: Clone + Hash + Ord> RequeueTimers<K> {
    fn set(&mut self, key: K, delay: Duration) {
        self.set_deadline(key, Instant::now() + delay);
    }

    fn set_deadline(&mut self, key: K, deadline: Instant) {
        if self
            .deadlines
            .get(&key)
            .is_some_and(|known| *known <= deadline)
        {
            return;
        }
        self.cancel(&key);
        self.deadlines.insert(key.clone(), deadline);
        self.order.insert((deadline, key));
    }

    fn cancel(&mut self, key: &K) {
        if let Some(deadline) = self.deadlines.remove(key) {
            self.order.remove(&(deadline, key.clone()));
        }
    }

    fn next(&self) -> Option<Instant> {
        self.order.first().map(|(deadline, _)| *deadline)
    }

    fn pop_expired(&mut self, now: Instant) -> Option<K> {
        self.next().filter(|deadline| *deadline <= now)?;
        let (_, key) = self.order.pop_first()?;
        self.deadlines.remove(&key);
        Some(key)
    }
}

async fn sleep_until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn run<K: Clone + Hash + Ord, Fut: Future<Output = ReconcileResult>>(
        queue: WorkQueue<K>,
        concurrency: usize,
        stop: CancellationToken,
        reconcile: impl Fn(K) -> Fut,
    ) {
        process(
            queue,
            concurrency,
            &Gauge::default(),
            &stop,
            |_| Rank::default(),
            reconcile,
        )
        .await;
    }

    #[tokio::test(start_paused = true)]
    async fn delayed_keys_are_joined_and_survive_a_running_reconcile() {
        let (queue, stop) = (WorkQueue::<u32>::default(), CancellationToken::new());
        let (started, times) = (Instant::now(), Mutex::new(Vec::new()));
        let second = Duration::from_secs(1);
        let reconcile = async |_| {
            times.lock().push(started.elapsed().as_secs());
            tokio::time::sleep(2 * second).await;
            ReconcileResult::RequeueAfter(Duration::from_hours(1))
        };
        let changes = async {
            // The last change comes during the first reconcile.
            for wait in [1, 1, 4, 60] {
                queue.add_after(1, 5 * second);
                tokio::time::sleep(wait * second).await;
            }
            stop.cancel();
        };
        tokio::join!(run(queue.clone(), 1, stop.clone(), reconcile), changes);
        assert_eq!(*times.lock(), [5, 11]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_key_is_deduplicated_and_never_reconciled_concurrently() {
        let queue = WorkQueue::<u32>::default();
        let stop = CancellationToken::new();
        let state = Arc::new(Mutex::new((0_u32, 0_u32, 0_u32)));
        let seen = Arc::clone(&state);
        let again = queue.clone();
        let canceller = stop.clone();
        for _ in 0..5 {
            queue.add(1);
        }
        run(queue, 8, stop, move |key| {
            let (seen, again, canceller) = (Arc::clone(&seen), again.clone(), canceller.clone());
            async move {
                {
                    let mut seen = seen.lock();
                    seen.0 += 1;
                    seen.1 += 1;
                    seen.2 = seen.2.max(seen.1);
                }
                if seen.lock().0 == 1 {
                    again.add(key);
                } else {
                    canceller.cancel();
                }
                tokio::time::sleep(Duration::from_secs(1)).await;
                seen.lock().1 -= 1;
                ReconcileResult::Done
            }
        })
        .await;
        let (reconciled, _, max_concurrent) = *state.lock();
        assert_eq!((reconciled, max_concurrent), (2, 1));
    }

    #[tokio::test(start_paused = true)]
    async fn higher_priority_keys_are_reconciled_first() {
        let queue = WorkQueue::<i32>::default();
        let stop = CancellationToken::new();
        let reconciled = Arc::new(Mutex::new(Vec::new()));
        let (seen, canceller) = (Arc::clone(&reconciled), stop.clone());
        queue.add_all([1, 12, 5, 17]);
        let depth = Gauge::default();
        let running = process(
            queue,
            1,
            &depth,
            &stop,
            |key| Rank {
                priority: key % 10,
                ..Rank::default()
            },
            move |key| {
                let mut reconciled = seen.lock();
                reconciled.push(key);
                if reconciled.len() == 4 {
                    canceller.cancel();
                }
                std::future::ready(ReconcileResult::Done)
            },
        );
        running.await;
        assert_eq!(*reconciled.lock(), [17, 5, 12, 1]);
    }

    /// After a restart, a new workload must not wait behind all existing ones (Karmada issues 5978 and 5087).
    #[tokio::test(start_paused = true)]
    async fn background_keys_leave_slots_for_a_change() {
        let (queue, stop) = (WorkQueue::<u32>::default(), CancellationToken::new());
        let (started, begun) = (Instant::now(), Mutex::new(HashMap::new()));
        queue.add_background(0..100);
        let reconcile = async |key| {
            begun.lock().insert(key, started.elapsed().as_secs());
            tokio::time::sleep(Duration::from_secs(10)).await;
            ReconcileResult::Done
        };
        let change = async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            queue.add(100);
            tokio::time::sleep(Duration::from_secs(1)).await;
            stop.cancel();
        };
        tokio::join!(run(queue.clone(), 4, stop.clone(), reconcile), change);
        let begun = begun.into_inner();
        assert_eq!((begun.len(), begun.get(&100)), (3, Some(&1)));
    }

    #[tokio::test(start_paused = true)]
    async fn background_keys_proceed_while_changes_fill_all_slots() {
        let (queue, stop) = (WorkQueue::<u32>::default(), CancellationToken::new());
        let background = Mutex::new(0);
        queue.add_all(100..120);
        queue.add_background(0..10);
        let reconcile = async |key| {
            tokio::time::sleep(Duration::from_millis(900 + u64::from(key))).await;
            match key {
                100.. => queue.add(key),
                _ => *background.lock() += 1,
            }
            ReconcileResult::Done
        };
        let end = async {
            tokio::time::sleep(Duration::from_secs(15)).await;
            stop.cancel();
        };
        tokio::join!(run(queue.clone(), 4, stop.clone(), reconcile), end);
        assert_eq!(background.into_inner(), 10);
    }

    #[tokio::test(start_paused = true)]
    async fn changed_keys_overtake_background_keys() {
        let queue = WorkQueue::<u32>::default();
        let stop = CancellationToken::new();
        let reconciled = Arc::new(Mutex::new(Vec::new()));
        queue.add_background(0..1000);
        let (seen, canceller, more) = (Arc::clone(&reconciled), stop.clone(), queue.clone());
        run(queue, 1, stop, move |key| {
            let mut reconciled = seen.lock();
            reconciled.push(key);
            match reconciled.len() {
                // Add a new key, and a key that already waits in the background.
                3 => more.add_all([5000, 999]),
                6 => canceller.cancel(),
                _ => {}
            }
            std::future::ready(ReconcileResult::Done)
        })
        .await;
        let mut next = reconciled.lock()[3..5].to_vec();
        next.sort_unstable();
        assert_eq!(next, [999, 5000]);
    }

    /// Adding a key must replace its requeue timer. Otherwise each add would start one more endless series of requeues.
    #[tokio::test(start_paused = true)]
    async fn a_key_has_at_most_one_requeue_timer() {
        let queue = WorkQueue::<u32>::default();
        let stop = CancellationToken::new();
        let count = Arc::new(Mutex::new(0_u32));
        let (counted, adder, canceller) = (Arc::clone(&count), queue.clone(), stop.clone());
        queue.add(1);
        let running = run(queue, 2, stop, move |_| {
            *counted.lock() += 1;
            async { ReconcileResult::RequeueAfter(Duration::from_secs(10)) }
        });
        let script = async move {
            for _ in 0..5 {
                tokio::time::sleep(Duration::from_secs(1)).await;
                adder.add(1);
            }
            tokio::time::sleep(Duration::from_secs(100)).await;
            canceller.cancel();
        };
        tokio::join!(running, script);
        // One reconcile at the start, one for each add, and then one every ten seconds.
        let reconciled = *count.lock();
        assert!((15..=16).contains(&reconciled), "{reconciled}");
    }

    /// A toleration of `i64::MAX` seconds must not overflow the timer and panic the controller.
    #[tokio::test(start_paused = true)]
    async fn a_requeue_delay_is_capped() {
        let queue = WorkQueue::<u32>::default();
        let stop = CancellationToken::new();
        queue.add(7);
        let (count, canceller) = (Mutex::new(0), stop.clone());
        let started = Instant::now();
        run(queue, 1, stop, |_| {
            *count.lock() += 1;
            if *count.lock() == 2 {
                canceller.cancel();
            }
            std::future::ready(ReconcileResult::RequeueAfter(Duration::MAX))
        })
        .await;
        assert_eq!(started.elapsed(), MAX_REQUEUE);
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_reconcile_is_retried_with_backoff() {
        let queue = WorkQueue::<u32>::default();
        let stop = CancellationToken::new();
        let count = Arc::new(Mutex::new(0));
        let (counted, canceller) = (Arc::clone(&count), stop.clone());
        queue.add(7);
        let started = Instant::now();
        run(queue, 2, stop, move |_| {
            let (counted, canceller) = (Arc::clone(&counted), canceller.clone());
            async move {
                *counted.lock() += 1;
                if *counted.lock() == 4 {
                    canceller.cancel();
                }
                ReconcileResult::Failed
            }
        })
        .await;
        assert_eq!(*count.lock(), 4);
        assert_eq!(started.elapsed(), Duration::from_millis(700));
    }

    #[tokio::test]
    async fn reconciles_that_never_yield_do_not_starve_other_tasks() {
        let (queue, stop, reconciled) = (
            WorkQueue::default(),
            CancellationToken::new(),
            Mutex::new(0),
        );
        queue.add_all(0..10_000);
        let other = stop.clone();
        tokio::spawn(async move { other.cancel() });
        run(queue, 1, stop, async |_| {
            *reconciled.lock() += 1;
            ReconcileResult::Done
        })
        .await;
        assert!(*reconciled.lock() < 1000);
    }
}
