//! What a resume or a drain would do.

use evenkeel_control_plane_reports::{
    coverage::Coverage,
    drain::{DrainPlan, Row},
    stops::ResumePlan,
};
use evenkeel_explain::pending::Change;
use evenkeel_render::text::full_name;
use evenkeel_traffic::report::describe_shares;

use super::{join, or_none, plain, some};
use crate::terminal::table;

/// Returns a line for each stop that a resume lifts or leaves.
pub(crate) fn stops(plan: &ResumePlan) -> Vec<String> {
    let lifted = plan
        .lifted
        .iter()
        .map(|stop| format!("Lifts the stop of {stop}"));
    let remaining = plan
        .remaining
        .iter()
        .map(|stop| format!("Leaves the stop of {stop}"));
    lifted.chain(remaining).map(|line| plain(&line)).collect()
}

pub(crate) fn resume(plan: &ResumePlan) -> String {
    let mut lines = stops(plan);
    let is_complete = plan.coverage == Coverage::Complete;
    if is_complete || !plan.changes.is_empty() {
        lines.push(changes(&plan.changes));
    }
    if !is_complete {
        lines.push("This list is incomplete: it needs the right to list all Works, HostedClusters, FleetUpgrades and GlobalEndpoints.".to_owned());
    }
    lines.join("\n")
}

/// Lays out the changes that wait for members.
pub(crate) fn changes(changes: &[Change]) -> String {
    if changes.is_empty() {
        return "Nothing would change.".to_owned();
    }
    let row = |one: &Change| {
        [
            format!("{:?}", one.effect),
            one.cluster.clone(),
            format!("{} {}", one.kind, full_name(&one.namespace, &one.name)),
            one.detail.clone(),
        ]
    };
    join(table(
        ["CHANGE", "CLUSTER", "OBJECT", "DETAIL"],
        changes.iter().map(row),
    ))
}

pub(crate) fn drain(plan: &DrainPlan) -> Vec<String> {
    let row = |row: &Row| {
        [
            row.object.clone(),
            some(&row.replicas, row.replicas.len()),
            some(&row.claims, row.claims.len()),
            row.plan.clone(),
        ]
        .map(or_none)
    };
    let mut lines = table(
        ["OBJECT", "REPLICAS", "CLAIMS LEFT", "PLAN"],
        plan.rows.iter().map(row),
    );
    lines.retain(|_| !plan.rows.is_empty());
    for effect in &plan.traffic {
        lines.push(format!(
            "Traffic to {}: {} → {}",
            effect.hostname,
            describe_shares(&effect.before),
            describe_shares(&effect.after)
        ));
        if !effect.message.is_empty() {
            lines.push(format!("  {}", effect.message));
        }
    }
    (lines.iter().chain(&plan.notes))
        .map(|line| line.trim_end().to_owned())
        .collect()
}
