//! The pull-mode agent of one member cluster. It registers with the control plane, reports the member's status, renews its Lease
//! and applies its Works. `evenkeel_member` has the status collection and Work delivery, which push mode shares.
//!
//! Decision logic is in synchronous functions, and async code around it does the I/O. [`run`] starts all tasks.

#![warn(unreachable_pub)]

mod annotations;
mod cluster_watch;
mod collector;
pub mod config;
mod contact;
mod election;
mod fleet_timings;
pub mod health;
mod identity;
mod instance;
mod lease;
mod location;
mod membership;
pub mod metrics;
mod pacer;
pub mod readiness;
mod register;
pub mod run;
mod transport;
mod tunnel;
mod upgrade;
mod work_file;

// The fleet simulator uses the same server selection and pacing.
pub use pacer::StatusPacer;
pub use run::{CONTROL_PLANE_TIMEOUT, RunError, run};
pub use transport::{EndpointSelector, FailoverReason, Servers};
