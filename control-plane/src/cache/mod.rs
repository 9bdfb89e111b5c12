//! Caches of stored objects that several controllers and the admission share.

pub mod fleet;
pub mod readiness;
pub mod topology;
