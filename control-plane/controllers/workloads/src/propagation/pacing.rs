//! Bounds what the reconciles of wide templates take: the Works that they hold decoded, and the threads on which they plan.

use std::num::NonZero;

use evenkeel_runtime::off_worker_thread;
use tokio::sync::{Semaphore, SemaphorePermit, watch};

/// No reconcile of a wide template starts while the running ones hold this many decoded Works, of about 25 kB each.
const MAX_DECODED_WORKS: usize = 1024;

pub(super) struct Pacing {
    decoded_works: watch::Sender<usize>,
    /// Admits the waiting reconciles in the order of their arrival.
    admission: tokio::sync::Mutex<()>,
    threads: Semaphore,
}

/// The right of a wide template to a thread. The default is for other templates, which plan in no time.
#[derive(Default)]
pub(super) struct Admission<'a>(Option<SemaphorePermit<'a>>);

impl Admission<'_> {
    /// Reads or plans. A wide template does so beside the runtime's workers, or heartbeats would wait behind all that a restart reconciles.
    pub(super) fn run<T>(&self, compute: impl FnOnce() -> T) -> T {
        match self.0 {
            Some(_) => off_worker_thread(compute),
            None => compute(),
        }
    }
}

impl Default for Pacing {
    fn default() -> Self {
        Self {
            decoded_works: watch::Sender::new(0),
            admission: tokio::sync::Mutex::default(),
            threads: Semaphore::new(std::thread::available_parallelism().map_or(1, NonZero::get)),
        }
    }
}

/// Counts the Works of one reconcile until it is dropped.
pub(super) struct DecodedWorks<'a>(&'a Pacing, usize);

impl Pacing {
    /// Waits until a reconcile may start. It must not await anything else before it calls [`hold`](Self::hold).
    pub(super) async fn admit(&self) -> Admission<'_> {
        let _first = self.admission.lock().await;
        let thread = self.threads.acquire().await.ok();
        let mut decoded = self.decoded_works.subscribe();
        // `self` owns the sender, so the wait cannot fail.
        drop(decoded.wait_for(|works| *works < MAX_DECODED_WORKS).await);
        Admission(thread)
    }

    /// Ends the planning of a reconcile, and counts its Works.
    pub(super) fn hold(&self, admission: &mut Admission<'_>, works: usize) -> DecodedWorks<'_> {
        self.decoded_works.send_modify(|all| *all += works);
        admission.0 = None;
        DecodedWorks(self, works)
    }
}

impl Drop for DecodedWorks<'_> {
    fn drop(&mut self) {
        self.0.decoded_works.send_modify(|all| *all -= self.1);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_while_a_wide_template_is_planned() {
        let reconcile = async {
            let pacing = Pacing::default();
            let (heartbeat, served) = std::sync::mpsc::channel();
            let admission = pacing.admit().await;
            tokio::spawn(async move { heartbeat.send(()) });
            admission.run(|| served.recv_timeout(std::time::Duration::from_secs(10)))
        };
        assert_eq!(tokio::spawn(reconcile).await.unwrap(), Ok(()));
    }

    #[tokio::test]
    async fn a_reconcile_waits_while_others_hold_too_many_works() {
        let pacing = Pacing::default();
        let small = pacing.hold(&mut Admission::default(), MAX_DECODED_WORKS - 1);
        assert!(pacing.admit().now_or_never().is_some());
        let large = pacing.hold(&mut Admission::default(), 10 * MAX_DECODED_WORKS);
        drop(small);
        assert!(pacing.admit().now_or_never().is_none());
        drop(large);
        assert!(pacing.admit().now_or_never().is_some());
    }
}
