//! What Azure's services have in common: places, tokens, errors, requests.

mod client;
pub mod credential;
pub mod environment;
mod error;

pub use client::{Azure, Condition, Reply};
pub use environment::Place;

pub use self::credential::{Credential, Identity};
pub(crate) use self::error::words;
