//! Plans FleetUpgrades, and in [`agents`] AgentUpgrades. The crate does no I/O. See docs/reference/fleetupgrade.md.
//!
//! - [`fleet`]: what the planner reads
//! - [`hosted`], [`steps`]: a HostedCluster's versions, and the steps that are left
//! - `preflight`: whether a cluster may take its next step. [`blocks`], [`findings`], `nodes` and `falls` find what speaks against that.
//! - [`plan`]: the next status of an upgrade. `cluster` and `verify` advance one cluster, `stages` starts the next, `wait` times what they
//!   wait for, and [`summary`] words the result.
//! - [`gate`]: whether a cloud operation may start
//! - [`edit`]: puts a step into the spec of a HostedCluster, and takes it out again
//! - [`events`]: the Events of a change of the status
//!
//! A drain or an edit follows only from a stored status, so a crash between two writes repeats a step and skips none.

#![warn(unreachable_pub)]

pub mod agents;
pub mod blocks;
mod cluster;
pub mod edit;
pub mod events;
mod falls;
pub mod findings;
pub mod fleet;
pub mod gate;
pub mod hosted;
mod nodes;
pub mod plan;
mod preflight;
mod removed_apis;
mod stages;
pub mod steps;
pub mod summary;
#[cfg(test)]
mod tests;
mod verify;
mod wait;

/// The most names in a message.
const MAX_NAMED: usize = 3;

/// Formats the first of some items, and counts the others.
fn join_truncated(items: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let mut items = items.into_iter();
    let named: Vec<_> = (items.by_ref().take(MAX_NAMED))
        .map(|item| item.as_ref().to_owned())
        .collect();
    match items.count() {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}
