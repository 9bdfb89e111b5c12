//! The agent of one member cluster: it enrols with the control plane, reports the member's status, renews its lease,
//! and brings to the member what was placed there. What goes on at the member itself is `evenkeel_member`'s.
//!
//! Rules are in files without async; the shells around them read, decide by a rule, and write. [`run`] puts the tasks
//! together.

mod cluster_watch;
mod collector;
pub mod config;
pub mod health;
mod identity;
mod lease;
pub mod metrics;
pub mod readiness;
mod register;
pub mod run;
mod transport;

pub use run::{CONTROL_DEADLINE, RunError, run};
// Simulated fleets go from server to server by the same rule.
pub use transport::{Choice, Servers, Trouble};
