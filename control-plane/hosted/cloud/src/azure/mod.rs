//! Code shared by all Azure services: environments, credentials, errors and the Resource Manager client.

mod client;
pub mod credential;
pub mod environment;
mod error;

pub(crate) use client::AKS_API_VERSION;
pub use client::{ArmResponse, Azure, Precondition};
pub use environment::AzureEnvironment;

pub use self::credential::{Credential, Identity};
pub(crate) use self::error::error_message;
