//! Explains a plan per node and per domain. The explanation serializes to JSON and displays as tables.

mod table;

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::{
    axis::{Axes, Axis},
    constraint::{DO_NOT_SCHEDULE, SCHEDULE_ANYWAY},
    filter::{Filter, FilterResult},
    nodes::Exclusion,
    plan::{Plan, SpreadRequest},
};

/// Details of the nodes that appear in an explanation but do not affect the plan.
#[derive(Clone, Copy, Debug, Default)]
pub struct NodeDetails<'a> {
    /// The name of each node.
    pub names: &'a [&'a str],
    /// Whether each entry is a cell that has no nodes yet. The slice may be empty.
    pub empty: &'a [bool],
    /// For each topology key, the values that are known to be possible even if no node has them yet.
    pub known: Option<&'a BTreeMap<String, BTreeSet<String>>>,
}

/// The explanation of a topology spread plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Explanation {
    /// The desired number of replicas.
    pub replicas: u64,
    /// The number of replicas that could not be placed.
    pub unplaced: u64,
    /// A report for each node, sorted by name.
    pub places: Vec<NodeReport>,
    /// A report for each constraint: hard ones first, in declaration order.
    pub constraints: Vec<ConstraintReport>,
}

/// The state of one node or cell under a plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeReport {
    /// The node's name.
    pub name: String,
    /// The planned replicas.
    pub replicas: u64,
    /// The current replicas.
    pub previous: u64,
    /// The replicas that the node can hold; `None` for no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub capacity: Option<u64>,
    /// Whether the node could take one more replica, or why not.
    #[serde(flatten)]
    pub answer: NodeOutcome,
    /// The message for `answer`.
    pub reason: String,
}

/// Whether a node could take one more replica, or why not.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "verdict", rename_all_fields = "camelCase")]
pub enum NodeOutcome {
    /// The node could take another replica.
    Open,
    /// The node has no free capacity.
    Full,
    /// The node does not match the pod's node selector or node affinity.
    NotAccepted,
    /// The node has a taint that the pod does not tolerate.
    Tainted {
        /// The taint, as `key=value:effect`.
        taint: String,
    },
    /// The node lacks the topology key of a hard constraint.
    MissingKey {
        /// The missing label key.
        topology_key: String,
    },
    /// Another replica would exceed the `maxSkew` of a hard constraint.
    Skewed {
        /// The constraint's topology key.
        topology_key: String,
        /// The node's domain.
        domain: String,
        /// The number of matching pods in the domain.
        count: i64,
        /// The global minimum, from which skew is measured.
        minimum: i64,
        /// The skew that another replica would cause.
        skew: i64,
        /// The constraint's `maxSkew`.
        max_skew: i64,
    },
}

/// The state of one constraint under a plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ConstraintReport {
    /// The label key whose values are the topology domains.
    pub topology_key: String,
    /// `DoNotSchedule` or `ScheduleAnyway`.
    pub when_unsatisfiable: &'static str,
    /// The constraint's `maxSkew`.
    pub max_skew: i64,
    /// The constraint's `minDomains`. With fewer eligible domains, the global minimum is 0.
    pub min_domains: i64,
    /// The number of eligible domains.
    pub counted_domains: usize,
    /// The global minimum, from which skew is measured.
    pub minimum: i64,
    /// The difference between the fullest domain and the global minimum.
    pub skew: i64,
    /// A report for each domain, sorted by label value.
    pub domains: Vec<DomainReport>,
}

/// One domain of a constraint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct DomainReport {
    /// The domain's label value.
    pub value: String,
    /// The number of pods that the constraint counts, including planned replicas.
    pub count: i64,
    /// The planned replicas in the domain.
    pub replicas: u64,
    /// The number of nodes or cells in the domain.
    pub places: usize,
    /// Whether the domain is eligible, that is, included in the global minimum.
    pub counted: bool,
    /// Whether the domain is known but has no nodes yet.
    pub empty: bool,
}

/// Explains a plan.
pub fn explain(
    spread_request: SpreadRequest<'_>,
    plan: &Plan,
    details: NodeDetails<'_>,
) -> Explanation {
    let filter = Filter::beside(spread_request.axes, &plan.replicas);
    let node_results = spread_request
        .order
        .iter()
        .map(|&node| node as usize)
        .map(|node| {
            let response = answer(spread_request, plan, &filter, node);
            let limit = spread_request.capacity[node];
            NodeReport {
                name: details
                    .names
                    .get(node)
                    .copied()
                    .unwrap_or_default()
                    .to_owned(),
                replicas: plan.replicas[node],
                previous: spread_request.previous[node],
                capacity: (limit != u64::MAX).then_some(limit),
                reason: response.to_string(),
                answer: response,
            }
        })
        .collect();
    Explanation {
        replicas: spread_request.replicas,
        unplaced: plan.unplaced,
        places: node_results,
        constraints: spread_request
            .axes
            .all()
            .map(|axis| constraint(spread_request.axes, axis, plan, details))
            .collect(),
    }
}

