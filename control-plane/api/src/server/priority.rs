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
    metrics::{LaneLabels, Metrics, RefusalLabels},
};
use crate::{
    auth::{Attributes, UserInfo},
    status::Failure,
};

/// The priority level of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    /// Heartbeats, which must get through for clusters to stay Ready.
    Heartbeats,
    /// All other requests of agents.
    Agents,
    /// The requests of all other clients.
    Others,
}

impl Lane {
    const ALL: [Self; 3] = [Self::Heartbeats, Self::Agents, Self::Others];

    /// Returns the number of CPU slots that the level has for each processor.
    fn turns(self) -> usize {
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
pub type LaneOf = Arc<dyn Fn(&UserInfo, &Attributes) -> Lane + Send + Sync>;

/// The seats, queues and CPU slots of all priority levels.
pub(super) struct Lanes {
    lanes: [Places; Lane::ALL.len()],
}

struct Places {
    handled: Semaphore,
    waiting: Semaphore,
    turns: Semaphore,
    max_wait: Duration,
}

impl Lanes {
    pub fn new(limits: &Limits) -> Self {
        let processors = available_parallelism().map_or(1, NonZeroUsize::get);
        Self {
            lanes: Lane::ALL.map(|lane| Places {
                handled: Semaphore::new(limits.max_in_flight),
                waiting: Semaphore::new(limits.max_waiting),
                turns: Semaphore::new(lane.turns() * processors),
                max_wait: match lane {
                    Lane::Agents => limits.max_wait_of_agents,
                    Lane::Heartbeats | Lane::Others => limits.max_wait,
                },
            }),
        }
    }

    /// Acquires a seat in a priority level, queueing if all seats are taken.
    ///
    /// # Errors
    /// Fails with 429 if the queue is full or the wait times out.
    pub async fn enter<'a>(
        &'a self,
        lane: Lane,
        metrics: &'a Metrics,
    ) -> Result<Place<'a>, Failure> {
        let places = &self.lanes[lane as usize];
        let labels = LaneLabels {
            lane: lane.as_str(),
        };
        let permit = match places.handled.try_acquire() {
            Ok(permit) => Some(permit),
            Err(_) => match places.waiting.try_acquire() {
                Ok(_waits) => timeout(places.max_wait, places.handled.acquire())
                    .await
                    .ok()
                    .and_then(Result::ok),
                Err(_) => None,
            },
        };
        let Some(permit) = permit else {
            let refusal = RefusalLabels {
                lane: lane.as_str(),
                reason: "full",
            };
            metrics.refused_requests.get_or_create(&refusal).inc();
            return Err(Failure::busy(
                "too many requests are in flight, please try again later",
            ));
        };
        metrics.in_flight.get_or_create(&labels).inc();
        Ok(Place {
            labels,
            metrics,
            _permit: permit,
        })
    }

    /// Runs `work`, holding a CPU slot of the priority level for its first poll. That poll does nearly all of a request's
    /// computation.
    pub async fn take_turn<F: Future>(&self, lane: Lane, mut work: Pin<&mut F>) -> F::Output {
        // The semaphore is never closed.
        let turn = self.lanes[lane as usize].turns.acquire().await;
        queue_up().await;
        let begun = poll_fn(|context| Poll::Ready(work.as_mut().poll(context))).await;
        drop(turn);
        match begun {
            Poll::Ready(output) => output,
            Poll::Pending => work.await,
        }
    }
}

