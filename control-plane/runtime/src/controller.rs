//! The `Controller` trait, and the runtime that runs controllers and their informers.

use std::{fmt::Debug, hash::Hash, sync::Arc};

use evenkeel_store::{Event, Resource, Store};
use futures::StreamExt;
use tokio::{sync::oneshot, time::Instant};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tracing::Instrument;

use crate::{Informer, Metrics, ReconcileResult, Update, WorkQueue, queue};

/// A level-triggered controller. `reconcile` reads the current state of one key and is safe to repeat.
pub trait Controller: Send + Sync + 'static {
    /// What the controller reconciles, such as the name of an object.
    type Key: Clone + Debug + Hash + Ord + Send + Sync + 'static;

    /// The value of `controller` in logs and metrics.
    const NAME: &'static str;
    /// How many keys are reconciled at a time. One key is never reconciled twice at a time.
    const CONCURRENCY: usize;
    /// Whether running reconciles are cancelled when the runtime stops, instead of awaited.
    const CANCEL_ON_STOP: bool = false;

    /// Starts the informers, waits until they are synced, and returns the queue that they fill.
    fn start(
        self: &Arc<Self>,
        runtime: &Runtime,
    ) -> impl Future<Output = WorkQueue<Self::Key>> + Send;

    /// Moves the state of one key towards its desired state.
    fn reconcile(&self, key: Self::Key) -> impl Future<Output = ReconcileResult> + Send;

    /// Returns what decides the place of a key in the queue.
    fn rank(&self, _key: &Self::Key) -> crate::Rank {
        crate::Rank::default()
    }
}

/// Runs controllers and informers until `stop` is cancelled.
#[derive(Clone)]
pub struct Runtime {
    pub store: Store,
    pub metrics: Metrics,
    /// Tracks every task of the runtime, so that its owner can wait for them.
    pub tasks: TaskTracker,
    pub stop: CancellationToken,
}

impl Runtime {
    /// Runs a controller in the background.
    pub fn spawn<C: Controller>(&self, controller: impl Into<Arc<C>>) {
        self.tasks.spawn(self.clone().run(controller.into()));
    }

    /// Runs a task in the background, and drops it when the runtime stops.
    pub fn spawn_task(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks
            .spawn(self.stop.clone().run_until_cancelled_owned(task));
    }

    /// Waits until all tasks have ended, which they do after `stop`. Dropping the future cancels `stop`.
    pub async fn join(&self) {
        let _guard = self.stop.clone().drop_guard();
        self.tasks.close();
        self.tasks.wait().await;
    }

    /// Starts an informer that calls `handle` for each change. Returns once `handle` has seen the existing objects.
    pub async fn watch(&self, resource: Resource, handle: impl FnMut(&Event) + Send + 'static) {
        self.watch_with_resync(resource, handle, || {}).await;
    }

    /// Like [`watch`](Self::watch), and calls `resync` for each [`Update::Relisted`].
    pub async fn watch_with_resync(
        &self,
        resource: Resource,
        mut handle: impl FnMut(&Event) + Send + 'static,
        resync: impl Fn() + Send + 'static,
    ) {
        let (store, (synced, is_synced)) = (self.store.clone(), oneshot::channel());
        self.spawn_task(async move {
            // A million objects take seconds, in which heartbeats must be served.
            let mut informer = crate::off_worker_thread(|| {
                let mut informer = Informer::new(&store, resource);
                informer
                    .take_initial_events()
                    .for_each(|event| handle(&event));
                informer
            });
            let _ = synced.send(());
            while let Some(update) = informer.next().await {
                match update {
                    Update::Changed(event) => handle(&event),
                    Update::Relisted => resync(),
                }
            }
        });
        // After a panic of `handle` the caller's cache is incomplete, so the caller must not go on.
        if is_synced.await.is_err() {
            self.stop.cancelled().await;
        }
    }

    async fn run<C: Controller>(self, controller: Arc<C>) {
        let queue = controller.start(&self).await;
        // Each reconcile is a task of its own. Many of them use all processors, and a panic fails only one key.
        let reconcile = |key: C::Key| {
            let span = tracing::info_span!("reconcile", controller = C::NAME, ?key);
            let (controller, stop) = (Arc::clone(&controller), self.stop.clone());
            let task = async move {
                tokio::select! {
                    result = controller.reconcile(key) => Some(result),
                    () = stop.cancelled(), if C::CANCEL_ON_STOP => None,
                }
            };
            let (task, started) = (tokio::spawn(task.instrument(span)), Instant::now());
            let metrics = &self.metrics;
            async move {
                let result = task.await.unwrap_or(Some(ReconcileResult::Failed));
                let result =
                    result.inspect(|result| metrics.observe(C::NAME, *result, started.elapsed()));
                result.unwrap_or(ReconcileResult::Done)
            }
        };
        let depth = self.metrics.depth(C::NAME);
        queue::process(
            queue,
            C::CONCURRENCY,
            &depth,
            &self.stop,
            |key| controller.rank(key),
            reconcile,
        )
        .await;
        depth.set(0);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use evenkeel_store::StoreOptions;
    use prometheus_client::{encoding::text::encode, registry::Registry};

    use super::*;

    struct PanicsOnce(AtomicU32, CancellationToken);

    impl Controller for PanicsOnce {
        type Key = ();
        const NAME: &'static str = "test";
        const CONCURRENCY: usize = 1;

        async fn start(self: &Arc<Self>, _: &Runtime) -> WorkQueue<()> {
            let queue = WorkQueue::default();
            queue.add(());
            queue
        }

        async fn reconcile(&self, (): ()) -> ReconcileResult {
            assert!(
                self.0.fetch_add(1, Ordering::Relaxed) > 0,
                "the first reconcile panics"
            );
            self.1.cancel();
            ReconcileResult::Done
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_while_an_informer_reads_its_first_list() {
        let store = Store::in_memory(StoreOptions::without_attributes());
        crate::informer::tests::write(&store, "one", true).await;
        let runtime = Runtime {
            store,
            metrics: Metrics::register(&mut Registry::default()),
            tasks: TaskTracker::new(),
            stop: CancellationToken::new(),
        };
        let (result, results) = std::sync::mpsc::channel();
        let handle = move |_: &Event| {
            let (heartbeat, served) = std::sync::mpsc::channel();
            tokio::spawn(async move { heartbeat.send(()) });
            let _ = result.send(served.recv_timeout(std::time::Duration::from_secs(10)));
        };
        runtime.watch(Resource::new("", "things"), handle).await;
        assert_eq!(results.try_recv(), Ok(Ok(())));
    }

    #[tokio::test(start_paused = true)]
    async fn a_reconcile_that_panics_is_counted_and_retried() {
        let mut registry = Registry::default();
        let runtime = Runtime {
            store: Store::in_memory(StoreOptions::without_attributes()),
            metrics: Metrics::register(&mut registry),
            tasks: TaskTracker::new(),
            stop: CancellationToken::new(),
        };
        runtime.spawn(PanicsOnce(AtomicU32::new(0), runtime.stop.clone()));
        runtime.join().await;
        let mut text = String::new();
        encode(&mut text, &registry).unwrap();
        for result in ["error", "success"] {
            let line =
                format!(r#"evenkeel_reconciles_total{{controller="test",result="{result}"}} 1"#);
            assert!(text.contains(&line), "{text}");
        }
    }
}
