//! Who a client of the control plane is, and what it may do.
//!
//! - [`auth`]: authentication, the authorizers for agents and bootstrap tokens, and the RBAC defaults
//! - [`registration`]: the controller that approves and signs agents' certificate requests
//! - [`token_secrets`]: the controller that fills the token Secrets of service accounts
//! - [`pki`]: the CA, the serving certificate and the admin kubeconfig

#![warn(unreachable_pub)]

pub mod auth;
pub mod pki;
pub mod registration;
pub mod token_secrets;
