//! Gives kubectl's tables the states of HostedClusters and upgrades. These depend on stops and on the time, so they are not stored.

use std::sync::Arc;

use evenkeel_api::{kind::Conversion, schema::TypeRef, server::TableSourceFn};
use evenkeel_control_plane_common::{cache::fleet::Fleet, clock};
use evenkeel_shared::{agent_upgrade::AgentUpgrade, hosted::GROUP, rollout, upgrade::FleetUpgrade};
use serde::Deserialize as _;
use serde_json::Value;

use crate::{agent_upgrades, hosted::HostedFacts, upgrades};

/// Adds `status.state` to the objects of one table.
struct WithState {
    fleet: Arc<Fleet>,
    api_version: String,
    judge: fn(&Fleet, &Value) -> String,
}

fn of_hosted(fleet: &Fleet, object: &Value) -> String {
    let facts = HostedFacts::deserialize(object).unwrap_or_default();
    facts
        .verdict(fleet.stops_of_hosted(facts.name()), clock::now())
        .state
}

fn of_upgrade(fleet: &Fleet, object: &Value) -> String {
    upgrades::verdict(
        fleet,
        &FleetUpgrade::deserialize(object).unwrap_or_default(),
    )
    .state
}

fn of_agent_upgrade(_: &Fleet, object: &Value) -> String {
    agent_upgrades::verdict(&AgentUpgrade::deserialize(object).unwrap_or_default()).state
}

impl Conversion for WithState {
    fn storage_version(&self) -> &str {
        &self.api_version
    }

    fn changes_what_is_read(&self) -> bool {
        true
    }

    fn store(&self, _: &mut Value) {}

    fn read(&self, object: &mut Value) {
        object["status"]["state"] = (self.judge)(&self.fleet, object).into();
    }

    fn merge_schema(&self, _: &str) -> Option<TypeRef> {
        None
    }
}

/// Returns the table source of those kinds, which leaves all other kinds to `others`.
pub fn source(fleet: Arc<Fleet>, others: TableSourceFn) -> TableSourceFn {
    Arc::new(move |kind| {
        let judge = match (kind.group, kind.plural) {
            (GROUP, "hostedclusters") => of_hosted,
            (GROUP, "fleetupgrades") => of_upgrade,
            (rollout::GROUP, "agentupgrades") => of_agent_upgrade,
            _ => return others(kind),
        };
        Some(Arc::new(WithState {
            fleet: Arc::clone(&fleet),
            api_version: format!("{}/{}", kind.group, kind.version),
            judge,
        }))
    })
}
