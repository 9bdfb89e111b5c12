//! Priority levels, a simple form of API Priority and Fairness: each has its own seats, so that none can starve another.
//!
//! If its level is full, a request queues for a seat with its body unread instead of being rejected. A disk that stalls for a
//! second is no reason to reject ten thousand agents.
//!
//! In-flight requests also share a few CPU slots. Otherwise, a thousand runnable requests would be ahead of every other task at
//! each of its await points: the cluster health monitor would run late, and an administrator would get no response.

use std::{
    future::poll_fn, num::NonZeroUsize, pin::Pin, sync::Arc, task::Poll,
    thread::available_parallelism, time::Duration,
};

use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::timeout,
};

use super::{
    limits::Limits,
    metrics::{Metrics, PriorityLabels, RejectionLabels},
};
use crate::{
    auth::{Attributes, UserInfo},
    status::StatusError,
};

/// The priority level of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PriorityLevel {
    /// Heartbeats, which must get through for clusters to stay Ready.
    Heartbeats,
    /// All other requests of agents.
    Agents,
    /// The requests of all other clients.
    Others,
}

impl PriorityLevel {
    const ALL: [Self; 3] = [Self::Heartbeats, Self::Agents, Self::Others];

    /// Returns the number of CPU slots that the level has for each processor.
    fn cpu_slots_per_core(self) -> usize {
        match self {
            // Backlogged levels progress in the ratio of their slots. Heartbeats are cheap, and must keep up even if other
            // requests do not.
            Self::Heartbeats => 64,
            // One request runs, and one is ready to run next.
            Self::Agents | Self::Others => 2,
        }
    }

    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Heartbeats => "heartbeats",
            Self::Agents => "agents",
            Self::Others => "others",
        }
    }
}

/// A function that assigns a request to a priority level.
pub type PriorityClassifier = Arc<dyn Fn(&UserInfo, &Attributes) -> PriorityLevel + Send + Sync>;

/// The seats, queues and CPU slots of all priority levels.
pub(super) struct PriorityLevels {
    levels: [LevelState; PriorityLevel::ALL.len()],
}

struct LevelState {
    seats: Semaphore,
    queue: Semaphore,
    cpu_slots: Semaphore,
    max_wait: Duration,
}

impl PriorityLevels {
    pub(super) fn new(limits: &Limits) -> Self {
        let processors = available_parallelism().map_or(1, NonZeroUsize::get);
        Self {
            levels: PriorityLevel::ALL.map(|level| LevelState {
                seats: Semaphore::new(limits.max_in_flight),
                queue: Semaphore::new(limits.max_waiting),
                cpu_slots: Semaphore::new(level.cpu_slots_per_core() * processors),
                max_wait: match level {
                    PriorityLevel::Agents => limits.max_wait_of_agents,
                    PriorityLevel::Heartbeats | PriorityLevel::Others => limits.max_wait,
                },
            }),
        }
    }

    /// Acquires a seat in a priority level, queueing if all seats are taken.
    ///
    /// # Errors
    /// Fails with 429 if the queue is full or the wait times out.
    pub(crate) async fn acquire_seat<'a>(
        &'a self,
        level: PriorityLevel,
        metrics: &'a Metrics,
    ) -> Result<Seat<'a>, StatusError> {
        let state = &self.levels[level as usize];
        let labels = PriorityLabels {
            lane: level.as_str(),
        };
        let permit = match state.seats.try_acquire() {
            Ok(permit) => Some(permit),
            Err(_) => match state.queue.try_acquire() {
                Ok(_waits) => timeout(state.max_wait, state.seats.acquire())
                    .await
                    .ok()
                    .and_then(Result::ok),
                Err(_) => None,
            },
        };
        let Some(permit) = permit else {
            let rejection = RejectionLabels {
                lane: level.as_str(),
                reason: "full",
            };
            metrics.rejected_requests.get_or_create(&rejection).inc();
            return Err(StatusError::busy(
                "too many requests are in flight, please try again later",
            ));
        };
        metrics.in_flight.get_or_create(&labels).inc();
        Ok(Seat {
            labels,
            metrics,
            _permit: permit,
        })
    }

    /// Runs `work`, holding a CPU slot of the priority level for its first poll. That poll does nearly all of a request's
    /// computation.
    pub(crate) async fn run_with_cpu_slot<F: Future>(
        &self,
        level: PriorityLevel,
        mut work: Pin<&mut F>,
    ) -> F::Output {
        // The semaphore is never closed.
        let cpu_slot = self.levels[level as usize].cpu_slots.acquire().await;
        yield_to_run_queue().await;
        let first_poll = poll_fn(|context| Poll::Ready(work.as_mut().poll(context))).await;
        drop(cpu_slot);
        match first_poll {
            Poll::Ready(output) => output,
            Poll::Pending => work.await,
        }
    }
}

