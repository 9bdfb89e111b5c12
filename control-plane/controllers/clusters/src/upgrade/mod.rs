//! Carries out FleetUpgrades. The decisions are in `evenkeel_upgrade`. See docs/reference/fleetupgrade.md.
//!
//! - `view`: the fleet as the planner reads it
//! - `inspector`: makes the checks of one cluster, and `checks` schedules and keeps them
//! - `controller`: writes the statuses, and `actuator` then drains Clusters and edits HostedClusters as those say
//! - `preview`: the plan of a dry run

mod actuator;
mod checks;
mod controller;
mod inspector;
mod preview;
mod view;

use std::sync::Arc;

use evenkeel_api::loopback::Client;
use evenkeel_runtime::Runtime;
use evenkeel_shared::{
    hosted::{GROUP, HostedCluster},
    upgrade::FleetUpgrade,
};

pub use self::{inspector::Inspector, preview::Previews, view::is_hosted};

/// Starts the controllers. The error is the name of the first kind that is not served.
pub fn start(
    runtime: &Runtime,
    client: &Client,
    inspector: &Inspector,
) -> Result<(), &'static str> {
    let table = client.server().registry().table();
    let find = |group: &str, kind: &'static str| table.find_kind(group, kind).cloned().ok_or(kind);
    let (checks, clusters) = (
        Arc::<checks::Checks>::default(),
        find("cluster.karmada.io", "Cluster")?,
    );
    runtime.spawn(checks::Controller {
        checks: Arc::clone(&checks),
        inspector: inspector.clone(),
        client: client.clone(),
        clusters: Arc::clone(&clusters),
    });
    runtime.spawn(controller::Controller {
        checks,
        inspector: inspector.clone(),
        client: client.clone(),
        upgrades: find(GROUP, FleetUpgrade::KIND)?,
        hosted: find(GROUP, HostedCluster::KIND)?,
        events: find("", "Event")?,
        clusters,
    });
    Ok(())
}
