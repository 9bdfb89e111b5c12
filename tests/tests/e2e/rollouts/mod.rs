//! Staged rollouts and the history of workloads, on real members.

mod history;
mod input;
mod kinds;
mod releases;
mod stages;

pub use evenkeel_tests::harness::manifests::{IMAGE, ROLLOUT, approval, strategy};

const SNAPSHOTS: &str = "/rollout.evenkeel.io/v1alpha1/rolloutsnapshots";
