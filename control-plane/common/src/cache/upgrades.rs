//! Reads FleetUpgrades, AgentUpgrades and their strategies from the store.

use std::sync::Arc;

use evenkeel_shared::{
    agent_upgrade::{self, AgentUpgrade},
    hosted::GROUP,
    rollout::{self, RolloutStrategySpec},
    upgrade::{FleetUpgrade, PLURAL},
};
use evenkeel_stages::strategy::Strategy;
use evenkeel_store::{Key, ListQuery, Resource, Scope, Store};
use serde::de::DeserializeOwned;

pub fn resource() -> Resource {
    Resource::new(GROUP, PLURAL)
}

pub fn get(store: &Store, name: &str) -> Option<FleetUpgrade> {
    serde_json::from_slice(&store.get(&Key::new(resource(), None, name))?.json).ok()
}

pub fn agent_resource() -> Resource {
    Resource::new(rollout::GROUP, agent_upgrade::PLURAL)
}

fn list<T: DeserializeOwned>(store: &Store, resource: Resource) -> Vec<T> {
    let listing = store.list(&Scope::all(resource), &ListQuery::default(), &|_| true);
    let objects = listing.iter().flat_map(|listing| &listing.objects);
    objects
        .filter_map(|object| serde_json::from_slice(&object.json).ok())
        .collect()
}

/// Returns all FleetUpgrades, the oldest first. That one gets a cluster for which several wait.
pub fn all(store: &Store) -> Vec<FleetUpgrade> {
    let mut all: Vec<FleetUpgrade> = list(store, resource());
    all.sort_by_key(|upgrade| upgrade.metadata.creation_timestamp.clone());
    all
}

/// Returns all AgentUpgrades, the oldest first. Of two from one second, that which has been planned is the older.
pub fn of_agents(store: &Store) -> Vec<AgentUpgrade> {
    let mut all: Vec<AgentUpgrade> = list(store, agent_resource());
    all.sort_by_key(|upgrade| {
        (
            upgrade.metadata.creation_timestamp.clone(),
            upgrade.status.is_none(),
        )
    });
    all
}

/// Returns the strategy of a FleetUpgrade, unless it names one that does not exist.
pub fn strategy_of(store: &Store, upgrade: &FleetUpgrade) -> Option<Arc<Strategy>> {
    strategy_named(store, &upgrade.spec.rollout_strategy_name)
}

/// Returns the strategy that an upgrade names, if it exists. Without a name, it has no stages.
pub fn strategy_named(store: &Store, name: &str) -> Option<Arc<Strategy>> {
    if name.is_empty() {
        return Some(Arc::new(Strategy::new(&RolloutStrategySpec::default())));
    }
    super::rollouts::strategy(store, name).ok()?
}
