//! Member clusters and clouds for the demo and the tests.
//!
//! - [`member`]: simulated member clusters
//! - [`real`]: real Kubernetes control planes with a fake kubelet
//! - [`cloud`]: simulated AKS, EKS and GKE APIs
//! - [`ca`], [`kubeconfig`], [`pod`], [`rbac`]: certificates, credentials and permissions for them
//! - [`process`], [`scratch`], [`wait`], [`skip`]: child processes, and what they need

pub mod ca;
pub mod clock;
pub mod cloud;
pub mod kubeconfig;
pub mod member;
pub mod pod;
pub mod process;
pub mod programs;
pub mod rbac;
pub mod real;
pub mod scratch;
pub mod wait;
