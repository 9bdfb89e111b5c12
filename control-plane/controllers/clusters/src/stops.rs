//! Records an event when an emergency stop of a Cluster begins, and when it is lifted.

use std::{collections::HashMap, sync::Arc};

use evenkeel_api::{kind::Kind, loopback::Client, status::StatusError};
use evenkeel_control_plane_common::{
    cache::fleet::{ClusterSummary, Fleet},
    clock,
    event::{self, EventRecord},
};
use evenkeel_runtime::{ReconcileResult, Runtime, WorkQueue};
use evenkeel_shared::{
    cluster::Cluster,
    pause::{EmergencyStop, Stops},
};
use evenkeel_store::{Key, Store};
use parking_lot::Mutex;

pub struct Controller {
    pub store: Store,
    pub client: Client,
    pub fleet: Arc<Fleet>,
    pub events: Arc<Kind>,
    /// The stops whose beginning has been recorded, by cluster.
    pub recorded: Mutex<HashMap<Arc<str>, Stops>>,
}

impl evenkeel_runtime::Controller for Controller {
    type Key = Arc<str>;
    const NAME: &'static str = "stops";
    const CONCURRENCY: usize = 2;

    async fn start(self: &Arc<Self>, _: &Runtime) -> WorkQueue<Self::Key> {
        self.fleet.subscribe()
    }

    async fn reconcile(&self, name: Arc<str>) -> ReconcileResult {
        let Some(cluster) = self.fleet.get(&name) else {
            self.recorded.lock().remove(&name);
            return ReconcileResult::Done;
        };
        match self.record_changes(&name, &cluster).await {
            Ok(()) => ReconcileResult::Done,
            Err(failure) => {
                tracing::warn!(cluster = &*name, error = %failure.message, "failed to record the event of an emergency stop");
                ReconcileResult::Failed
            }
        }
    }
}

impl Controller {
    async fn record_changes(
        &self,
        name: &Arc<str>,
        cluster: &ClusterSummary,
    ) -> Result<(), StatusError> {
        let before = self.recorded.lock().get(name).cloned().unwrap_or_default();
        let now = cluster.stops();
        if now == before {
            return Ok(());
        }
        for stop in &now.0 {
            if !before.0.contains(stop) {
                self.record(name, cluster, stop, "Paused", &stop.describe())
                    .await?;
            }
        }
        for stop in &before.0 {
            if !now.0.contains(stop) {
                let message = format!("This stop is lifted: {}", stop.describe());
                self.record(name, cluster, stop, "Resumed", &message)
                    .await?;
            }
        }
        self.recorded.lock().insert(Arc::clone(name), now);
        Ok(())
    }

    async fn record(
        &self,
        name: &str,
        cluster: &ClusterSummary,
        stop: &EmergencyStop,
        reason: &str,
        message: &str,
    ) -> Result<(), StatusError> {
        let event = EventRecord {
            api_version: Cluster::API_VERSION,
            kind: Cluster::KIND,
            name,
            uid: &cluster.uid,
            component: "emergency-stop",
            reason,
            message,
            warning: false,
            key: &format!("{reason} {}", serde_json::json!(stop)),
        };
        // A new leader meets the stops that the last one has recorded.
        let key = Key::new(
            self.events.resource(),
            Some(event::NAMESPACE),
            &event.event_name(),
        );
        if self.store.get(&key).is_some() {
            return Ok(());
        }
        event.write(&self.client, &self.events, clock::now()).await
    }
}
