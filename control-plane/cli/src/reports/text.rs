//! Lays reports out for a terminal.

use evenkeel_api::render::table::age;
use evenkeel_control_plane_common::clock;
use evenkeel_control_plane_reports::{
    autoscaling::AutoscalerReport,
    coverage::Coverage,
    drain::{DrainPlan, Row},
    live::LiveDiff,
    status::{Severity, Status},
    stops::ResumePlan,
    traffic::TrafficReport,
    workload::{Reasons, WorkloadReport},
};
use evenkeel_explain::{
    copies::{ClusterReport, Version, diff::Diff},
    pending::Change,
};
use evenkeel_interpreter::drift::fields::FieldChange;
use evenkeel_planner::memory::binding::Entry;
use evenkeel_render::text::full_name;
use evenkeel_shared::{traffic::Target, upgrade::FleetUpgrade};
use evenkeel_traffic::report::describe_shares;
use evenkeel_upgrade::summary;
use jiff::Timestamp;

pub(crate) use crate::terminal::plain;
use crate::terminal::{escape, table};

const NONE: &str = "-";
/// The most clusters or templates that one line names.
const MAX_NAMED: usize = 8;
/// The most clusters that the plan of an upgrade lists.
const MAX_PLANNED: usize = 50;

fn join(lines: impl IntoIterator<Item = String>) -> String {
    let lines = lines.into_iter().map(|line| plain(line.trim_end()));
    lines.collect::<Vec<_>>().join("\n")
}

fn or_none(text: String) -> String {
    if text.is_empty() {
        NONE.to_owned()
    } else {
        text
    }
}

