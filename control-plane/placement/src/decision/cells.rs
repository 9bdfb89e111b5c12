//! Applies topology spread constraints across the clusters of a fleet.
//!
//! The unit of placement is a cell: a group of similar nodes in one cluster ([`super::cell_capacity`]). A cell has the labels
//! of its nodes and of its cluster, plus well-known labels for its cluster, provider, region and zone.

use std::{
    collections::{BTreeMap, HashMap},
    fmt,
};

use evenkeel_shared::{binding::TargetCluster, placement::Placement, work::CellPods};
use k8s_openapi::api::core::v1::{PodSpec, TopologySpreadConstraint};

use super::{
    SchedulingRequest,
    cell_capacity::CellTable,
    choice::{Assignment, AssignmentError},
    cluster_limits::top_up,
    eligible_nodes::NodeFilter,
    explanation::TermResult,
};
use crate::{
    cluster_spread::order::Candidate,
    division::assign::DivisionRequest,
    selector::Requirements,
    topology_spread::{
        IncomingPod, Labels, Node,
        axis::Axes,
        constraint::{Constraint, CountedPods},
        defaults::{ApplicableConstraints, Defaults},
        explain::{NodeDetails, NodeOutcome, explain},
        nodes::NodeSet,
        plan::{Plan, PlanError, SpreadRequest, plan},
    },
};

/// The topology key for a cell's cluster.
pub const CLUSTER: &str = "topology.evenkeel.io/cluster";
/// The topology key for a cell's provider.
pub const PROVIDER: &str = "topology.evenkeel.io/provider";
/// The topology key for a cell's region.
pub const REGION: &str = "topology.kubernetes.io/region";
/// The topology key for a cell's zone.
pub const ZONE: &str = "topology.kubernetes.io/zone";

const HOSTNAME: &str = "kubernetes.io/hostname";

/// The parts of a workload's pod template that topology spread reads.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PodTemplateInfo {
    /// The pods' labels.
    pub labels: Labels,
    /// The pods' own constraints. They apply only if the policy sets `inheritTopologySpreadConstraints`.
    pub constraints: Vec<TopologySpreadConstraint>,
    /// Whether a Service, ReplicaSet, StatefulSet or ReplicationController selects the pods, so that defaults can apply.
    pub selected: bool,
}

/// The effective topology spread constraints of a workload.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Constraints {
    /// The constraints, in the order in which they were declared.
    pub list: Vec<TopologySpreadConstraint>,
    /// Whether a cell needs the keys of all soft constraints to be scored. It is false for the built-in defaults.
    pub need_all_keys: bool,
    /// Whether these are default constraints rather than those of the policy or the pod template.
    pub by_default: bool,
}

/// Replicas that cannot be placed under the topology spread constraints, and why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnplacedReplicas {
    /// The number of replicas that cannot be placed.
    pub unplaced: u64,
    /// The desired number of replicas.
    pub replicas: u64,
    /// Each reason, with the number of cells that it rules out.
    pub reasons: BTreeMap<String, usize>,
    /// Whether planning stopped at its work limit.
    pub gave_up: bool,
}

/// The largest number of reasons listed in a message.
const MAX_LISTED_REASONS: usize = 4;

impl fmt::Display for UnplacedReplicas {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            unplaced,
            replicas,
            reasons,
            gave_up,
        } = self;
        write!(
            f,
            "{unplaced} of {replicas} replicas cannot be placed under the topology spread constraints"
        )?;
        if *gave_up {
            return f.write_str(": the scheduler reached its work limit; use fewer constraints, clusters or replicas.");
        }
        let mut separator = ": ";
        for (reason, node_groups) in reasons.iter().take(MAX_LISTED_REASONS) {
            write!(f, "{separator}{node_groups} group(s) of nodes {reason}")?;
            separator = ", ";
        }
        if reasons.len() > MAX_LISTED_REASONS {
            write!(
                f,
                ", and {} more reasons",
                reasons.len() - MAX_LISTED_REASONS
            )?;
        }
        f.write_str(".")
    }
}

