//! `e2e::autoscaling::parity` compares the decisions for one cluster with kube-controller-manager's. These tests cover the rest.

mod cron;
mod decision;
