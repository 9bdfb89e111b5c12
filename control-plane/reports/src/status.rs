//! Lists all that needs attention, each with the next step.

use std::collections::{BTreeMap, HashMap};

use evenkeel_api::{failed_writes::FailedWrite, status::StatusError};
use evenkeel_control_plane_common::cache::{fleet, upgrades};
use evenkeel_control_plane_workloads::traffic;
pub use evenkeel_shared::verdict::Severity;
use evenkeel_shared::{
    confirmed,
    moves::{AWAITS_FENCE, TAINT_OUT_OF_SERVICE},
    rollout,
    state::WorkloadState as State,
    upgrade::FleetUpgrade,
    verdict::{NOT_READY, PAUSED, Verdict},
};
use evenkeel_store::{Key, ListQuery, Resource, Scope};
use http::StatusCode;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{
    Reader,
    census::{Awaited, LOST_POLICY, Summary, WORKLOAD_KINDS, bindings},
    coverage::Coverage,
};

/// How long a move, an update or a deletion may take before it is a problem: the default of the eviction timeout and of a
/// Deployment's progress deadline.
pub(super) const STUCK_SECONDS: i64 = 600;
/// How long a load balancer may take to get its address before that is a problem.
const ADDRESS_SECONDS: i64 = 60;
pub(super) const MAX_PROBLEMS: usize = 500;
const MAX_AFFECTED: usize = 50;
const MAX_MESSAGE_CHARS: usize = 2000;

/// A template, an autoscaler, a GlobalEndpoint, a Cluster, a HostedCluster, a FleetUpgrade or a certificate that needs attention.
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
    pub coverage: Coverage,
    /// The first objects that deleted Works have left in the members.
    pub left_behind: Vec<super::left_behind::LeftBehind>,
    pub left_behind_count: usize,
}

/// Returns the templates of a namespace, or of all, that a user may read or whose bindings the user may read.
pub(super) fn visible(
    reader: &Reader<'_>,
    namespace: &str,
    now: Timestamp,
) -> Vec<std::sync::Arc<Summary>> {
    let census = &reader.reports.census;
    let (table, mut all) = (census.registry.table(), census.all(now));
    let mut granted = HashMap::new();
    all.retain(|one| {
        let may_get = |name: &str, binding: &str| {
            let template = table
                .find_kind(&one.group, &one.kind)
                .map(|kind| kind.resource());
            template.is_some_and(|resource| reader.may("get", &resource, &one.namespace, name))
                || (!one.binding.is_empty()
                    && reader.may("get", &bindings(&one.namespace), &one.namespace, binding))
        };
        if !namespace.is_empty() && one.namespace != namespace {
            return false;
        }
        let class = (
            one.namespace.clone(),
            one.group.clone(),
            one.kind.clone(),
            one.binding.is_empty(),
        );
        *granted.entry(class).or_insert_with(|| may_get("", ""))
            || (one.state != State::Healthy
                && (may_get(&one.name, &one.binding) || super::workload::is_approver(reader, one)))
    });
    all
}

/// Returns whether the [`visible`] templates of a namespace, or of all, are all that have a binding.
pub(super) fn may_read_all(reader: &Reader<'_>, namespace: &str) -> bool {
    let may_read_cluster_scoped = !namespace.is_empty() || reader.may("get", &bindings(""), "", "");
    may_read_cluster_scoped && reader.may("get", &bindings("any"), namespace, "")
}

/// Returns whether a user may read all the objects whose problems a status lists.
fn may_read_every_problem(reader: &Reader<'_>, namespace: &str) -> bool {
    let namespaced = [
        traffic::endpoints(),
        Resource::new("autoscaling.karmada.io", "federatedhpas"),
        Resource::new("autoscaling.karmada.io", "cronfederatedhpas"),
    ];
    if !may_read_all(reader, namespace)
        || !namespaced
            .iter()
            .all(|resource| reader.may("get", resource, namespace, ""))
    {
        return false;
    }
    // A question about a namespace is about its objects. Their states tell of their clusters.
    let of_fleet = [
        super::hosted::resource(),
        upgrades::resource(),
        traffic::zones(),
    ];
    !namespace.is_empty()
        || (reader.may("list", &fleet::resource(), "", "")
            && of_fleet
                .iter()
                .all(|resource| reader.may("get", resource, "", "")))
}

