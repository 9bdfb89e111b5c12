//! A decoded RolloutStrategy.

pub use evenkeel_stages::strategy::{Stage, Strategy};
