//! Writes the statuses of all AgentUpgrades, and then the orders that those give. An order that no status gives any longer is taken back,
//! so an upgrade needs no finalizer.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use evenkeel_api::{kind::Kind, loopback::Client};
use evenkeel_control_plane_common::{
    cache::{fleet::Fleet, upgrades},
    clock,
};
use evenkeel_runtime::{ReconcileResult, Runtime, WorkQueue, off_worker_thread};
use evenkeel_shared::{
    agent_upgrade::{AgentUpgrade, ORDER_ANNOTATION, REPORT_ANNOTATION},
    well_known::CONTROL_PLANE_MANAGER,
};
use evenkeel_store::Store;
use evenkeel_upgrade::agents::{self, Agent, Agents, Inputs, has_ended};
use serde_json::json;
use tokio::time::Instant;

use super::{
    controller::{IDLE_FACTOR, POLL_INTERVAL},
    status::Statuses,
};

pub(super) struct Controller {
    pub store: Store,
    pub fleet: Arc<Fleet>,
    pub client: Client,
    pub clusters: Arc<Kind>,
    pub statuses: Statuses,
}

/// Returns the agents of the clusters in pull mode that are not being removed.
pub fn agents_of(fleet: &Fleet) -> Agents {
    let mut agents = Agents::new();
    for name in fleet.names() {
        let Some(cluster) = fleet
            .get(&name)
            .filter(|cluster| cluster.is_pulled() && !cluster.terminating)
        else {
            continue;
        };
        let report = cluster.annotations.get(REPORT_ANNOTATION);
        let agent = Agent {
            view: Arc::clone(&cluster.view),
            report: report.and_then(|text| serde_json::from_str(text).ok()),
            silence: fleet.silence(&name),
        };
        agents.insert(name.to_string(), agent);
    }
    agents
}

impl evenkeel_runtime::Controller for Controller {
    type Key = ();
    const NAME: &'static str = "agent_upgrade";
    const CONCURRENCY: usize = 1;

    async fn start(self: &Arc<Self>, runtime: &Runtime) -> WorkQueue<()> {
        let queue = WorkQueue::default();
        let changes = queue.clone();
        runtime
            .watch(upgrades::agent_resource(), move |_| changes.add(()))
            .await;
        // An upgrade may have been deleted while no replica was the leader.
        queue.add(());
        queue
    }

    async fn reconcile(&self, (): ()) -> ReconcileResult {
        let mut all = upgrades::of_agents(&self.store);
        let agents = agents_of(&self.fleet);
        let mut planning = Duration::ZERO;
        for index in 0..all.len() {
            let upgrade = &all[index];
            let strategy =
                upgrades::strategy_named(&self.store, &upgrade.spec.rollout_strategy_name);
            // An upgrade with a mistyped strategy must not end one that is under way.
            let has_strategy = |other: &&AgentUpgrade| {
                upgrades::strategy_named(&self.store, &other.spec.rollout_strategy_name).is_some()
            };
            let later = Vec::from_iter(all[index + 1..].iter().filter(has_strategy));
            let started = Instant::now();
            let status = off_worker_thread(|| {
                agents::plan(Inputs {
                    upgrade,
                    strategy: strategy.as_deref(),
                    agents: &agents,
                    earlier: &all[..index],
                    later: &later,
                    now: clock::now(),
                })
            });
            planning += started.elapsed();
            if !self
                .statuses
                .write(upgrade, upgrade.status.as_ref(), &status)
                .await
            {
                return ReconcileResult::RequeueAfter(POLL_INTERVAL);
            }
            all[index].status = Some(status);
        }
        let has_changed_orders = self.give_orders(&all).await;
        if has_changed_orders || !all.iter().all(has_ended) {
            return ReconcileResult::RequeueAfter(POLL_INTERVAL.max(planning * IDLE_FACTOR));
        }
        ReconcileResult::Done
    }
}

impl Controller {
    /// Returns whether any Cluster had another order than it should have.
    async fn give_orders(&self, all: &[AgentUpgrade]) -> bool {
        let mut orders = BTreeMap::new();
        for upgrade in all {
            if let Some(strategy) =
                upgrades::strategy_named(&self.store, &upgrade.spec.rollout_strategy_name)
            {
                orders.extend(agents::orders(upgrade, &strategy));
            }
        }
        let mut has_changed = false;
        for name in self.fleet.names() {
            let order = orders.get(&*name).map(|order| json!(order).to_string());
            let cluster = self.fleet.get(&name);
            if cluster
                .is_none_or(|cluster| cluster.annotations.get(ORDER_ANNOTATION) == order.as_ref())
            {
                continue;
            }
            has_changed = true;
            let patch = json!({"metadata": {"annotations": {ORDER_ANNOTATION: order}}});
            let patched = self.client.patch_merge(
                &self.clusters,
                None,
                &name,
                None,
                &patch,
                CONTROL_PLANE_MANAGER,
            );
            if let Err(failure) = patched.await {
                tracing::warn!(cluster = &*name, error = %failure.message, "failed to give an agent its order");
            }
        }
        has_changed
    }
}
