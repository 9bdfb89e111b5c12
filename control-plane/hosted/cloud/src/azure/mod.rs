//! Code shared by all Azure services: environments, credentials, errors and the Resource Manager client.

mod client;
pub mod credential;
pub mod environment;
mod error;

pub use client::{Azure, Condition, Reply};
pub use environment::Place;

pub use self::credential::{Credential, Identity};
pub(crate) use self::error::words;