/// Yields to the back of the run queue. Requests that are polled meanwhile find no free CPU slot and wait, which costs nothing.
/// Without the yield, a slot would be released before any other request could compete for it.
async fn queue_up() {
    let mut is_last = false;
    poll_fn(|context| {
        if std::mem::replace(&mut is_last, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// The seat of an in-flight request, which is released on drop.
pub(super) struct Place<'a> {
    labels: LaneLabels,
    metrics: &'a Metrics,
    _permit: SemaphorePermit<'a>,
}

impl Drop for Place<'_> {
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

    fn lanes(max_in_flight: usize, max_waiting: usize) -> (Lanes, Metrics) {
        let limits = Limits {
            max_in_flight,
            max_waiting,
            ..Limits::default()
        };
        (
            Lanes::new(&limits),
            Metrics::register(&mut Registry::default()),
        )
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_lane_makes_wait_and_leaves_the_others_free() {
        let (lanes, metrics) = lanes(1, 1);
        let first = lanes.enter(Lane::Agents, &metrics).await.unwrap();
        let second = lanes.enter(Lane::Agents, &metrics);
        tokio::pin!(second);
        assert!(futures::poll!(second.as_mut()).is_pending());
        let third = lanes.enter(Lane::Agents, &metrics).await;
        assert_eq!(
            third.err().unwrap().code,
            http::StatusCode::TOO_MANY_REQUESTS
        );
        lanes.enter(Lane::Heartbeats, &metrics).await.unwrap();
        drop(first);
        second.await.unwrap();
        let agents = LaneLabels { lane: "agents" };
        assert_eq!(metrics.in_flight.get_or_create(&agents).get(), 0);
        let refused = RefusalLabels {
            lane: "agents",
            reason: "full",
        };
        assert_eq!(metrics.refused_requests.get_or_create(&refused).get(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_ends() {
        let (lanes, metrics) = lanes(1, 10);
        let _first = lanes.enter(Lane::Others, &metrics).await.unwrap();
        let started = tokio::time::Instant::now();
        let second = lanes.enter(Lane::Others, &metrics).await;
        assert_eq!(second.err().unwrap().reason, "TooManyRequests");
        assert_eq!(started.elapsed(), Limits::default().max_wait);
    }

    #[tokio::test(start_paused = true)]
    async fn under_overload_the_work_that_is_done_is_still_waited_for() {
        const PATIENCE: Duration = Duration::from_secs(15);
        // The duration of a request when a thousand share the processors. Ten seats serve 100 a minute, and 300 arrive.
        const WORK: Duration = Duration::from_secs(6);
        let (lanes, metrics) = &lanes(10, 1000);
        let requests = (0..300).map(async |count| {
            tokio::time::sleep(Duration::from_millis(200) * count).await;
            timeout(PATIENCE, async {
                let _place = lanes.enter(Lane::Agents, metrics).await.ok()?;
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
    async fn an_administrator_gets_an_answer_from_a_server_without_time() {
        const AGENTS: usize = 2_000;
        const REQUESTS: usize = 20;
        const STEPS: usize = 10;
        let (lanes, _) = lanes(AGENTS, AGENTS);
        let (lanes, done) = (Arc::new(lanes), Arc::new(AtomicUsize::new(0)));
        let tasks = TaskTracker::new();
        for _ in 0..AGENTS {
            let (lanes, done) = (Arc::clone(&lanes), Arc::clone(&done));
            tasks.spawn(async move {
                for _ in 0..REQUESTS {
                    let work = async { done.fetch_add(1, Ordering::Relaxed) };
                    lanes.take_turn(Lane::Agents, pin!(work)).await;
                    tokio::task::yield_now().await;
                }
            });
        }
        let (ask, mut asked) = mpsc::channel(1);
        let (answer, mut answered) = mpsc::channel(1);
        tasks.spawn(async move {
            while let Some(step) = asked.recv().await {
                answer.send(step).await.unwrap();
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
        let lanes = Arc::new(Lanes::new(&Limits::default()));
        let agents = 500 * lanes.lanes[Lane::Agents as usize].turns.available_permits();
        let written = Arc::new(AtomicUsize::new(0));
        let (writes, heartbeats) = (TaskTracker::new(), TaskTracker::new());
        for _ in 0..agents {
            for (lane, tasks, count) in [
                (Lane::Agents, &writes, 1),
                (Lane::Heartbeats, &heartbeats, 0),
            ] {
                let (lanes, written) = (Arc::clone(&lanes), Arc::clone(&written));
                tasks.spawn(async move {
                    let work = async { written.fetch_add(count, Ordering::Relaxed) };
                    lanes.take_turn(lane, pin!(work)).await;
                });
            }
        }
        heartbeats.close();
        heartbeats.wait().await;
        let first = written.load(Ordering::Relaxed);
        assert!(first < agents / 10, "{first} of {agents} writes ran first");
    }

    #[tokio::test(start_paused = true)]
    async fn who_waits_for_the_disk_has_no_turn() {
        let (lanes, _) = lanes(10, 10);
        let turns = lanes.lanes[Lane::Agents as usize].turns.available_permits();
        let mut waiting = Vec::new();
        for _ in 0..2 * turns {
            let mut work = Box::pin(async {
                let mut work = pin!(std::future::pending::<()>());
                lanes.take_turn(Lane::Agents, work.as_mut()).await;
            });
            // The first poll yields, and the second starts the work.
            for _ in 0..2 {
                assert!(futures::poll!(work.as_mut()).is_pending());
            }
            waiting.push(work);
        }
        let mut work = pin!(async { 1 });
        let last = lanes.take_turn(Lane::Agents, work.as_mut());
        assert_eq!(timeout(Duration::from_secs(1), last).await, Ok(1));
    }
}
