//! How a member joins: tokens, requests for certificates, who gets one, and signing.
//!
//! - [`token`]: bootstrap tokens, and the line that joins a cluster
//! - [`cluster_info`]: what a joining agent has to know, and its manifest
//! - [`csr`]: a CertificateSigningRequest, read
//! - [`judge`](mod@judge): who gets the identity of an agent without asking anybody
//! - [`plan`]: what is next for a request
//! - [`signer`]: what is signed, and for how long
//! - [`cluster_index`]: what of the fleet this goes by
//! - [`removals`]: which clusters were removed, and may come back by a new token only
//! - [`controller`]: the shell around these

pub mod approver;
pub mod cluster_index;
pub mod cluster_info;
pub mod controller;
pub mod csr;
#[cfg(test)]
pub(crate) mod fixture;
pub mod plan;
pub mod removals;
pub mod signer;
pub mod token;

pub use approver::{Fleet, Verdict, judge};
pub use cluster_index::FleetView;
pub use controller::{Enrolment, run};
pub use csr::CertificateRequest;
