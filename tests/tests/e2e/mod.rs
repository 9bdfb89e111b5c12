//! The two programs, together, over real TLS, as a person and as an agent would use them.
//!
//! With `EVENKEEL_TEST_KUBECONFIG` the tests that do not break the member run against that real cluster.

mod applications;
mod audit;
mod autoscaling;
mod capacity;
mod certificates;
mod clients;
mod cluster_health;
mod compatibility;
mod conformance;
mod contention;
mod cost;
mod crash;
mod crds;
mod daily;
mod delivery;
mod deploy;
mod edge;
mod election;
mod etcd;
mod explanation;
mod failover;
mod faults;
mod fields;
mod fleet;
mod hosted;
mod hosted_examples;
mod hosted_safety;
mod imports;
mod in_cluster;
mod introspection;
mod isolation;
mod join;
mod kubectl;
mod linearizable;
mod manual;
mod member;
mod operations;
mod placement;
mod policies;
mod propagation;
mod proportion;
mod proxy;
mod push;
mod replicas;
mod restore;
mod robustness;
mod rolling;
mod rollouts;
mod simulation;
mod tokens;
mod topology;
mod traffic;
mod trust;
mod ui;
mod upgrades;

use std::time::Duration;

/// How long a cluster may take from the start of its agent to Ready.
const JOINS: Duration = Duration::from_secs(40);
/// How long a change may take from one end to the other.
const ARRIVES: Duration = Duration::from_secs(30);
