//! The central program: an API server with the controllers that judge, sync and place.
//!
//! Controllers keep no truth of their own: each subscribes to the kinds that it needs, decides over a snapshot by a pure
//! function, and writes against the revisions that the decision saw.
//!
//! - [`evenkeel_kinds`]: what is served, and what is known of each kind
//! - [`controllers::cluster_health`]: which clusters are alive
//! - [`cli`]: the command line; [`server`]: putting the parts together
//! - [`auth`]: fixed rules of agents and newcomers
//! - [`admission`]: deletion protection, and warnings about policies
//! - [`controllers::registration`]: how a member joins
//! - [`controllers::cluster`]: what comes and goes with a cluster
//! - [`evenkeel_propagation`]: from templates and policies to Works, and their status back
//! - [`controllers::rebalancer`]: placement from scratch, where somebody asks for it
//! - [`controllers::inventory`]: clusters and placements in the shapes that other tools read
//! - [`controllers::hosted`]: drives the sync of hosted clusters
//! - [`pki`]: its authority, the certificate it serves, the administrator's kubeconfig
//! - [`cache::fleet`]: the clusters in memory; [`cache::topology`]: what their nodes are like; [`evenkeel_runtime::queue`]: work by key; [`clock`]: the clocks
//! - [`server::audit`], [`server::backup`], [`controllers::event`], [`controllers::event_ttl`], [`server::lock`], [`server::log`], [`server::metrics`]: smaller duties

pub mod admission;
pub mod auth;
pub mod cache;
pub mod cli;
pub mod clock;
pub mod config;
pub mod controllers;
pub mod pki;
pub mod server;
