//! What every controller runs on.

pub mod queue;
