//! The capacity estimate, stuck replicas and preemption, on real members.

mod accuracy;
mod failover;
mod gpus;
mod preemption;
mod requests;
mod simulation;
mod stuck;

use evenkeel_tests::harness::manifests::{DYNAMIC, own_policy as policy};