/// Returns a workload's effective constraints: those of the policy and, with `inheritTopologySpreadConstraints`, those of the
/// pod template whose `topologyKey` and `whenUnsatisfiable` the policy does not use. If the policy inherits and there are no
/// constraints at all, the defaults apply, as they do in kube-scheduler.
pub(crate) fn constraints(
    placement: &Placement,
    pod: Option<&PodTemplateInfo>,
    defaults: &Defaults,
) -> Constraints {
    let mut list = placement.topology_spread_constraints.clone();
    let inherits = pod.filter(|_| placement.inherit_topology_spread_constraints);
    for constraint in inherits.iter().flat_map(|pod| &pod.constraints) {
        let same = |other: &TopologySpreadConstraint| {
            other.topology_key == constraint.topology_key
                && other.when_unsatisfiable == constraint.when_unsatisfiable
        };
        // A cell is many hosts, so it has no such label. The scheduler of each member spreads its pods over its own.
        if !list.iter().any(same) && constraint.topology_key != HOSTNAME {
            list.push(constraint.clone());
        }
    }
    if list.is_empty() && inherits.is_some_and(|pod| pod.selected) {
        return Constraints {
            list: defaults.list().to_vec(),
            need_all_keys: defaults.need_all_keys(),
            by_default: true,
        };
    }
    Constraints {
        list,
        need_all_keys: true,
        by_default: false,
    }
}

/// The cells of the selected clusters, with the constraints resolved against them.
#[derive(Debug)]
pub(crate) struct CellLayout {
    places: NodeSet,
    axes: Axes,
    cell_table: CellTable,
    replicas: u64,
}

impl CellLayout {
    /// Builds the cells of the selected clusters for a scheduling request.
    pub(crate) fn new(
        demand: DivisionRequest<'_>,
        chosen: &[Candidate<'_>],
        constraints: &Constraints,
        request: &SchedulingRequest<'_>,
    ) -> Self {
        let mut labels: Vec<&str> = constraints
            .list
            .iter()
            .map(|constraint| constraint.topology_key.as_str())
            .collect();
        labels.sort_unstable();
        labels.dedup();
        let own: HashMap<&str, i32> = demand
            .previous
            .iter()
            .map(|target| (target.name.as_str(), target.replicas))
            .collect();
        let held: HashMap<&str, &[CellPods]> = request.held.iter().copied().collect();
        let mut node_filter = NodeFilter::new(request.binding.replica_requirements.as_ref());
        let mut cell_table = CellTable::default();
        for candidate in chosen {
            let name = candidate.cluster.name.as_str();
            let own = own.get(name).copied().unwrap_or(0);
            let held = held.get(name).copied().unwrap_or_default();
            let own = u64::try_from(own).unwrap_or(0);
            cell_table.add(candidate, own, held, &labels, &mut node_filter);
        }
        let mut node_groups = NodeSet::new(std::mem::take(&mut cell_table.nodes));
        let none = PodTemplateInfo::default();
        let (pod, spec) = (request.pod.unwrap_or(&none), PodSpec::default());
        let incoming = IncomingPod {
            namespace: "",
            labels: &pod.labels,
            spec: &spec,
        };
        let list = constraints.list.iter();
        let applicable = ApplicableConstraints {
            constraints: list
                .map(|given| resolve_constraint(given, &pod.labels))
                .collect(),
            need_all_keys: constraints.need_all_keys,
        };
        let axes = node_groups.axes_where(
            incoming,
            applicable,
            &[],
            (&cell_table.accepted, &cell_table.tolerated),
        );
        Self {
            places: node_groups,
            axes,
            cell_table,
            replicas: u64::try_from(demand.replicas).unwrap_or(0),
        }
    }

    /// Returns the request for the topology spread engine.
    pub(crate) fn wish(&self) -> SpreadRequest<'_> {
        SpreadRequest {
            axes: &self.axes,
            order: self.places.order(),
            exclusions: &self.cell_table.exclusions,
            capacity: &self.cell_table.capacity,
            previous: &self.cell_table.previous,
            replicas: self.replicas,
        }
    }

    /// Returns the cells, with the labels that the constraints use.
    pub(crate) fn nodes(&self) -> &[Node] {
        self.places.nodes()
    }

