//! Delivery to real Kubernetes members, by agents with the RBAC permissions of the shipped manifest.

mod data;
pub mod fixture;
mod jobs;
mod moves;
mod outages;
mod policies;
mod round_trip;
mod status;
mod takeover;
