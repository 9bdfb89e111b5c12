//! Caches of stored objects that are shared by several controllers and by admission.

pub(crate) mod decoded;
pub mod fleet;
pub mod interpreters;
pub mod quotas;
pub mod readiness;
pub mod restrictions;
pub mod rollouts;
pub mod topology;
pub(crate) mod upgrades;
