//! Drives the sync of hosted clusters: when each has its turn, with which credential, and what is told of it. What a turn
//! does is in `evenkeel_hosted`; nothing here knows a cloud.
//!
//! - [`stagger`]: even turns over the interval (pure)
//! - [`schedule`]: when one cluster is due (pure)
//! - [`rate_limit`]: what keeps clusters of one account and region from crowding each other out
//! - [`instrumented`]: a cloud's client with deadlines, counted
//! - [`credentials`]: the Secret that a config names
//! - [`writer`]: the object of a turn in the API
//! - [`state`]: what is remembered between turns; [`metrics`]: the numbers
//! - [`controller`]: ties them together; [`setup`]: starts it
//! - [`cluster_sync`]: what is shown of a hosted cluster on the Cluster of the same name
//! - [`install`]: brings the agent into it

pub mod cluster_sync;
pub mod controller;
pub mod credentials;
pub mod install;
pub mod instrumented;
pub mod metrics;
pub mod rate_limit;
pub mod schedule;
pub mod setup;
pub mod stagger;
pub mod state;
pub mod writer;
