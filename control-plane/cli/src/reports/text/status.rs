//! What needs attention, and the plans of upgrades.

use evenkeel_control_plane_reports::{
    coverage::Coverage,
    status::{Named, Severity, Status},
};
use evenkeel_render::text::full_name;
use evenkeel_shared::upgrade::FleetUpgradeStatus;
use evenkeel_upgrade::summary;

use super::{join, lasted, some};

/// The most clusters that the plan of an upgrade lists.
const MAX_PLANNED: usize = 50;

fn plan_lines(title: String, status: Option<&FleetUpgradeStatus>) -> Vec<String> {
    let plan = status
        .into_iter()
        .flat_map(|status| summary::of_plan(status, MAX_PLANNED));
    [title]
        .into_iter()
        .chain(plan.map(|line| format!("      {line}")))
        .collect()
}

/// Lays out the plan of a FleetUpgrade or an AgentUpgrade.
pub(crate) fn upgrade(title: String, status: &FleetUpgradeStatus) -> String {
    join(plan_lines(title, Some(status)))
}

fn left_behind_lines(status: &Status) -> Vec<String> {
    /// The orphans of a whole application must not push the problems off the screen.
    const MAX_LINES: usize = 20;
    if status.left_behind.is_empty() {
        return Vec::new();
    }
    let mut lines = vec!["Left behind in the members, and no longer managed:".to_owned()];
    for object in status.left_behind.iter().take(MAX_LINES) {
        let name = full_name(&object.namespace, &object.name);
        lines.push(format!(
            "      {} {name} in {}{}",
            object.kind,
            object.cluster,
            lasted(object.since)
        ));
    }
    if status.left_behind_count > MAX_LINES {
        let omitted = status.left_behind_count - MAX_LINES;
        lines.push(format!(
            "      and {omitted} more, which kubectl get workrecords -A lists"
        ));
    }
    lines.push(String::new());
    lines
}

pub(crate) fn status(status: &Status, namespace: &str) -> String {
    let mut lines = Vec::new();
    for problem in &status.problems {
        let mark = if problem.severity == Severity::Critical {
            "FAIL"
        } else {
            "WARN"
        };
        let name = full_name(&problem.namespace, &problem.name);
        lines.push(format!(
            "{mark}  {} {name}: {}{}",
            problem.kind,
            problem.state,
            lasted(problem.since)
        ));
        lines.extend((!problem.message.is_empty()).then(|| format!("      {}", problem.message)));
        let affected = (problem.affected.iter()).map(|one| {
            format!(
                "{} {} ({})",
                one.kind,
                full_name(&one.namespace, &one.name),
                one.state
            )
        });
        if problem.affected_count > 0 {
            lines.push(format!(
                "      Affects: {}",
                some(&affected.collect::<Vec<_>>(), problem.affected_count)
            ));
        }
        lines.extend([format!("      Next: {}", problem.next_step), String::new()]);
    }
    for (kind, notes) in [
        ("Cluster", &status.maintenance),
        ("AgentUpgrade", &status.agent_upgrades),
    ] {
        for Named { name, verdict } in notes {
            lines.push(format!(
                "NOTE  {kind} {name}: {}{}",
                verdict.state,
                lasted(verdict.since)
            ));
            lines.extend([format!("      {}", verdict.message), String::new()]);
        }
    }
    for (upgrade, judged) in status.upgrades.iter().zip(&status.upgrade_states) {
        let title = format!(
            "FleetUpgrade {} to {}: {}",
            upgrade.name(),
            upgrade.spec.kubernetes_version,
            judged.verdict.state
        );
        lines.extend(plan_lines(title, upgrade.status.as_ref()));
        lines.push(String::new());
    }
    lines.extend(left_behind_lines(status));
    let verdict = match (status.problem_count, status.problems.len()) {
        (0, _) if status.coverage == Coverage::Complete => "Nothing needs attention.".to_owned(),
        (0, _) => "You may read only a part of the fleet. That part has no problem.".to_owned(),
        (1, _) => "1 problem needs attention.".to_owned(),
        (count, shown) if count > shown => {
            format!("{count} problems need attention, of which {shown} are shown.")
        }
        (count, _) => format!("{count} problems need attention."),
    };
    let clusters = (status.ready_clusters.zip(status.clusters))
        .map(|(ready, all)| format!(" {ready} of {all} clusters are Ready."));
    let states: Vec<_> = status
        .states
        .iter()
        .rev()
        .map(|(state, count)| format!("{count} {state}"))
        .collect();
    let scope = if namespace.is_empty() {
        "that you may read".to_owned()
    } else {
        format!("in {namespace}")
    };
    let states = if states.is_empty() {
        "none".to_owned()
    } else {
        states.join(", ")
    };
    lines.push(format!(
        "{verdict}{} Templates {scope}: {states}.",
        clusters.unwrap_or_default()
    ));
    join(lines)
}