/// Yields to the back of the run queue. Requests that are polled meanwhile find no free CPU slot and wait, which costs nothing.
/// Without the yield, a slot would be released before any other request could compete for it.
async fn yield_to_run_queue() {
    let mut has_yielded = false;
    poll_fn(|context| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// The seat of an in-flight request, which is released on drop.
pub(super) struct Seat<'a> {
    labels: PriorityLabels,
    metrics: &'a Metrics,
    _permit: SemaphorePermit<'a>,
}

impl Drop for Seat<'_> {
    fn drop(&mut self) {
        self.metrics.in_flight.get_or_create(&self.labels).dec();
    }
}

#[cfg(test)]
mod tests {
    use std::{
        pin::pin,
        sync::atomic::{AtomicUsize, Ordering},
    };

    use prometheus_client::registry::Registry;
    use tokio::sync::mpsc;
    use tokio_util::task::TaskTracker;

    use super::*;

    fn levels(max_in_flight: usize, max_waiting: usize) -> (PriorityLevels, Metrics) {
        let limits = Limits {
            max_in_flight,
            max_waiting,
            ..Limits::default()
        };
        (
            PriorityLevels::new(&limits),
            Metrics::register(&mut Registry::default()),
        )
    }

    #[tokio::test(start_paused = true)]
    async fn full_level_queues_without_blocking_other_levels() {
        let (lanes, metrics) = levels(1, 1);
        let first = lanes
            .acquire_seat(PriorityLevel::Agents, &metrics)
            .await
            .unwrap();
        let second = lanes.acquire_seat(PriorityLevel::Agents, &metrics);
        tokio::pin!(second);
        assert!(futures::poll!(second.as_mut()).is_pending());
        let third = lanes.acquire_seat(PriorityLevel::Agents, &metrics).await;
        assert_eq!(
            third.err().unwrap().code,
            http::StatusCode::TOO_MANY_REQUESTS
        );
        lanes
            .acquire_seat(PriorityLevel::Heartbeats, &metrics)
            .await
            .unwrap();
        drop(first);
        second.await.unwrap();
        let agents = PriorityLabels { lane: "agents" };
        assert_eq!(metrics.in_flight.get_or_create(&agents).get(), 0);
        let refused = RejectionLabels {
            lane: "agents",
            reason: "full",
        };
        assert_eq!(metrics.rejected_requests.get_or_create(&refused).get(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn queued_request_times_out() {
        let (lanes, metrics) = levels(1, 10);
        let _first = lanes
            .acquire_seat(PriorityLevel::Others, &metrics)
            .await
            .unwrap();
        let started = tokio::time::Instant::now();
        let second = lanes.acquire_seat(PriorityLevel::Others, &metrics).await;
        assert_eq!(second.err().unwrap().reason, "TooManyRequests");
        assert_eq!(started.elapsed(), Limits::default().max_wait);
    }

    #[tokio::test(start_paused = true)]
    async fn overload_completes_requests_before_clients_time_out() {
        const CLIENT_TIMEOUT: Duration = Duration::from_secs(15);
        // The duration of a request when a thousand share the processors. Ten seats serve 100 a minute, and 300 arrive.
        const WORK: Duration = Duration::from_secs(6);
        let (lanes, metrics) = &levels(10, 1000);
        let requests = (0..300).map(async |count| {
            tokio::time::sleep(Duration::from_millis(200) * count).await;
            timeout(CLIENT_TIMEOUT, async {
                let _place = lanes
                    .acquire_seat(PriorityLevel::Agents, metrics)
                    .await
                    .ok()?;
                tokio::time::sleep(WORK).await;
                Some(())
            })
            .await
            .expect("a response before the client's timeout")
        });
        let answers = futures::future::join_all(requests).await;
        assert!(answers.iter().flatten().count() >= 100);
    }

    /// An administrator's request takes several steps, each of which waits for another task. A step must not have to wait for
    /// all runnable requests of agents.
    #[tokio::test]
    async fn administrator_is_served_under_cpu_overload() {
        const AGENTS: usize = 2_000;
        const REQUESTS: usize = 20;
        const STEPS: usize = 10;
        let (lanes, _) = levels(AGENTS, AGENTS);
        let (lanes, done) = (Arc::new(lanes), Arc::new(AtomicUsize::new(0)));
        let tasks = TaskTracker::new();
        for _ in 0..AGENTS {
            let (lanes, done) = (Arc::clone(&lanes), Arc::clone(&done));
            tasks.spawn(async move {
                for _ in 0..REQUESTS {
                    let work = async { done.fetch_add(1, Ordering::Relaxed) };
                    lanes
                        .run_with_cpu_slot(PriorityLevel::Agents, pin!(work))
                        .await;
                    tokio::task::yield_now().await;
                }
            });
        }
        let (ask, mut requested) = mpsc::channel(1);
        let (response, mut answered) = mpsc::channel(1);
        tasks.spawn(async move {
            while let Some(step) = requested.recv().await {
                response.send(step).await.unwrap();
            }
        });
        let mut first = 0;
        for step in 0..=STEPS {
            if step == 1 {
                first = done.load(Ordering::Relaxed);
            }
            ask.send(step).await.unwrap();
            assert_eq!(answered.recv().await, Some(step));
        }
        let between = done.load(Ordering::Relaxed) - first;
        assert!(between < AGENTS, "{between} agent requests ran first");
        drop(ask);
        tasks.close();
        tasks.wait().await;
        assert_eq!(done.load(Ordering::Relaxed), AGENTS * REQUESTS);
    }

    #[tokio::test]
    async fn heartbeats_keep_up_when_status_writes_do_not() {
        let levels = Arc::new(PriorityLevels::new(&Limits::default()));
        let agents = 500
            * levels.levels[PriorityLevel::Agents as usize]
                .cpu_slots
                .available_permits();
        let written = Arc::new(AtomicUsize::new(0));
        let (writes, heartbeats) = (TaskTracker::new(), TaskTracker::new());
        for _ in 0..agents {
            for (level, tasks, count) in [
                (PriorityLevel::Agents, &writes, 1),
                (PriorityLevel::Heartbeats, &heartbeats, 0),
            ] {
                let (levels, written) = (Arc::clone(&levels), Arc::clone(&written));
                tasks.spawn(async move {
                    let work = async { written.fetch_add(count, Ordering::Relaxed) };
                    levels.run_with_cpu_slot(level, pin!(work)).await;
                });
            }
        }
        heartbeats.close();
        heartbeats.wait().await;
        let first = written.load(Ordering::Relaxed);
        assert!(first < agents / 10, "{first} of {agents} writes ran first");
    }

    #[tokio::test(start_paused = true)]
    async fn request_waiting_for_io_holds_no_cpu_slot() {
        let (lanes, _) = levels(10, 10);
        let turns = lanes.levels[PriorityLevel::Agents as usize]
            .cpu_slots
            .available_permits();
        let mut waiting = Vec::new();
        for _ in 0..2 * turns {
            let mut work = Box::pin(async {
                let mut work = pin!(std::future::pending::<()>());
                lanes
                    .run_with_cpu_slot(PriorityLevel::Agents, work.as_mut())
                    .await;
            });
            // The first poll yields, and the second starts the work.
            for _ in 0..2 {
                assert!(futures::poll!(work.as_mut()).is_pending());
            }
            waiting.push(work);
        }
        let mut work = pin!(async { 1 });
        let last = lanes.run_with_cpu_slot(PriorityLevel::Agents, work.as_mut());
        assert_eq!(timeout(Duration::from_secs(1), last).await, Ok(1));
    }
}
