//! Reads FleetUpgrades and their strategies from the store.

use std::sync::Arc;

use evenkeel_shared::{
    hosted::GROUP,
    rollout::RolloutStrategySpec,
    upgrade::{FleetUpgrade, PLURAL},
};
use evenkeel_stages::strategy::Strategy;
use evenkeel_store::{Key, ListQuery, Resource, Scope, Store};

pub fn resource() -> Resource {
    Resource::new(GROUP, PLURAL)
}

pub fn get(store: &Store, name: &str) -> Option<FleetUpgrade> {
    serde_json::from_slice(&store.get(&Key::new(resource(), None, name))?.json).ok()
}

/// Returns all upgrades, the oldest first. That one gets a cluster for which several wait.
pub fn all(store: &Store) -> Vec<FleetUpgrade> {
    let listing = store.list(&Scope::all(resource()), &ListQuery::default(), &|_| true);
    let mut all: Vec<FleetUpgrade> = (listing.iter().flat_map(|listing| &listing.objects))
        .filter_map(|object| serde_json::from_slice(&object.json).ok())
        .collect();
    all.sort_by_key(|upgrade| upgrade.metadata.creation_timestamp.clone());
    all
}

/// Returns the strategy of an upgrade, unless it names one that does not exist.
pub fn strategy_of(store: &Store, upgrade: &FleetUpgrade) -> Option<Arc<Strategy>> {
    match upgrade.spec.rollout_strategy_name.as_str() {
        "" => Some(Arc::new(Strategy::new(&RolloutStrategySpec::default()))),
        name => super::rollouts::strategy(store, name).ok()?,
    }
}
