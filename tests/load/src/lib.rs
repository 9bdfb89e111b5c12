//! What several load programs need.

pub mod hosted;
