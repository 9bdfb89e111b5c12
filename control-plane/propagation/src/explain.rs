//! Builds a PlacementExplanation from the scheduler's record of a decision.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_placement::{
    decision::{
        Decision,
        explanation::{Answer, Term, Verdict},
    },
    topology_spread::explain::ConstraintReport,
};
use evenkeel_shared::{
    binding::{AggregatedStatusItem, ResourceBinding},
    explanation::{
        ClusterExplanation, ClusterGroup, DomainExplanation, ExplanationSpec, ExplanationStatus,
        Skew, SpreadExplanation, TermExplanation,
    },
};

use super::{
    binding::{full_name, holder},
    status,
    work::targets,
};

/// The maximum number of clusters that a group names. Its count includes all of them.
const NAMED: usize = 1000;

/// Returns the spec of a binding's explanation.
pub fn spec(binding: &ResourceBinding) -> ExplanationSpec {
    ExplanationSpec {
        resource: binding.spec.resource.clone(),
        policy: holder(binding).map(full_name).unwrap_or_default(),
        replicas: binding.spec.replicas,
    }
}

/// Returns the explanation of a decision. `current` is the stored binding, and `desired` is the binding after the decision.
pub fn status(
    standing: &ResourceBinding,
    wanted: &ResourceBinding,
    decision: &Decision,
    fleet: usize,
) -> ExplanationStatus {
    let terms = decision
        .account
        .as_ref()
        .map(|account| account.terms.as_slice())
        .unwrap_or_default();
    let (last, tried) = match terms.split_last() {
        Some((last, tried)) => (Some(last), tried),
        None => (None, terms),
    };
    let clusters = clusters(standing, wanted, last);
    let shown: BTreeSet<&str> = clusters.iter().map(|one| one.name.as_str()).collect();
    let others = last.map(|term| {
        let others = term.clusters.iter();
        groups(others.filter(|one| !shown.contains(one.cluster.as_str())))
    });
    let against = decision.against();
    let summary = match against.as_str() {
        _ if !decision.scheduled => decision.message.clone(),
        "" => decision.message.clone(),
        against => format!("{} {against}", decision.message),
    };
    ExplanationStatus {
        scheduled: Some(decision.scheduled),
        reason: decision.reason.to_owned(),
        summary,
        fleet: count(fleet),
        others: others.unwrap_or_default(),
        tried: tried.iter().map(refused).collect(),
        constraints: last.map(spread).unwrap_or_default(),
        clusters,
    }
}

fn count(number: usize) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

fn refused(term: &Term) -> TermExplanation {
    TermExplanation {
        name: term.name.clone(),
        reason: term.refusal.clone().unwrap_or_default(),
        clusters: groups(term.clusters.iter()),
    }
}

/// Returns the outcome's message without the leading `cluster(s)`, which only makes sense after a count.
fn why(answer: &Answer) -> String {
    let text = answer.text();
    text.strip_prefix("cluster(s) ")
        .map_or(text.clone(), str::to_owned)
}

fn groups<'a>(verdicts: impl Iterator<Item = &'a Verdict>) -> Vec<ClusterGroup> {
    let mut groups = BTreeMap::<&Answer, ClusterGroup>::new();
    for verdict in verdicts {
        let group = groups
            .entry(&verdict.answer)
            .or_insert_with(|| ClusterGroup {
                reason: why(&verdict.answer),
                ..ClusterGroup::default()
            });
        group.count += 1;
        if group.names.len() < NAMED {
            group.names.push(verdict.cluster.clone());
        }
    }
    groups.into_values().collect()
}

/// Explains each cluster that is chosen, still has the workload, or is being evicted from.
fn clusters(
    standing: &ResourceBinding,
    wanted: &ResourceBinding,
    term: Option<&Term>,
) -> Vec<ClusterExplanation> {
    let items = standing
        .status
        .as_ref()
        .map(|status| status.aggregated_status.as_slice())
        .unwrap_or_default();
    let seen = standing.status.as_ref().map(status::seen);
    let seen: BTreeMap<&str, i64> = seen.into_iter().flatten().collect();
    let items: BTreeMap<&str, &AggregatedStatusItem> = items
        .iter()
        .map(|item| (item.cluster_name.as_str(), item))
        .collect();
    let verdicts: BTreeMap<&str, &Verdict> = term
        .into_iter()
        .flat_map(|term| &term.clusters)
        .map(|verdict| (verdict.cluster.as_str(), verdict))
        .collect();
    let chosen: BTreeMap<&str, i64> = wanted
        .spec
        .clusters
        .iter()
        .map(|target| (target.name.as_str(), i64::from(target.replicas)))
        .collect();
    let mut names = targets(&wanted.spec);
    names.extend(items.keys());
    names.extend(standing.spec.clusters.iter().map(|one| one.name.as_str()));
    let reason = |name: &str| {
        let mut tasks = wanted.spec.graceful_eviction_tasks.iter();
        if let Some(task) = tasks.find(|task| task.from_cluster == name) {
            return format!("being evicted: {}", task.message);
        }
        if chosen.contains_key(name) {
            return match verdicts.get(name) {
                Some(verdict) if !matches!(verdict.answer, Answer::Chosen(_)) => {
                    format!(
                        "kept from the last placement, but it {}",
                        why(&verdict.answer)
                    )
                }
                _ => "chosen".to_owned(),
            };
        }
        if let Some(needing) = wanted.spec.required_by.iter().find(|one| {
            let mut clusters = one.clusters.iter();
            clusters.any(|target| target.name == name)
        }) {
            return format!("required by binding {}", needing.name);
        }
        match verdicts.get(name) {
            Some(verdict) => format!("no longer chosen: it {}", why(&verdict.answer)),
            None => "no longer chosen".to_owned(),
        }
    };
    names
        .into_iter()
        .map(|name| ClusterExplanation {
            name: name.to_owned(),
            replicas: chosen.get(name).copied().unwrap_or(0),
            running: seen.get(name).copied(),
            health: items.get(name).and_then(|item| item.health.clone()),
            room: verdicts.get(name).and_then(|verdict| verdict.room),
            reason: reason(name),
        })
        .collect()
}

/// Adds to an explanation why pods do not run in the chosen clusters.
pub fn add_problems(status: &mut ExplanationStatus, problems: &status::Problems) {
    for (name, cause) in &problems.degraded {
        if let Some(cluster) = status.clusters.iter_mut().find(|one| one.name == *name) {
            cluster.reason = format!("{}; pods not running: {}", cluster.reason, cause.message);
        }
    }
    if let Some(message) = problems.degraded_message() {
        status.summary = format!("{} {message}.", status.summary);
    }
}

fn spread(term: &Term) -> Vec<SpreadExplanation> {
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