    /// Returns the table with each cell's cluster, replicas and capacity.
    pub(crate) fn ground(&self) -> &CellTable {
        &self.cell_table
    }
}

/// Spreads replicas over the cells of the selected clusters. If only some fit, returns that partial assignment.
pub(crate) fn spread(
    demand: DivisionRequest<'_>,
    chosen: &[Candidate<'_>],
    constraints: &Constraints,
    request: &SchedulingRequest<'_>,
    term_explanation: Option<&mut TermResult>,
) -> Result<Assignment, AssignmentError> {
    let layout = CellLayout::new(demand, chosen, constraints, request);
    let spread_request = layout.wish();
    let short = |unplaced, reasons, gave_up| UnplacedReplicas {
        unplaced,
        replicas: spread_request.replicas,
        reasons,
        gave_up,
    };
    let mut plan = match plan(spread_request) {
        Ok(plan) => plan,
        Err(PlanError::TooMuch(_) | PlanError::Places) => {
            return Err(AssignmentError::Spread(short(
                spread_request.replicas,
                BTreeMap::new(),
                true,
            )));
        }
    };
    let capacity = (plan.unplaced > 0).then(|| {
        let unlimited = |candidate| Candidate {
            available: i64::MAX,
            ..candidate
        };
        // The cells of a cluster without a topology are only assumed, and have no capacity of their own.
        let candidates: Vec<_> = (chosen.iter().copied())
            .map(|one| {
                one.cluster
                    .topology
                    .as_ref()
                    .map_or(one, |_| unlimited(one))
            })
            .collect();
        let on_nodes = CellLayout::new(demand, &candidates, constraints, request).cell_table;
        top_up(spread_request, &on_nodes, &mut plan)
    });
    let spread_request = SpreadRequest {
        capacity: capacity.as_deref().unwrap_or(spread_request.capacity),
        ..spread_request
    };
    if let Some(term_explanation) = term_explanation {
        let reported = Plan {
            replicas: layout.cell_table.reported(chosen, request.seen),
            unplaced: 0,
        };
        term_explanation.planned =
            explain(spread_request, &plan, NodeDetails::default()).constraints;
        term_explanation.actual =
            explain(spread_request, &reported, NodeDetails::default()).constraints;
    }
    let clusters = replicas_per_cluster(chosen, &layout.cell_table.cluster, &plan.replicas);
    let unplaced = (plan.unplaced > 0).then(|| {
        let mut reasons = BTreeMap::new();
        for node in explain(spread_request, &plan, NodeDetails::default()).places {
            if node.answer != NodeOutcome::Open {
                *reasons.entry(node.reason).or_default() += 1;
            }
        }
        short(plan.unplaced, reasons, false)
    });
    match unplaced {
        Some(unplaced) if clusters.is_empty() => Err(AssignmentError::Spread(unplaced)),
        short => Ok(Assignment { clusters, short }),
    }
}

/// Sums replicas per cell into replicas per cluster, sorted by cluster name.
pub(super) fn replicas_per_cluster(
    chosen: &[Candidate<'_>],
    cluster: &[usize],
    replicas: &[u64],
) -> Vec<TargetCluster> {
    let mut clusters: BTreeMap<&str, u64> = BTreeMap::new();
    for (&cluster, &count) in cluster.iter().zip(replicas) {
        *clusters.entry(&chosen[cluster].cluster.name).or_default() += count;
    }
    clusters
        .into_iter()
        .filter(|&(_, count)| count > 0)
        .map(|(name, count)| TargetCluster {
            name: name.to_owned(),
            replicas: i32::try_from(count).unwrap_or(i32::MAX),
            ..TargetCluster::default()
        })
        .collect()
}

/// Resolves a constraint. Unlike in Kubernetes, one without a selector counts the workload's own replicas, because a policy
/// covers many workloads and cannot list the labels of each.
fn resolve_constraint(given: &TopologySpreadConstraint, labels: &Labels) -> Constraint {
    if given.label_selector.is_some() {
        return Constraint::new(given, labels);
    }
    Constraint::with_counted(given, CountedPods::Matching(Requirements::default()))
}