/// Joins the first of `count` names.
fn some(names: &[String], count: usize) -> String {
    let named = &names[..names.len().min(MAX_NAMED)];
    match count.saturating_sub(named.len()) {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}

fn lasted(since: Option<Timestamp>) -> String {
    since.map_or_else(String::new, |since| {
        format!(" for {}", age(since, clock::now().max(since)))
    })
}

fn upgrade_lines(upgrade: &FleetUpgrade) -> Vec<String> {
    let title = format!(
        "FleetUpgrade {} to {}",
        upgrade.name(),
        upgrade.spec.kubernetes_version
    );
    let plan = upgrade
        .status
        .iter()
        .flat_map(|status| summary::of_plan(status, MAX_PLANNED));
    [title]
        .into_iter()
        .chain(plan.map(|line| format!("      {line}")))
        .collect()
}

pub(crate) fn upgrade(upgrade: &FleetUpgrade) -> String {
    join(upgrade_lines(upgrade))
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
    for cluster in &status.maintenance {
        let verdict = &cluster.verdict;
        lines.push(format!(
            "NOTE  Cluster {}: {}{}",
            cluster.name,
            verdict.state,
            lasted(verdict.since)
        ));
        lines.extend([format!("      {}", verdict.message), String::new()]);
    }
    for (upgrade, judged) in status.upgrades.iter().zip(&status.upgrade_states) {
        let mut plan = upgrade_lines(upgrade);
        plan[0] = format!("{}: {}", plan[0], judged.verdict.state);
        lines.extend(plan);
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

fn autoscaler(report: &AutoscalerReport) -> Vec<String> {
    let mut lines = vec![
        String::new(),
        format!(
            "FederatedHPA {} keeps {} to {} replicas: {}.",
            report.name,
            report.min_replicas,
            report.max_replicas,
            report.metrics.join(", and ")
        ),
    ];
    lines.extend(report.last_scale_time.map(|time| {
        let ago = age(time, clock::now().max(time));
        format!("Last decision, {ago} ago: {}.", report.last_decision)
    }));
    lines.extend(report.problems.iter().cloned());
    lines
}

fn traffic(report: &TrafficReport) -> Vec<String> {
    let row = |one: &Target| {
        let state = one.state.as_ref().map_or_default(ToString::to_string);
        [
            one.cluster.clone(),
            format!("{}%", one.share),
            state,
            one.addresses.join(","),
            one.message.clone(),
        ]
        .map(or_none)
    };
    let title = format!(
        "Traffic to {} (GlobalEndpoint {}). {}",
        report.hostname, report.name, report.message
    );
    let rows = table(
        ["CLUSTER", "SHARE", "STATE", "ADDRESSES", "MESSAGE"],
        report.targets.iter().map(row),
    );
    [String::new(), title].into_iter().chain(rows).collect()
}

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

fn revision_of(version: &Version) -> String {
    match (version.revision, version.generation) {
        (Some(number), _) => number.to_string(),
        (None, Some(number)) => format!("generation {number}"),
        (None, None) => String::new(),
    }
}

/// Returns the message of a cluster, with the age of its report and with what it has been sent and does not run.
fn cluster_message(cluster: &ClusterReport) -> String {
    let mut sentences = vec![cluster.message.clone()];
    if let Some(time) = cluster.seen_before {
        sentences.push(format!(
            "It is more than {} old.",
            age(time, clock::now().max(time))
        ));
    }
    if let Some(sent) = &cluster.sent {
        let mut parts = Vec::new();
        if sent.images != cluster.running.images {
            parts.push(sent.images.join(","));
        }
        if let Some(number) = sent.revision {
            parts.push(format!("revision {number}"));
        } else if let Some(number) = sent.generation {
            parts.push(format!("generation {number}"));
        }
        let fate = if cluster.is_unreported {
            "not confirmed"
        } else {
            "not there"
        };
        sentences.push(format!("Sent, and {fate}: {}.", parts.join(", ")));
    }
    sentences.join(" ").trim().to_owned()
}

pub(crate) fn workload(report: &WorkloadReport) -> String {
    let summary = &report.summary;
    let policy = if summary.policy.is_empty() {
        String::new()
    } else {
        format!(" (policy {})", summary.policy)
    };
    let name = full_name(&summary.namespace, &summary.name);
    let mut lines = vec![format!(
        "{} {name}{policy}: {}{}",
        summary.kind,
        summary.state,
        lasted(summary.since)
    )];
    lines.extend((!summary.message.is_empty()).then(|| summary.message.clone()));
    let row = |cluster: &ClusterReport| {
        let stale = if cluster.health == "Unknown" { "?" } else { "" };
        [
            cluster.name.clone(),
            cluster.health.clone(),
            (cluster.ready.zip(cluster.wanted))
                .map_or_default(|(ready, wanted)| format!("{ready}{stale}/{wanted}")),
            revision_of(&cluster.running),
            cluster.running.images.join(","),
            cluster.overrides.join(","),
            cluster_message(cluster),
        ]
        .map(or_none)
    };
    if !report.clusters.is_empty() {
        lines.push(String::new());
        let titles = [
            "CLUSTER",
            "HEALTH",
            "READY",
            "REVISION",
            "IMAGES",
            "OVERRIDES",
            "MESSAGE",
        ];
        lines.extend(table(titles, report.clusters.iter().map(row)));
    }
    lines.extend(report.traffic.iter().flat_map(traffic));
    lines.extend(report.autoscalers.iter().flat_map(autoscaler));
    if !report.next_step.is_empty() && !report.next_step.contains(" where ") {
        lines.extend([String::new(), format!("Next: {}", report.next_step)]);
    }
    join(lines)
}

pub(crate) fn reasons(reasons: &Reasons) -> String {
    let rows = reasons.groups.iter().map(|group| {
        let count = usize::try_from(group.count).unwrap_or(0);
        [
            some(&group.clusters, count),
            if group.is_placed { "yes" } else { "no" }.to_owned(),
            group.reason.clone(),
        ]
    });
    let mut lines = vec![reasons.summary.clone()];
    if !reasons.groups.is_empty() {
        lines.push(String::new());
        lines.extend(table(["CLUSTERS", "PLACED", "REASON"], rows));
    }
    lines.extend(reasons.autoscalers.iter().flat_map(autoscaler));
    join(lines)
}

/// Returns the lines of a change, each after its sign and a space.
fn field_lines(field: &FieldChange) -> impl Iterator<Item = String> {
    let unified = field
        .lines
        .iter()
        .map(|line| match line.split_at_checked(1) {
            Some((sign, rest)) if sign != "@" => format!("{sign} {rest}"),
            _ => line.clone(),
        });
    let sides = [('-', &field.before), ('+', &field.after)]
        .into_iter()
        .filter(|_| field.lines.is_empty());
    let whole = sides.flat_map(|(sign, value)| {
        (value.iter().flat_map(|value| value.split('\n'))).map(move |line| format!("{sign} {line}"))
    });
    // A space at the end of a line could not be seen.
    unified
        .chain(whole)
        .map(|line| match line.strip_suffix(' ') {
            Some(rest) if rest.len() > 1 => format!("{rest}\\u0020"),
            _ => line,
        })
}

fn field(change: &FieldChange) -> impl Iterator<Item = String> {
    let lines =
        field_lines(change).map(|line| format!("    {}", escape(&line).replace('\t', "\\t")));
    [format!("    {}", change.path)].into_iter().chain(lines)
}

pub(crate) fn live(diff: &LiveDiff) -> String {
    let mut lines = Vec::new();
    for group in &diff.groups {
        let clusters = some(&group.clusters, group.clusters.len());
        lines.push(match (&*group.note, group.is_in_sync) {
            ("", true) => format!("{clusters}: In sync."),
            ("", _) => format!("{clusters}: The manifest (-) and the member (+) differ."),
            (note, _) => format!("{clusters}: {note}"),
        });
        lines.extend(group.difference.fields.iter().flat_map(field));
        for (manager, fields) in &group.difference.additions {
            lines.push(format!("  Set in the member by {manager}:"));
            lines.extend(fields.iter().flat_map(field));
        }
    }
    lines.extend((diff.omitted > 0).then(|| {
        format!(
            "{} more clusters were not asked. Name one with --cluster.",
            diff.omitted
        )
    }));
    lines.extend(
        lines
            .is_empty()
            .then(|| "No cluster has a manifest of it.".to_owned()),
    );
    join(lines)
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

pub(crate) fn diff(diff: &Diff) -> String {
    let mut lines = Vec::new();
    for group in &diff.groups {
        let (from, to) = (group.from, diff.revision);
        let change = if from == 0 {
            format!("Revision {to} is the first")
        } else {
            format!("Revision {from} → {to}")
        };
        lines.push(match &group.clusters[..] {
            _ if !diff.is_staged => format!(
                "No rollout is under way. The last change of the pod template was {from} → {to}:"
            ),
            [] => format!("{change}, before overrides:"),
            clusters => format!("{change} in {}:", some(clusters, clusters.len())),
        });
        lines.extend(
            group
                .objects
                .is_empty()
                .then(|| "  Nothing changes.".to_owned()),
        );
        for object in &group.objects {
            let by = if object.changed_by.is_empty() {
                String::new()
            } else {
                format!(", last edited by {}", object.changed_by)
            };
            lines.push(format!("  {} {}{by}", object.kind, object.name));
            lines.extend((!object.note.is_empty()).then(|| format!("    {}", object.note)));
            lines.extend(object.fields.iter().flat_map(field));
        }
    }
    lines.extend(
        lines
            .is_empty()
            .then(|| "No rollout is under way. Without one, only the pod templates of Deployments, StatefulSets and DaemonSets are compared, and this has no earlier one.".to_owned()),
    );
    join(lines)
}

pub(crate) fn history(entries: &[Entry]) -> String {
    if entries.is_empty() {
        return "No placement is recorded.".to_owned();
    }
    let row = |entry: &Entry| {
        [
            entry.time.to_string(),
            entry.cause.clone(),
            entry.change.clone(),
            entry.message.clone(),
        ]
        .map(or_none)
    };
    join(table(
        ["TIME", "CAUSE", "CHANGE", "DETAILS"],
        entries.iter().map(row),
    ))
}
