//! Plans the next status of an AgentUpgrade. See docs/reference/agentupgrade.md.
//!
//! - `cluster`: what an agent's report says about its cluster
//! - `stages`: starts the next clusters, and says when a stage has passed
//!
//! An [`Order`] follows only from a stored status.

mod cluster;
mod stages;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use evenkeel_placement::{fleet::ClusterView, selector::Requirements};
use evenkeel_shared::{
    agent_upgrade::{AgentUpgrade, Order, Report},
    condition,
    upgrade::{ClusterUpgrade, FleetUpgradeStatus, UpgradePhase as Phase, UpgradeState as State},
};
use evenkeel_stages::{
    sequence::{self, Wait},
    strategy::{Stage, Strategy},
};
use jiff::Timestamp;

use crate::{
    plan::{is, is_done},
    stages::describe,
    summary::{Outcome, await_approval, await_strategy, await_window, set_outcome},
};

/// The agent of a Cluster in pull mode.
#[derive(Clone, Debug, Default)]
pub struct Agent {
    pub view: Arc<ClusterView>,
    pub report: Option<Report>,
    /// See [`evenkeel_stages::checks::Evidence::silence`].
    pub silence: Option<i64>,
}

/// The agents by the names of their clusters.
pub type Agents = BTreeMap<String, Agent>;

#[derive(Clone, Copy)]
pub struct Inputs<'a> {
    pub upgrade: &'a AgentUpgrade,
    /// The strategy, if it exists.
    pub strategy: Option<&'a Strategy>,
    pub agents: &'a Agents,
    /// The other AgentUpgrades that were created before this one.
    pub earlier: &'a [AgentUpgrade],
    /// Those that were created after it, and can start.
    pub later: &'a [&'a AgentUpgrade],
    pub now: Timestamp,
}

/// An upgrade in one reconcile.
struct Planner<'a> {
    inputs: Inputs<'a>,
    status: FleetUpgradeStatus,
}

pub fn has_ended(upgrade: &AgentUpgrade) -> bool {
    upgrade
        .status
        .as_ref()
        .is_some_and(FleetUpgradeStatus::has_ended)
}

/// Returns the names of the clusters that an upgrade selects now.
pub fn selected<'a>(upgrade: &AgentUpgrade, agents: &'a Agents) -> BTreeSet<&'a str> {
    let selector =
        Requirements::of_selector(&upgrade.spec.cluster_selector.clone().unwrap_or_default());
    let matching = agents
        .iter()
        .filter(|(_, agent)| selector.matches(&agent.view.labels));
    matching.map(|(name, _)| name.as_str()).collect()
}

/// Returns whether two upgrades would give orders to the same agent.
pub fn compete(first: &AgentUpgrade, second: &AgentUpgrade, agents: &Agents) -> bool {
    !has_ended(first)
        && !has_ended(second)
        && !selected(first, agents).is_disjoint(&selected(second, agents))
}

/// Returns the orders that the stored status of an upgrade gives, by cluster.
pub fn orders(upgrade: &AgentUpgrade, strategy: &Strategy) -> BTreeMap<String, Order> {
    let running = upgrade.status.iter().filter(|status| !status.has_ended());
    let mut orders = BTreeMap::new();
    for cluster in running.flat_map(|status| &status.clusters) {
        if cluster.start_time.is_some() && is(cluster, &[State::Upgrading, State::Blocked]) {
            let order = Order {
                upgrade: upgrade.metadata.uid.clone().unwrap_or_default(),
                image: upgrade.spec.image.clone(),
                from: cluster.version.clone(),
                deadline_seconds: strategy.progress_deadline.unsigned_abs(),
            };
            orders.insert(cluster.name.clone(), order);
        }
    }
    orders
}

pub fn plan(mut inputs: Inputs<'_>) -> FleetUpgradeStatus {
    inputs.now = condition::whole_second(inputs.now);
    let Inputs {
        upgrade,
        strategy,
        agents,
        now,
        ..
    } = inputs;
    let mut status = upgrade.status.clone().unwrap_or_default();
    status.observed_generation = upgrade.metadata.generation.unwrap_or_default();
    if status.has_ended() {
        return status;
    }
    if let Some(successor) = inputs
        .later
        .iter()
        .find(|later| compete(upgrade, later, agents))
    {
        status.phase = Some(Phase::Superseded);
        let message = format!("AgentUpgrade {} has taken its place.", successor.name());
        set_outcome(&mut status, "Superseded", message, now);
        return status;
    }
    let mut planner = Planner { inputs, status };
    planner.follow_selection();
    let mut wait = None;
    if let Some(strategy) = strategy {
        planner.advance_clusters(strategy);
        if planner.pause().is_none() {
            wait = sequence::advance(&mut planner, strategy, now);
        }
    }
    planner.summarize(wait)
}