/// Fails unless an empty answer about a namespace, or about all, means that there is nothing. A lack of rights must not look healthy.
pub(super) fn require_scope(reader: &Reader<'_>, namespace: &str) -> Result<(), StatusError> {
    let may_read = |namespace: &str| {
        let workloads = WORKLOAD_KINDS
            .iter()
            .map(|(group, kind)| Resource::new(group, &format!("{}s", kind.to_lowercase())));
        let others = [
            bindings("any"),
            Resource::new(rollout::GROUP, "stagedrollouts"),
        ];
        workloads
            .chain(others)
            .any(|resource| reader.may("get", &resource, namespace, ""))
    };
    let (store, namespaces) = (
        &reader.reports.census.store,
        Resource::new("", "namespaces"),
    );
    let forbidden = |place: &str| {
        let message = format!(
            "the user {:?} may not read the workloads of {place}",
            reader.user.name
        );
        Err(StatusError::new(
            StatusCode::FORBIDDEN,
            "Forbidden",
            message,
        ))
    };
    if namespace.is_empty() {
        let all = store.list(&Scope::all(namespaces), &ListQuery::default(), &|_| true);
        let mut names = all
            .iter()
            .flat_map(|all| &all.objects)
            .map(|one| one.key.name());
        return if names.any(may_read) {
            Ok(())
        } else {
            forbidden("any namespace")
        };
    }
    if !may_read(namespace) {
        return forbidden(&format!("the namespace {namespace:?}"));
    }
    let missing = || super::workload::not_found(format!("namespaces {namespace:?} not found"));
    store
        .get(&Key::new(namespaces, None, namespace))
        .map(drop)
        .ok_or_else(missing)
}

/// Returns the command that ends a template's wait.
fn end_of_wait(one: &Summary, now: Timestamp) -> Option<String> {
    let Awaited { reason, cluster } = one.awaited.as_ref()?;
    let confirm = format!("kubectl evenkeel confirm {}", one.arguments());
    let has_lasted = one
        .since
        .is_some_and(|since| now.as_second() - since.as_second() >= ADDRESS_SECONDS);
    Some(match reason.as_str() {
        AWAITS_FENCE => {
            let taint = json!([{"op": "add", "path": "/spec/taints/-", "value": {"key": TAINT_OUT_OF_SERVICE, "effect": "NoExecute"}}]);
            format!(
                "Make sure that the old pods have stopped, and then: kubectl patch cluster {cluster} --type json -p '{taint}'"
            )
        }
        confirmed::DATA => format!("{confirm} moves it, and leaves its data in {cluster}"),
        confirmed::ABANDONED => format!(
            "Make sure that its pods in the member of {cluster} have stopped, and then: {confirm}"
        ),
        confirmed::EARLIER_DATA => {
            format!("Delete the claim in {cluster}, or let the workload have it: {confirm}")
        }
        confirmed::ADDRESS if !has_lasted => return None,
        _ => format!("{confirm} deletes it in {cluster}"),
    })
}

/// Returns the next step for a template that needs attention, or whose state has lasted too long.
pub(super) fn next_step(one: &Summary, now: Timestamp) -> Option<String> {
    let Some(end) = end_of_wait(one, now) else {
        return step_for_state(one, now);
    };
    if matches!(one.state, State::Moving | State::AwaitingConfirmation) {
        return Some(end);
    }
    match step_for_state(one, now) {
        Some(step) => Some(format!("{step}. {end}")),
        None => Some(end),
    }
}

fn step_for_state(one: &Summary, now: Timestamp) -> Option<String> {
    let is_stuck = one
        .since
        .is_some_and(|since| now.as_second() - since.as_second() >= STUCK_SECONDS);
    let (command, then) = match one.state {
        State::RolledBack => (
            "diff",
            " shows the revision. Correct the template, or undo the change",
        ),
        State::RolloutPaused => (
            "diff",
            " shows the change that waits. Remove the cause, or correct the template",
        ),
        State::Unplaced => ("why", ""),
        State::QuotaExceeded => {
            return Some(format!(
                "kubectl describe federatedresourcequota -n {} shows the usage",
                one.namespace
            ));
        }
        State::AwaitingConfirmation => (
            "confirm",
            " --dry-run lists what would change. Confirm it, or apply its newer manifest",
        ),
        State::ApplyFailed | State::Degraded | State::OutOfSync => ("where", ""),
        State::NeedsApproval => ("approve", ", or reject"),
        State::Moving | State::Progressing | State::Deleting if is_stuck => ("where", ""),
        State::NoPolicy => {
            return Some(format!(
                "kubectl get propagationpolicies -n {} -o wide shows what the policies select",
                one.namespace
            ));
        }
        _ => return None,
    };
    Some(format!(
        "kubectl evenkeel {command} {}{then}",
        one.arguments()
    ))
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
    let mut problems = std::mem::take(&mut status.problems);
    problems.extend(super::hosted::problems(reader, now));
    let mut affected = BTreeMap::<String, Vec<_>>::new();
    let templates = visible(reader, namespace, now);
    if templates.is_empty()
        && (!namespace.is_empty()
            || (status.clusters.is_none() && problems.is_empty() && status.upgrades.is_empty()))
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
