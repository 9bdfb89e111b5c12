//! Gives kubectl's tables the states of HostedClusters and FleetUpgrades. These depend on stops and on the time, so they are not stored.

use std::sync::Arc;

use evenkeel_api::{kind::Conversion, schema::TypeRef, server::TableSourceFn};
use evenkeel_control_plane_common::{cache::fleet::Fleet, clock};
use evenkeel_shared::{hosted::GROUP, upgrade::FleetUpgrade};
use serde::Deserialize as _;
use serde_json::Value;

use crate::{hosted::HostedFacts, upgrades};

/// Adds `status.state` to the objects of one table.
struct WithState {
    fleet: Arc<Fleet>,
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

impl Conversion for WithState {
    fn storage_version(&self) -> &str {
        FleetUpgrade::API_VERSION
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

/// Returns the table source of those two kinds, which leaves all other kinds to `others`.
pub fn source(fleet: Arc<Fleet>, others: TableSourceFn) -> TableSourceFn {
    Arc::new(move |kind| {
        let judge = match (kind.group, kind.plural) {
            (GROUP, "hostedclusters") => of_hosted,
            (GROUP, "fleetupgrades") => of_upgrade,
            _ => return others(kind),
        };
        Some(Arc::new(WithState {
            fleet: Arc::clone(&fleet),
            judge,
        }))
    })
}
