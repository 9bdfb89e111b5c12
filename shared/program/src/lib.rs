//! What the control plane and the agent do alike: reading flags and files as people write them, listening, and serving metrics.

#![warn(unreachable_pub)]

pub mod dial;
pub mod duration;
pub mod list;
pub mod listen;
pub mod log_filter;
pub mod metrics;
pub mod text;
pub mod yaml;
