//! What is found out about a member and told to the control plane.
//!
//! Pure: [`apis`], [`items`], [`requests`], [`cache`], [`summary`], [`cells`], [`pod_locations`], [`report`]. Shells: [`topology`],
//! [`watchers`], [`probe`]. What a probe means, and when a change counts, is in [`evenkeel_shared::health`].

pub mod apis;
pub mod cache;
pub mod cells;
mod interner;
pub mod items;
pub mod pod_locations;
pub mod probe;
pub mod report;
pub mod requests;
pub mod summary;
pub mod topology;
pub mod watchers;
