//! What the other crates of the control plane share.
//!
//! - [`cache`]: the in-memory caches of clusters and their topology
//! - [`clock`]: the wall clock and the monotonic clock
//! - [`credentials`]: the Secrets that the control plane itself uses
//! - [`event`], [`event_ttl`]: recording events, and deleting old ones
//! - [`kinds`], [`maintenance`], [`status_update`]: helpers of the controllers
//! - [`admin_route`], [`permission`]: the routes of administrative commands, and checks of a user's permissions

#![warn(unreachable_pub)]

pub mod admin_route;
pub mod cache;
pub mod clock;
pub mod credentials;
pub mod event;
pub mod event_ttl;
pub mod kinds;
pub mod maintenance;
pub mod permission;
pub mod status_update;
