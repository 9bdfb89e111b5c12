//! Caches of stored objects that are shared by several controllers and by admission.

pub mod decoded;
pub mod fleet;
pub mod interpreters;
pub mod quotas;
pub mod readiness;
pub mod restrictions;
pub mod rollouts;
pub mod topology;
pub mod upgrades;