fn answer(
    spread_request: SpreadRequest<'_>,
    plan: &Plan,
    filter: &Filter<'_>,
    node: usize,
) -> NodeOutcome {
    match &spread_request.exclusions[node] {
        Some(Exclusion::Affinity) => return NodeOutcome::NotAccepted,
        Some(Exclusion::Taint(taint)) => {
            return NodeOutcome::Tainted {
                taint: taint.clone(),
            };
        }
        None => {}
    }
    match filter.verdict(node) {
        FilterResult::UnschedulableAndUnresolvable { axis } => NodeOutcome::MissingKey {
            topology_key: spread_request.axes.hard[axis]
                .constraint
                .topology_key
                .clone(),
        },
        _ if plan.replicas[node] >= spread_request.capacity[node] => NodeOutcome::Full,
        FilterResult::Success => NodeOutcome::Open,
        FilterResult::Unschedulable(violation) => {
            let axis = &spread_request.axes.hard[violation.axis];
            let domain = axis.domains()[node].map(|domain| axis.values()[domain as usize].clone());
            NodeOutcome::Skewed {
                topology_key: axis.constraint.topology_key.clone(),
                domain: domain.unwrap_or_default(),
                count: violation.count,
                minimum: violation.minimum,
                skew: violation.skew,
                max_skew: axis.constraint.max_skew,
            }
        }
    }
}

fn constraint(axes: &Axes, axis: &Axis, plan: &Plan, details: NodeDetails<'_>) -> ConstraintReport {
    let constraint = &axis.constraint;
    let mut domains: Vec<DomainReport> = axis
        .values()
        .iter()
        .map(|value| DomainReport {
            value: value.clone(),
            count: 0,
            replicas: 0,
            places: 0,
            counted: false,
            empty: true,
        })
        .collect();
    let kind = if constraint.hard {
        &axes.hard
    } else {
        &axes.soft
    };
    let needs_all = constraint.hard || axes.need_all_keys;
    for (node, domain) in axis.domains().iter().enumerate() {
        let Some(domain) = domain else { continue };
        let report = &mut domains[*domain as usize];
        let replicas = plan.replicas[node];
        report.replicas += replicas;
        report.places += 1;
        report.empty &= details.empty.get(node).copied().unwrap_or(false);
        let has_all_keys = !needs_all || kind.iter().all(|axis| axis.domains()[node].is_some());
        if has_all_keys && axis.takes_part[node] {
            report.counted = true;
            let copies = if axis.counts_copies { replicas } else { 0 };
            let copies = i64::try_from(copies).unwrap_or(i64::MAX);
            report.count = report
                .count
                .saturating_add(copies.saturating_add(i64::from(axis.pods[node])));
        }
    }
    let counted = || domains.iter().filter(|domain| domain.counted);
    let counted_domains = counted().count();
    let enough = i64::try_from(counted_domains).is_ok_and(|count| count >= constraint.min_domains);
    let minimum = counted()
        .map(|domain| domain.count)
        .min()
        .filter(|_| enough || !constraint.hard)
        .unwrap_or(0);
    let skew = counted()
        .map(|domain| domain.count - minimum)
        .max()
        .unwrap_or(0);
    let known = details
        .known
        .and_then(|known| known.get(&constraint.topology_key));
    for value in known.into_iter().flatten() {
        if !axis.values().contains(value) {
            domains.push(DomainReport {
                value: value.clone(),
                count: 0,
                replicas: 0,
                places: 0,
                counted: false,
                empty: true,
            });
        }
    }
    domains.sort_by(|a, b| a.value.cmp(&b.value));
    ConstraintReport {
        topology_key: constraint.topology_key.clone(),
        when_unsatisfiable: if constraint.hard {
            DO_NOT_SCHEDULE
        } else {
            SCHEDULE_ANYWAY
        },
        max_skew: constraint.max_skew,
        min_domains: constraint.min_domains,
        counted_domains,
        minimum,
        skew,
        domains,
    }
}
