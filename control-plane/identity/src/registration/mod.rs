//! Cluster registration: an agent uses a bootstrap token to request a client certificate, as in the kubelet's TLS bootstrap.
//!
//! - [`token`] creates bootstrap tokens and the join command.
//! - [`token_uses`] decides when a token is spent.
//! - [`cluster_info`] holds the agent's manifest and reads the control plane's address and CA pin.
//! - [`bootstrap_signer`] signs cluster-info for `karmadactl register`.
//! - [`csr`] decodes a CertificateSigningRequest.
//! - [`approver`] decides which requests are approved automatically.
//! - [`plan`] decides the next action for a request.
//! - [`signer`] signs approved requests.
//! - [`cluster_index`] indexes Clusters and name claims.
//! - [`removals`] records removed clusters, which can rejoin only with a new token.
//! - [`revocations`] lists the credentials that an administrator has revoked.
//! - [`cluster_record`] reads a Cluster's registration state, and `records` writes it.
//! - [`controller`] watches requests and applies the actions.

pub mod agent_manifest;
pub mod approver;
pub mod bootstrap_signer;
pub mod cluster_index;
pub mod cluster_info;
pub mod cluster_record;
pub mod controller;
pub mod csr;
#[cfg(test)]
pub(crate) mod fixture;
pub mod plan;
mod records;
pub mod removals;
pub mod revocations;
pub mod signer;
pub mod token;
pub mod token_uses;

pub use approver::{Approval, ClusterLookup};
pub(crate) use approver::{BOUND_CLUSTER, review_request};
pub use cluster_index::ClusterIndex;
pub use controller::{Registration, run};
pub use csr::CertificateRequest;
