//! Writes the statuses of all upgrades. One reconcile plans them in turn, so that no two take the same cluster.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use evenkeel_api::{kind::Kind, loopback::Client, status::StatusError};
use evenkeel_control_plane_common::{
    cache::{rollouts, upgrades},
    clock,
    event::EventRecord,
};
use evenkeel_runtime::{ReconcileResult, Runtime, WorkQueue, off_worker_thread};
use evenkeel_shared::upgrade::{FleetUpgrade, FleetUpgradeStatus};
use evenkeel_upgrade::{
    events,
    plan::{self, Hold, Inputs, has_succeeded},
};
use http::StatusCode;
use serde_json::json;
use tokio::time::Instant;

use super::{Inspector, checks::Checks, view::View};

/// How often an upgrade that has not ended is looked at. A large one is looked at less often.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The controller takes at most the inverse of this share of a processor.
const IDLE_FACTOR: u32 = 20;

pub(super) struct Controller {
    pub checks: Arc<Checks>,
    pub inspector: Inspector,
    pub client: Client,
    pub upgrades: Arc<Kind>,
    pub hosted: Arc<Kind>,
    pub clusters: Arc<Kind>,
    pub events: Arc<Kind>,
}

/// Returns the clusters that the other upgrades hold.
pub(super) fn holds_beside(upgrade: &FleetUpgrade, all: &[FleetUpgrade]) -> BTreeMap<String, Hold> {
    all.iter()
        .filter(|other| other.name() != upgrade.name())
        .flat_map(plan::holds)
        .collect()
}

impl evenkeel_runtime::Controller for Controller {
    type Key = ();
    const NAME: &'static str = "fleet_upgrade";
    const CONCURRENCY: usize = 1;

    async fn start(self: &Arc<Self>, runtime: &Runtime) -> WorkQueue<()> {
        let queue = self.checks.planner.clone();
        for resource in [upgrades::resource(), rollouts::strategies()] {
            let changes = queue.clone();
            runtime.watch(resource, move |_| changes.add(())).await;
        }
        // An upgrade may have been deleted while no replica was the leader.
        queue.add(());
        queue
    }

    async fn reconcile(&self, (): ()) -> ReconcileResult {
        let (mut all, mut planning) = (upgrades::all(&self.inspector.store), Duration::ZERO);
        self.checks
            .retain(all.iter().filter(|upgrade| !has_succeeded(upgrade)));
        for index in 0..all.len() {
            let mut clusters = all[index].status.iter().flat_map(|status| &status.clusters);
            if clusters.any(|one| {
                self.inspector
                    .fleet
                    .get(&one.name)
                    .is_some_and(|cluster| cluster.is_stopped())
            }) {
                continue;
            }
            let started = Instant::now();
            let status = off_worker_thread(|| self.next_status(&all[index], &all));
            planning += started.elapsed();
            match self.write(&all[index], status).await {
                Ok(written) => all[index] = written,
                // The watch has the change. Until then, it is unknown what the upgrade holds.
                Err(failure)
                    if [StatusCode::CONFLICT, StatusCode::NOT_FOUND].contains(&failure.code) =>
                {
                    return ReconcileResult::RequeueAfter(POLL_INTERVAL);
                }
                Err(failure) => {
                    tracing::warn!(upgrade = all[index].name(), error = %failure.message, "failed to write the status of a FleetUpgrade");
                    return ReconcileResult::RequeueAfter(POLL_INTERVAL);
                }
            }
        }
        if self.actuate(&all).await || !all.iter().all(has_succeeded) {
            ReconcileResult::RequeueAfter(POLL_INTERVAL.max(planning * IDLE_FACTOR))
        } else {
            ReconcileResult::Done
        }
    }
}

impl Controller {
    fn next_status(&self, upgrade: &FleetUpgrade, all: &[FleetUpgrade]) -> FleetUpgradeStatus {
        if let Some(status) = upgrade.status.clone().filter(|_| has_succeeded(upgrade)) {
            return FleetUpgradeStatus {
                observed_generation: upgrade.metadata.generation.unwrap_or_default(),
                ..status
            };
        }
        let plan = plan::plan(Inputs {
            upgrade,
            strategy: upgrades::strategy_of(&self.inspector.store, upgrade).as_deref(),
            fleet: &View::new(&self.inspector, self.checks.results(upgrade)),
            holds: &holds_beside(upgrade, all),
            now: clock::now(),
        });
        self.checks.request(upgrade, plan.checks);
        plan.status
    }

    /// Writes a status if it has changed, records its Events, and returns the upgrade as it is stored.
    async fn write(
        &self,
        upgrade: &FleetUpgrade,
        status: FleetUpgradeStatus,
    ) -> Result<FleetUpgrade, StatusError> {
        let before = upgrade.status.clone().unwrap_or_default();
        let events = events::between(&before, &status);
        let is_changed = before != status;
        let next = FleetUpgrade {
            status: Some(status),
            ..upgrade.clone()
        };
        if is_changed {
            self.client
                .replace_status(&self.upgrades, None, json!(next))
                .await?;
        }
        for event in events {
            let record = EventRecord {
                api_version: FleetUpgrade::API_VERSION,
                kind: FleetUpgrade::KIND,
                name: upgrade.name(),
                uid: upgrade.metadata.uid.as_deref().unwrap_or_default(),
                component: "fleet-upgrade",
                reason: event.reason,
                message: &event.message,
                warning: event.is_warning,
                key: &format!("{}/{}", event.reason, event.subject),
            };
            if let Err(failure) = record.write(&self.client, &self.events, clock::now()).await {
                tracing::warn!(upgrade = upgrade.name(), error = %failure.message, "failed to record an Event of a FleetUpgrade");
            }
        }
        Ok(next)
    }
}
