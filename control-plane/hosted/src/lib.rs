//! Hosted clusters: what is to be done so that a config and a cloud agree, and the clouds it is done in.
//!
//! [`merge`] and [`plan`] are pure; [`change`]s and [`operation`]s are plain data; [`provider`] is how
//! the loop talks to a cloud, and [`reconcile`] is one pass of the loop over one cluster.
#![deny(missing_docs)]

pub mod cells;
pub mod change;
pub mod equality;
pub mod merge;
pub mod operation;
pub mod plan;
pub mod provider;
pub mod reconcile;
