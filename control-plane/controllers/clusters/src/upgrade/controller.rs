//! Writes the statuses of all upgrades. One reconcile plans them in turn, so that no two take the same cluster.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use evenkeel_api::{kind::Kind, loopback::Client};
use evenkeel_control_plane_common::{
    cache::{rollouts, upgrades},
    clock,
};
use evenkeel_runtime::{ReconcileResult, Runtime, WorkQueue, off_worker_thread};
use evenkeel_shared::upgrade::{FleetUpgrade, FleetUpgradeStatus};
use evenkeel_upgrade::plan::{self, Hold, Inputs, has_succeeded};
use tokio::time::Instant;

use super::{Inspector, checks::Checks, status::Statuses, view::View};

/// How often an upgrade that has not ended is looked at. A large one is looked at less often.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The controller takes at most the inverse of this share of a processor.
pub(super) const IDLE_FACTOR: u32 = 20;

pub(super) struct Controller {
    pub checks: Arc<Checks>,
    pub inspector: Inspector,
    pub client: Client,
    pub statuses: Statuses,
    pub hosted: Arc<Kind>,
    pub clusters: Arc<Kind>,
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
            // Until a failed write has been repeated, it is unknown what the upgrade holds.
            if !self
                .statuses
                .write(&all[index], all[index].status.as_ref(), &status)
                .await
            {
                return ReconcileResult::RequeueAfter(POLL_INTERVAL);
            }
            all[index].status = Some(status);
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
}
