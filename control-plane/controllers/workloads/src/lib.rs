//! The controllers of resource templates and their policies, one in each module.
//!
//! Each controller watches the kinds that it needs, plans over a snapshot with a pure function, and makes its writes conditional on
//! the revisions in that snapshot. Only the leader runs them. The planner is in [`evenkeel_propagation`].

#![warn(unreachable_pub)]

pub mod autoscaling;
mod cluster_requests;
pub mod default_accounts;
pub mod gates;
pub mod history;
pub mod policy_metadata;
pub mod propagation;
pub mod quota;
pub mod rebalancer;
mod templates;
pub mod traffic;
