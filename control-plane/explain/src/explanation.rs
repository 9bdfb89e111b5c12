//! Builds a PlacementExplanation from the scheduler's record of a decision.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_placement::{
    decision::{
        Decision,
        explanation::{ClusterOutcome, ClusterResult, TermResult},
    },
    topology_spread::explain::ConstraintReport,
};
use evenkeel_planner::{
    input::{Snapshot, find_cluster},
    memory::TrackedBinding,
    objects::binding::{claiming_policy, targets},
    observe::{policy::format_taint, reports},
    report::{conditions, shortages::shortages},
};
use evenkeel_render::text::full_name;
use evenkeel_shared::{
    binding::AggregatedStatusItem,
    explanation::{
        ClusterExplanation, ClusterGroup, DomainExplanation, ExplanationSpec, ExplanationStatus,
        Skew, SpreadExplanation, TermExplanation,
    },
    well_known,
};
use jiff::Timestamp;

/// The maximum number of clusters that a group names. Its count includes all of them.
const MAX_NAMED_CLUSTERS: usize = 1000;

/// Returns the spec of a binding's explanation.
pub fn spec(binding: &TrackedBinding) -> ExplanationSpec {
    ExplanationSpec {
        resource: binding.spec.resource.clone(),
        policy: claiming_policy(binding)
            .map_or_default(|(namespace, name)| full_name(namespace, name)),
        replicas: binding.spec.replicas,
    }
}

/// Returns the explanation of a decision. `current` is the stored binding, and `desired` is the binding after the decision.
pub fn status(
    current: &TrackedBinding,
    desired: &TrackedBinding,
    decision: &Decision,
    fleet: usize,
) -> ExplanationStatus {
    let terms = decision
        .account
        .as_ref()
        .map_or_default(|account| account.terms.as_slice());
    let (last, tried) = match terms.split_last() {
        Some((last, tried)) => (Some(last), tried),
        None => (None, terms),
    };
    let clusters = clusters(current, desired, last);
    let shown: BTreeSet<&str> = clusters
        .iter()
        .map(|cluster| cluster.name.as_str())
        .collect();
    let others = last.map(|term| {
        let others = term.clusters.iter();
        groups(others.filter(|result| !shown.contains(result.cluster.as_str())))
    });
    let not_chosen = decision.against();
    let summary = match not_chosen.as_str() {
        _ if !decision.scheduled => decision.message.clone(),
        "" => decision.message.clone(),
        not_chosen => format!("{} {not_chosen}", decision.message),
    };
    ExplanationStatus {
        scheduled: Some(decision.scheduled),
        reason: decision.reason.to_owned(),
        summary,
        fleet: count(fleet),
        others: others.unwrap_or_default(),
        tried: tried.iter().map(failed_term).collect(),
        constraints: last.map_or_default(spread),
        clusters,
    }
}

fn count(number: usize) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

fn failed_term(term: &TermResult) -> TermExplanation {
    TermExplanation {
        name: term.name.clone(),
        reason: term.refusal.clone().unwrap_or_default(),
        clusters: groups(term.clusters.iter()),
    }
}

/// Returns the outcome's message without the leading `cluster(s)`, which only makes sense after a count.
fn outcome_reason(outcome: &ClusterOutcome) -> String {
    let text = outcome.text();
    text.strip_prefix("cluster(s) ")
        .map_or(text.clone(), str::to_owned)
}

fn groups<'a>(results: impl Iterator<Item = &'a ClusterResult>) -> Vec<ClusterGroup> {
    let mut groups = BTreeMap::<&ClusterOutcome, ClusterGroup>::new();
    for result in results {
        let group = groups
            .entry(&result.answer)
            .or_insert_with(|| ClusterGroup {
                reason: outcome_reason(&result.answer),
                ..ClusterGroup::default()
            });
        group.count += 1;
        if group.names.len() < MAX_NAMED_CLUSTERS {
            group.names.push(result.cluster.clone());
        }
    }
    groups.into_values().collect()
}

