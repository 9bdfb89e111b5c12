//! Where a workload runs, why, and since when.

use evenkeel_api::render::table::age;
use evenkeel_control_plane_common::clock;
use evenkeel_control_plane_reports::{
    autoscaling::AutoscalerReport,
    traffic::TrafficReport,
    workload::{Reasons, WorkloadReport},
};
use evenkeel_explain::copies::{ClusterReport, Version};
use evenkeel_planner::memory::binding::Entry;
use evenkeel_render::text::full_name;
use evenkeel_shared::traffic::Target;

use super::{join, lasted, or_none, some};
use crate::terminal::table;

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

/// Returns the health in a cluster. A job is healthy in any phase but the failed one, so its phase says more.
fn health_of(cluster: &ClusterReport) -> String {
    match &cluster.job_phase {
        Some(phase) if cluster.health == "Healthy" || phase.has_ended() => phase.to_string(),
        Some(phase) if cluster.health == "Unhealthy" => format!("{phase}, unhealthy"),
        _ => cluster.health.clone(),
    }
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
    if let Some(phase) = &summary.job_phase {
        let verb = if phase.has_ended() { "has" } else { "is" };
        lines.push(format!("The job {verb} {}.", phase.as_str().to_lowercase()));
    }
    lines.extend((!summary.message.is_empty()).then(|| summary.message.clone()));
    let row = |cluster: &ClusterReport| {
        let stale = if cluster.health == "Unknown" { "?" } else { "" };
        [
            cluster.name.clone(),
            health_of(cluster),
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
