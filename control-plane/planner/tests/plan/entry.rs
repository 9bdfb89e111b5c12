//! The way into the planner, which the failover and rollout tests of the control plane share.

#[path = "files.rs"]
mod files;

use std::convert::Infallible;

use evenkeel_planner::{
    self,
    deliver::twins,
    input::Snapshot,
    memory::TrackedWork,
    output::{Action, Plan},
};
use jiff::Timestamp;

/// Plans as the controller does for a template that is alone in its fleet. Abbreviated twins are made whole, as its writer does.
pub fn plan(snapshot: &Snapshot<'_>, now: Timestamp) -> Plan {
    let Ok(mut plan) = evenkeel_planner::plan(snapshot, now, |snapshot, template| {
        Ok::<_, Infallible>(evenkeel_planner::decide(snapshot, template))
    });
    let mut whole = TrackedWork::default();
    for step in &mut plan.steps {
        let Action::CreateWork { work, .. } = &mut step.action else {
            continue;
        };
        if twins::is_abbreviated(work) {
            twins::set_identity(&mut whole, work.namespace(), twins::id(work));
            work.clone_from(&whole);
        } else {
            whole.clone_from(work);
        }
    }
    files::check(snapshot, &plan, now);
    plan
}
