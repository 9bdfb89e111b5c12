//! The controller that takes the place of propagation on a replica that does not lead.

use std::sync::Arc;

use evenkeel_runtime::{ReconcileResult, Runtime, WorkQueue};

use super::{Scheduler, inputs::index::TemplateKey, queue::Outcome};

/// Keeps the scheduler of a replica that does not lead current, so that it can serve explanations and simulations.
pub struct Standby(pub Arc<Scheduler>);

impl evenkeel_runtime::Controller for Standby {
    type Key = TemplateKey;
    const NAME: &'static str = "propagation_standby";
    const CONCURRENCY: usize = 1;

    async fn start(self: &Arc<Self>, runtime: &Runtime) -> WorkQueue<Self::Key> {
        self.0.start_informers(runtime).await
    }

    async fn reconcile(&self, key: TemplateKey) -> ReconcileResult {
        // The leader records the events.
        self.0.left_behind.take(&key);
        self.0.repairs.take(&key);
        let standings = &self.0.inputs.relations.standings;
        standings.publish(&key, standings.ticket(), None, true);
        self.0.queue.finish(&key, Outcome::default());
        self.0.invalidate_explanation(&key);
        self.0.reservations.follow_binding(&key);
        ReconcileResult::Done
    }
}