impl Planner<'_> {
    /// Adds the clusters that have joined the selection, and drops those that have left it before their turn.
    fn follow_selection(&mut self) {
        let mut unlisted = selected(self.inputs.upgrade, self.inputs.agents);
        let clusters = &mut self.status.clusters;
        clusters.retain(|cluster| {
            unlisted.remove(cluster.name.as_str())
                || cluster.start_time.is_some()
                || is(cluster, &[State::Failed])
        });
        clusters.extend(unlisted.into_iter().map(|name| ClusterUpgrade {
            name: name.to_owned(),
            state: Some(State::Pending),
            ..ClusterUpgrade::default()
        }));
    }

    fn advance_clusters(&mut self, strategy: &Strategy) {
        let is_paused = self.pause().is_some();
        let mut clusters = std::mem::take(&mut self.status.clusters);
        for cluster in &mut clusters {
            self.advance(cluster, strategy, is_paused);
        }
        clusters.sort_by_cached_key(|cluster| {
            let position = strategy
                .stages
                .iter()
                .position(|stage| stage.name == cluster.stage);
            (position, cluster.name.clone())
        });
        self.status.clusters = clusters;
    }

    fn in_state<'s>(
        &'s self,
        states: &'s [State],
    ) -> impl Iterator<Item = &'s ClusterUpgrade> + Clone {
        self.status
            .clusters
            .iter()
            .filter(|cluster| is(cluster, states))
    }

    /// Returns why no further cluster starts.
    fn pause(&self) -> Option<Outcome> {
        let failed = self.in_state(&[State::Failed]);
        let tolerated = self
            .inputs
            .strategy
            .map_or(0, |strategy| strategy.max_failures);
        if failed.clone().count() > tolerated {
            return Some((
                "Failed",
                format!("The upgrade is paused, because of {}.", describe(failed)?),
            ));
        }
        if self.inputs.upgrade.spec.paused {
            return Some(("Paused", "The upgrade is paused by spec.paused.".to_owned()));
        }
        None
    }

    fn explain(&self, wait: Option<&(&Stage, Wait<String>)>) -> Outcome {
        let spec = &self.inputs.upgrade.spec;
        if self.inputs.strategy.is_none() {
            return await_strategy(&spec.rollout_strategy_name);
        }
        let unfinished = self
            .status
            .clusters
            .iter()
            .filter(|cluster| !is_done(cluster));
        let Some(left) = describe(unfinished) else {
            let upgraded = self.in_state(&[State::Upgraded]).count();
            let skipped = self.in_state(&[State::Skipped]).count();
            return (
                "Succeeded",
                format!(
                    "The upgrade has ended: {upgraded} agent(s) run {}, and {skipped} were skipped.",
                    spec.image
                ),
            );
        };
        if let Some(pause) = self.pause() {
            return pause;
        }
        match wait {
            None => (
                "CatchingUp",
                format!("These clusters have yet to catch up: {left}."),
            ),
            Some((stage, Wait::Approval)) => await_approval(stage),
            Some((stage, Wait::Window)) => await_window(stage, self.inputs.now),
            Some((_, Wait::Clusters(why))) => ("Progressing", why.clone()),
        }
    }

    fn summarize(mut self, wait: Option<(&Stage, Wait<String>)>) -> FleetUpgradeStatus {
        let (reason, message) = self.explain(wait.as_ref());
        let phase = match reason {
            "Succeeded" => Phase::Succeeded,
            "Failed" | "Paused" => Phase::Paused,
            _ => Phase::Progressing,
        };
        if phase != Phase::Paused {
            self.status.stage = wait.map_or_default(|(stage, _)| stage.name.clone());
        }
        self.status.phase = Some(phase);
        set_outcome(&mut self.status, reason, message, self.inputs.now);
        self.status
    }
}