/// Explains each cluster that is chosen, still has the workload, or is being evicted from.
fn clusters(
    current: &TrackedBinding,
    desired: &TrackedBinding,
    term: Option<&TermResult>,
) -> Vec<ClusterExplanation> {
    let items = current
        .status
        .as_ref()
        .map_or_default(|status| status.aggregated_status.as_slice());
    let running_replicas = current.status.as_ref().map(reports::reported_replicas);
    let running_replicas: BTreeMap<&str, i64> = running_replicas.into_iter().flatten().collect();
    let items: BTreeMap<&str, &AggregatedStatusItem> = items
        .iter()
        .map(|item| (item.cluster_name.as_str(), item))
        .collect();
    let results: BTreeMap<&str, &ClusterResult> = term
        .into_iter()
        .flat_map(|term| &term.clusters)
        .map(|result| (result.cluster.as_str(), result))
        .collect();
    let chosen: BTreeMap<&str, i64> = desired
        .spec
        .clusters
        .iter()
        .map(|target| (target.name.as_str(), i64::from(target.replicas)))
        .collect();
    let mut names = targets(&desired.spec);
    names.extend(items.keys());
    names.extend(
        current
            .spec
            .clusters
            .iter()
            .map(|target| target.name.as_str()),
    );
    let reason = |name: &str| {
        let mut tasks = desired.spec.graceful_eviction_tasks.iter();
        if let Some(task) = tasks.find(|task| task.from_cluster == name) {
            return format!("being evicted: {}", task.message);
        }
        if chosen.contains_key(name) {
            return match results.get(name) {
                Some(result) if !matches!(result.answer, ClusterOutcome::Chosen(_)) => {
                    format!(
                        "kept from the last placement, but it {}",
                        outcome_reason(&result.answer)
                    )
                }
                _ => "chosen".to_owned(),
            };
        }
        if let Some(dependent) = desired.spec.required_by.iter().find(|dependent| {
            let mut clusters = dependent.clusters.iter();
            clusters.any(|target| target.name == name)
        }) {
            return format!("required by binding {}", dependent.name);
        }
        match results.get(name) {
            Some(result) => format!("no longer chosen: it {}", outcome_reason(&result.answer)),
            None => "no longer chosen".to_owned(),
        }
    };
    names
        .into_iter()
        .map(|name| ClusterExplanation {
            ready: None,
            name: name.to_owned(),
            replicas: chosen.get(name).copied().unwrap_or(0),
            running: running_replicas.get(name).copied(),
            health: items.get(name).and_then(|item| item.health.clone()),
            room: results.get(name).and_then(|result| result.room),
            reason: reason(name),
        })
        .collect()
}

/// Adds to an explanation the clusters that PlacementRestrictions hid from the scheduler.
pub fn add_restrictions(
    status: &mut ExplanationStatus,
    snapshot: &Snapshot<'_>,
    binding: &TrackedBinding,
) {
    for (restriction, mut names) in snapshot
        .restrictions
        .forbidden(snapshot.fleet, &binding.spec)
    {
        let reason = format!("is not allowed by PlacementRestriction {restriction}");
        for cluster in &mut status.clusters {
            if let Some(index) = names.iter().position(|name| *name == cluster.name) {
                cluster.reason = format!("{}; it {reason}", cluster.reason);
                names.remove(index);
            }
        }
        if !names.is_empty() {
            let listed = names.iter().take(MAX_NAMED_CLUSTERS);
            status.others.push(ClusterGroup {
                reason,
                count: count(names.len()),
                names: listed.map(ToString::to_string).collect(),
            });
        }
    }
    let restricted = snapshot
        .restrictions
        .describe(snapshot.fleet, &binding.spec);
    if !status.summary.contains(&restricted) {
        status.summary += &restricted;
    }
}

