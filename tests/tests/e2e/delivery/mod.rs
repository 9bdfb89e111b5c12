//! Delivery to real Kubernetes members, by agents with the RBAC permissions of the shipped manifest.

mod accidents;
mod admission;
mod api_server;
mod authorship;
mod claims;
mod data;
mod drains;
mod finalizers;
pub mod fixture;
mod followers;
mod groups;
mod jobs;
mod load;
mod moved_kinds;
mod moves;
mod outages;
mod overrides;
mod ownership;
mod policies;
mod refused_deletions;
mod round_trip;
mod status;
mod survival;
mod survivors;
mod suspension;
mod takeover;
