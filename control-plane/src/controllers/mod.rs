//! The controllers. Only the leader runs them, apart from the heartbeat relay and the serving of PlacementDecisions.

pub(crate) mod autoscaling;
pub mod cluster;
pub mod cluster_health;
pub(crate) mod drain;
pub mod event;
pub mod event_ttl;
pub mod history;
pub mod hosted;
pub mod inventory;
mod maintenance;
pub mod policy_metadata;
pub mod propagation;
pub mod push;
pub mod quota;
pub mod rebalancer;
pub mod registration;
mod status_update;
pub mod token_secrets;
pub(crate) mod upgrade;
