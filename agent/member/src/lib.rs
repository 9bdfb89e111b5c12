//! Status collection and Work delivery for one member cluster. The agent runs it in pull mode, and the control plane in push
//! mode. It caches nodes and pods, runs API discovery, applies Works and reports their status.
//!
//! - [`member`]: starts all tasks for one member
//! - [`status`]: collects the Cluster's status and topology
//! - [`deliver`]: the Work controller
//! - `traffic`: reports whether the sources of GlobalEndpoints can answer
//! - [`proxy`]: the member's end of the cluster proxy
//! - [`watcher`]: the list-and-watch loop
//! - [`client`]: single API requests, and downloads
//!
//! Decision logic is in synchronous functions, and async code around it does the I/O. The caller builds the clients, and so
//! chooses the servers and the credentials.

#![warn(unreachable_pub)]

pub mod annotations;
pub mod autoscaling;
pub mod backoff;
pub mod client;
pub mod clock;
pub mod deliver;
mod deprecations;
#[cfg(test)]
mod fake;
mod inquiries;
mod json;
pub mod kubeconfig;
pub mod member;
pub mod metrics;
mod nodes;
pub mod prometheus;
pub mod proxy;
mod response;
pub mod status;
mod traffic;
pub mod watcher;