/// Adds to an explanation all clusters that it does not account for yet, because the scheduler was not asked about them.
pub fn add_unconsidered(
    status: &mut ExplanationStatus,
    snapshot: &Snapshot<'_>,
    binding: &TrackedBinding,
    now: Timestamp,
) {
    if status
        .others
        .iter()
        .any(|group| group.count > count(group.names.len()))
    {
        return;
    }
    let listed = status
        .others
        .iter()
        .flat_map(|group| &group.names)
        .chain(status.clusters.iter().map(|cluster| &cluster.name));
    let listed: BTreeSet<_> = listed.collect();
    let avoided = binding
        .memory
        .moves
        .avoided(now)
        .map(|(name, until)| (name.clone(), until))
        .collect::<BTreeMap<_, _>>();
    let mut groups = BTreeMap::<String, Vec<String>>::new();
    for cluster in snapshot
        .fleet
        .iter()
        .filter(|cluster| !listed.contains(&cluster.name))
    {
        let evicting = cluster
            .taints
            .iter()
            .find(|taint| taint.effect == well_known::NO_EXECUTE);
        let reason = match (avoided.get(&cluster.name), evicting) {
            (Some(until), _) => {
                format!("is avoided until {until}, because the workload failed there")
            }
            (None, Some(taint)) => format!("has the taint {}", format_taint(taint)),
            (None, None) => "was not considered".to_owned(),
        };
        groups.entry(reason).or_default().push(cluster.name.clone());
    }
    status
        .others
        .extend(groups.into_iter().map(|(reason, mut names)| {
            let count = count(names.len());
            names.truncate(MAX_NAMED_CLUSTERS);
            ClusterGroup {
                reason,
                count,
                names,
            }
        }));
}

/// Replaces the groups of clusters without capacity by groups that name what they lack.
pub fn add_shortages(
    status: &mut ExplanationStatus,
    snapshot: &Snapshot<'_>,
    binding: &TrackedBinding,
) {
    let full = outcome_reason(&ClusterOutcome::Full);
    let tried = status.tried.iter_mut().map(|term| &mut term.clusters);
    for groups in tried.chain([&mut status.others]) {
        let is_complete =
            |group: &ClusterGroup| group.reason == full && group.count == count(group.names.len());
        let Some(at) = groups.iter().position(is_complete) else {
            continue;
        };
        let clusters = groups[at]
            .names
            .iter()
            .filter_map(|name| find_cluster(snapshot.fleet, name));
        let causes = shortages(snapshot, binding, clusters).into_iter();
        let split = causes.map(|(cause, names)| ClusterGroup {
            reason: format!("{full} ({cause})"),
            count: count(names.len()),
            names,
        });
        groups.splice(at..=at, split);
    }
}

/// Adds to an explanation why pods do not run in the chosen clusters.
pub fn add_problems(status: &mut ExplanationStatus, problems: &conditions::Problems) {
    for (name, cause) in &problems.degraded {
        if let Some(cluster) = status
            .clusters
            .iter_mut()
            .find(|cluster| cluster.name == *name)
        {
            cluster.reason = format!("{}; pods not running: {}", cluster.reason, cause.message);
        }
    }
    if let Some(message) = problems.degraded_message() {
        status.summary = format!("{} {message}", status.summary);
    }
}

fn spread(term: &TermResult) -> Vec<SpreadExplanation> {
    let skew = |report: &ConstraintReport| Skew {
        minimum: report.minimum,
        skew: report.skew,
    };
    let both = term.planned.iter().zip(&term.actual);
    both.map(|(planned, actual)| {
        let reported: BTreeMap<&str, i64> = actual
            .domains
            .iter()
            .map(|domain| (domain.value.as_str(), domain.count))
            .collect();
        SpreadExplanation {
            topology_key: planned.topology_key.clone(),
            when_unsatisfiable: planned.when_unsatisfiable.to_owned(),
            max_skew: planned.max_skew,
            min_domains: planned.min_domains,
            planned: skew(planned),
            actual: skew(actual),
            domains: planned
                .domains
                .iter()
                .map(|domain| DomainExplanation {
                    value: domain.value.clone(),
                    planned: domain.count,
                    actual: reported.get(domain.value.as_str()).copied().unwrap_or(0),
                    counted: domain.counted,
                })
                .collect(),
        }
    })
    .collect()
}
