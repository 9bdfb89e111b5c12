//! Collects a member's status and topology, and reports them to the control plane.
//!
//! [`watchers`] keep [`cache`] and [`apis`] current. [`summary`] and [`report`] compute the Cluster's status, and [`topology`]
//! publishes [`cells`] with their free capacity. [`evenkeel_shared::health`] interprets and debounces the results of [`probe`].

pub mod apis;
pub mod cache;
pub(crate) mod capacity;
pub mod cells;
pub(crate) mod devices;
mod interner;
pub mod items;
pub(crate) mod pod_locations;
pub mod probe;
pub mod report;
pub mod requests;
pub mod summary;
pub mod topology;
pub mod watchers;
