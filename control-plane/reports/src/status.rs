//! Lists all that needs attention, each with the next step.

use std::collections::BTreeMap;

use evenkeel_api::{failed_writes::FailedWrite, status::StatusError};
pub use evenkeel_shared::verdict::Severity;
use evenkeel_shared::{
    state::WorkloadState as State,
    upgrade::FleetUpgrade,
    verdict::{NOT_READY, PAUSED, Verdict},
};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{
    Reader,
    census::{LOST_POLICY, Summary},
    coverage::Coverage,
    next_step::next_step,
    rights::{may_read_every_problem, require_scope, visible},
};

pub(super) const MAX_PROBLEMS: usize = 500;
const MAX_AFFECTED: usize = 50;
const MAX_MESSAGE_CHARS: usize = 2000;

/// A template, an autoscaler, a GlobalEndpoint, a Cluster, a HostedCluster, an upgrade or a certificate that needs attention.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Problem {
    pub severity: Severity,
    pub kind: String,
    pub namespace: String,
    pub name: String,
    /// The name of a template's binding.
    pub binding: String,
    pub state: String,
    pub message: String,
    pub since: Option<Timestamp>,
    pub next_step: String,
    /// The first templates that the problem of a cluster or of a namespace affects.
    pub affected: Vec<Summary>,
    pub affected_count: usize,
}

impl Problem {
    pub(super) fn of(kind: &str, name: &str, verdict: Verdict) -> Self {
        Self {
            severity: verdict.severity,
            kind: kind.to_owned(),
            name: name.to_owned(),
            state: verdict.state,
            message: verdict.message,
            since: verdict.since,
            next_step: verdict.next_step,
            ..Self::default()
        }
    }
}

/// The state of a cluster or of an upgrade.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Named {
    pub name: String,
    #[serde(flatten)]
    pub verdict: Verdict,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Status {
    /// The first problems, most severe first.
    pub problems: Vec<Problem>,
    pub problem_count: usize,
    /// The templates that the user may read, by state.
    pub states: BTreeMap<State, usize>,
    /// The clusters that are Ready, and all clusters. Both are absent if the user may not list them.
    pub ready_clusters: Option<usize>,
    pub clusters: Option<usize>,
    /// The clusters by state.
    pub cluster_states: BTreeMap<String, usize>,
    /// The first clusters that are cordoned, drained or being removed. That is no problem, because somebody has ordered it.
    pub maintenance: Vec<Named>,
    /// The FleetUpgrades that have not ended.
    pub upgrades: Vec<FleetUpgrade>,
    /// Their states, in the same order.
    pub upgrade_states: Vec<Named>,
    /// The AgentUpgrades that have not ended and need no attention.
    pub agent_upgrades: Vec<Named>,
    pub coverage: Coverage,
    /// The first objects that deleted Works have left in the members.
    pub left_behind: Vec<super::left_behind::LeftBehind>,
    pub left_behind_count: usize,
}

/// Returns the templates that wait for an approval, for each namespace that has several.
fn waiting_releases(templates: &[std::sync::Arc<Summary>]) -> BTreeMap<String, Vec<Summary>> {
    let mut by_namespace = BTreeMap::<String, Vec<Summary>>::new();
    for summary in templates {
        if summary.state == State::NeedsApproval && !summary.namespace.is_empty() {
            by_namespace
                .entry(summary.namespace.clone())
                .or_default()
                .push(Summary::clone(summary));
        }
    }
    by_namespace.retain(|_, waiting| waiting.len() > 1);
    by_namespace
}

/// A release of many services is one decision, and so one problem.
fn release_problem(namespace: &str, waiting: &[Summary]) -> Problem {
    Problem {
        kind: "Namespace".to_owned(),
        name: namespace.to_owned(),
        state: State::NeedsApproval.to_string(),
        message: format!("{} rollouts wait for an approval.", waiting.len()),
        since: waiting.iter().filter_map(|summary| summary.since).min(),
        next_step: format!("kubectl evenkeel approve --all -n {namespace}, or reject"),
        affected: waiting.iter().take(MAX_AFFECTED).cloned().collect(),
        affected_count: waiting.len(),
        ..Problem::default()
    }
}

