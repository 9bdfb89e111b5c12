//! Staged rollouts and the history of workloads, on real members.

mod approvals;
mod checks;
mod history;
mod input;
mod kinds;
mod order;
mod preflight;
mod releases;
mod stages;

pub use evenkeel_tests::harness::manifests::{IMAGE, ROLLOUT, approval, strategy};

const SNAPSHOTS: &str = "/rollout.evenkeel.io/v1alpha1/rolloutsnapshots";
