//! The controllers of member clusters and hosted clusters, one in each module.
//!
//! Only the leader runs them, apart from the heartbeat relay and the serving of PlacementDecisions.

#![warn(unreachable_pub)]

pub mod cluster;
pub mod cluster_health;
pub mod drain;
pub mod hosted;
pub mod inventory;
pub mod push;
pub mod restore;
pub mod stops;
pub mod upgrade;
