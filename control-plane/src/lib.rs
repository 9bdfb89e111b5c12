//! The control plane: an API server, and the controllers that monitor clusters, propagate workloads and sync hosted clusters.
//!
//! The store is the source of truth. Each controller watches the kinds that it needs, plans over a snapshot with a pure
//! function, and makes its writes conditional on the revisions in that snapshot.
//!
//! - [`cli`]: the command line and its subcommands
//! - [`config`]: the flags of `serve` and their validation
//! - [`server`]: start-up, shutdown, leader election, metrics and the audit log
//! - [`auth`]: authentication, the authorizers for agents and bootstrap tokens, and the RBAC defaults
//! - [`admission`]: the permissions that policies and Secret references need, deletion protection, and warnings
//! - [`pki`]: the CA, the serving certificate and the admin kubeconfig
//! - [`proxy`]: the cluster proxy, and the pods of the `fleet` context
//! - `reports`: what needs a person, what runs where, why, and what changed
//! - [`ui`]: the web UI's files, sign-in and reduced views of objects
//! - [`controllers`]: one module per controller
//! - [`cache`]: the in-memory caches of clusters and their topology
//! - [`clock`]: the wall clock and the monotonic clock
//! - `admin_route`, `permission`: the routes of administrative commands, and checks of a user's permissions
//!
//! No two of these import each other, which a test checks. The library is internal to the program and its tests.
//!
//! The served kinds are in [`evenkeel_kinds`], the propagation planner in [`evenkeel_propagation`], and the work queue and
//! informer in [`evenkeel_runtime`]. docs/architecture.md gives the overview.

mod admin_route;
pub mod admission;
pub mod auth;
pub mod cache;
pub mod cli;
pub mod clock;
pub mod config;
pub mod controllers;
mod permission;
pub mod pki;
pub mod proxy;
mod reports;
pub mod server;
pub mod ui;
