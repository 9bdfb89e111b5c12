//! What the traffic controller needs of the planner.

use evenkeel_shared::work::Work;
use serde_json::Value;

pub use crate::planner::input::traffic::{Traffic, TrafficInputs, leaving};
use crate::planner::observe::{copy::CopyView, reports};

/// Returns the available pods of a workload's Work, as moves count them.
pub fn available_pods(work: &Work) -> i64 {
    CopyView::of(work, true).serving
}

pub fn reported_status(work: &Work) -> Option<&Value> {
    reports::reported_status(work)
}