pub(super) fn report(
    reader: &Reader<'_>,
    namespace: &str,
    failed_writes: Vec<FailedWrite>,
    now: Timestamp,
) -> Result<Status, StatusError> {
    let mut status = Status {
        upgrades: super::upgrades::unfinished(reader),
        ..Status::default()
    };
    for upgrade in &status.upgrades {
        status.upgrade_states.push(Named {
            name: upgrade.name().to_owned(),
            verdict: super::upgrades::verdict(&reader.reports.clusters, upgrade),
        });
    }
    super::clusters::add_to(&mut status, reader, now);
    super::agent_upgrades::add_to(&mut status, reader);
    let mut problems = std::mem::take(&mut status.problems);
    problems.extend(super::hosted::problems(reader, now));
    let mut affected = BTreeMap::<String, Vec<_>>::new();
    let templates = visible(reader, namespace, now);
    if templates.is_empty()
        && (!namespace.is_empty()
            || (status.clusters.is_none()
                && problems.is_empty()
                && status.upgrades.is_empty()
                && status.agent_upgrades.is_empty()))
    {
        require_scope(reader, namespace)?;
    }
    let releases = waiting_releases(&templates);
    problems.extend(
        releases
            .iter()
            .map(|(namespace, waiting)| release_problem(namespace, waiting)),
    );
    for one in templates {
        *status.states.entry(one.state).or_default() += 1;
        for cluster in &one.stale_clusters {
            affected
                .entry(cluster.clone())
                .or_default()
                .push(one.clone());
        }
        // One dead cluster is one problem.
        let is_consequence = !one.stale_clusters.is_empty()
            && one.awaited.is_none()
            && matches!(one.state, State::Unplaced | State::Moving | State::Deleting);
        if one.has_lost_policy && one.state != State::Deleting {
            problems.push(Problem {
                kind: one.kind.clone(),
                namespace: one.namespace.clone(),
                name: one.name.clone(),
                binding: one.binding.clone(),
                state: State::NoPolicy.to_string(),
                message: LOST_POLICY.to_owned(),
                next_step: "Create a policy that selects it, or delete it".to_owned(),
                ..Problem::default()
            });
        }
        let is_in_release =
            one.state == State::NeedsApproval && releases.contains_key(&one.namespace);
        let Some(next_step) = next_step(&one, now).filter(|_| !is_consequence && !is_in_release)
        else {
            continue;
        };
        let is_critical = matches!(
            one.state,
            State::Unplaced | State::ApplyFailed | State::Degraded
        );
        problems.push(Problem {
            severity: if is_critical {
                Severity::Critical
            } else {
                Severity::Warning
            },
            kind: one.kind.clone(),
            namespace: one.namespace.clone(),
            name: one.name.clone(),
            binding: one.binding.clone(),
            state: one.state.to_string(),
            message: one.message.clone(),
            since: one.since,
            next_step,
            ..Problem::default()
        });
    }
    for (cluster, mut templates) in affected {
        let known = problems.iter().position(|problem| {
            problem.kind == "Cluster"
                && problem.name == cluster
                && problem.severity == Severity::Critical
        });
        let at = known.unwrap_or_else(|| {
            let verdict = Verdict::new(Severity::Critical, NOT_READY, "The cluster is not Ready.")
                .next_step("Tell an administrator of the fleet");
            problems.push(Problem::of("Cluster", &cluster, verdict));
            problems.len() - 1
        });
        templates.sort_by_key(|one| (one.state, one.group != "apps"));
        problems[at].affected_count = templates.len();
        problems[at].affected = (templates.iter().take(MAX_AFFECTED))
            .map(|one| Summary {
                stale_clusters: Vec::new(),
                ..Summary::clone(one)
            })
            .collect();
    }
    problems.extend(super::autoscaling::problems(reader, namespace));
    problems.extend(super::traffic::problems(reader, namespace));
    problems.extend(
        status
            .upgrades
            .iter()
            .filter_map(|upgrade| super::upgrades::problem(reader, upgrade)),
    );
    problems.extend(super::stops::problems(reader));
    problems.extend(super::accidents::problems(reader, namespace, now));
    problems.extend(super::failed_writes::problems(
        reader,
        namespace,
        failed_writes,
    ));
    let first = ["NotWritable", "SecondInstance", NOT_READY, PAUSED];
    problems.sort_by_key(|one| {
        (
            one.severity,
            first
                .iter()
                .position(|state| one.state == *state)
                .unwrap_or(first.len()),
            one.state == "Leftover",
        )
    });
    status.left_behind = super::left_behind::list(reader, namespace);
    status.left_behind_count = status.left_behind.len();
    status.left_behind.truncate(MAX_PROBLEMS);
    status.problem_count = problems.len();
    status.coverage = Coverage::of(
        may_read_every_problem(reader, namespace),
        problems.len() > MAX_PROBLEMS,
    );
    problems.truncate(MAX_PROBLEMS);
    for problem in &mut problems {
        problem.message = format!("{:.MAX_MESSAGE_CHARS$}", problem.message);
    }
    Ok(Status { problems, ..status })
}
