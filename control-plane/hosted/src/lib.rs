//! Reconciles HostedClusters with AKS, EKS and GKE in both directions.
//!
//! [`merge`] (a three-way merge) and [`plan`] are pure, and produce [`change`]s and [`operation`]s. [`provider`] is the
//! interface to a cloud, and [`reconcile`] runs one reconcile of one cluster. [`risk`] classifies operations, and `intent` holds
//! the harmful ones that no edit asked for.

#![warn(unreachable_pub)]

mod capacity;
pub mod cells;
pub mod change;
mod equality;
mod intent;
pub mod merge;
pub mod metrics;
pub mod operation;
pub mod plan;
pub mod provider;
pub mod reconcile;
pub mod risk;
pub mod versions;
