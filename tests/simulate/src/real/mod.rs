//! Real Kubernetes clusters for tests and the demo.
//!
//! - [`kubernetes`]: starts etcd, kube-apiserver, kube-controller-manager and kube-scheduler on loopback
//! - `kubelet`: a fake kubelet for its nodes
//! - `pod_network`: lets kube-apiserver reach what a test runs in place of a pod
//! - [`cleanup`]: deletes what a test created in a cluster that outlives the test
//! - [`load_balancer`]: gives Services an address
//! - [`objects`]: an untyped client that addresses objects by API path
//! - [`proxy`]: a fault injection proxy in front of a cluster
//! - [`webhook`]: a mutating admission webhook

pub mod cleanup;
pub mod kubelet;
pub mod kubernetes;
pub mod load_balancer;
pub mod objects;
mod pod_network;
pub mod proxy;
mod spdy;
mod streams;
pub mod webhook;

pub use cleanup::Cleanup;
pub use kubernetes::{Kubernetes, Release};
pub use proxy::FaultProxy;
