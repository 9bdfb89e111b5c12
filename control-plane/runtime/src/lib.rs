//! What every controller runs on.
//!
//! An [`Informer`] reports the changes of one resource. A [`Controller`] turns them into keys on its [`WorkQueue`], and the
//! [`Runtime`] calls its `reconcile` for each key, with a tracing span and the same [`Metrics`] for all controllers.

#![warn(unreachable_pub)]

mod blocking;
mod controller;
mod informer;
mod metrics;
pub mod queue;
mod waiting;

pub use blocking::off_worker_thread;
pub use controller::{Controller, Runtime};
pub use informer::{Informer, Update};
pub use metrics::Metrics;
pub use queue::{ReconcileResult, WorkQueue};
pub use waiting::Rank;
