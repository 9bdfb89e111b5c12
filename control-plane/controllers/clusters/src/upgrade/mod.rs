//! Carries out FleetUpgrades, and in `agents` AgentUpgrades. The decisions are in `evenkeel_upgrade`. See docs/reference/fleetupgrade.md.
//!
//! - `view`: the fleet as the planner reads it
//! - `inspector`: makes the checks of one cluster, and `checks` schedules and keeps them
//! - `controller`: writes the statuses, and `actuator` then drains Clusters and edits HostedClusters as those say
//! - `preview`: the plan of a dry run
//! - `status`: stores a status with its Events

mod actuator;
mod agents;
mod checks;
mod controller;
mod inspector;
mod preview;
mod status;
mod view;

use std::sync::Arc;

use evenkeel_api::loopback::Client;
use evenkeel_runtime::Runtime;
use evenkeel_shared::{
    agent_upgrade::AgentUpgrade,
    hosted::{GROUP, HostedCluster},
    rollout,
    upgrade::FleetUpgrade,
};

pub use self::{agents::agents_of, inspector::Inspector, preview::Previews, view::is_hosted};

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
    let statuses = |group: &str, kind: &'static str, component: &'static str| {
        Ok::<_, &str>(status::Statuses {
            client: client.clone(),
            upgrades: find(group, kind)?,
            events: find("", "Event")?,
            component,
        })
    };
    runtime.spawn(agents::Controller {
        store: inspector.store.clone(),
        fleet: Arc::clone(&inspector.fleet),
        client: client.clone(),
        clusters: Arc::clone(&clusters),
        statuses: statuses(rollout::GROUP, AgentUpgrade::KIND, "agent-upgrade")?,
    });
    runtime.spawn(controller::Controller {
        checks,
        inspector: inspector.clone(),
        client: client.clone(),
        statuses: statuses(GROUP, FleetUpgrade::KIND, "fleet-upgrade")?,
        hosted: find(GROUP, HostedCluster::KIND)?,
        clusters,
    });
    Ok(())
}
