//! Topology spread constraints over the clusters of a fleet.
//!
//! They are laid over the cells of the clusters ([`super::cell_capacity`]). A cell has the labels of its nodes and of its cluster,
//! and says where it is: cluster, provider, region and zone.

use std::{
    collections::{BTreeMap, HashMap},
    fmt,
};

use evenkeel_shared::{binding::TargetCluster, placement::Placement, work::CellPods};
use k8s_openapi::api::core::v1::{PodSpec, TopologySpreadConstraint};

use super::{
    Asked,
    cell_capacity::Ground,
    choice::{Choice, Refusal},
    eligible_nodes::Reach,
    explanation::Term,
};
use crate::{
    cluster_spread::order::Candidate,
    division::assign::Demand,
    selector::Requirements,
    topology_spread::{
        Incoming, Labels, Node,
        axis::Axes,
        constraint::{Constraint, Counted},
        defaults::{Applicable, Defaults},
        explain::{Answer, Facts, explain},
        nodes::Places,
        plan::{Plan, PlanError, Wish, plan},
    },
};

/// Which cluster a cell belongs to.
pub const CLUSTER: &str = "topology.evenkeel.io/cluster";
/// Its provider.
pub const PROVIDER: &str = "topology.evenkeel.io/provider";
/// Its region.
pub const REGION: &str = "topology.kubernetes.io/region";
/// Its zone.
pub const ZONE: &str = "topology.kubernetes.io/zone";

/// What is known of a template's pods.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Pod {
    /// Their labels.
    pub labels: Labels,
    /// Constraints of their own; they count when the policy says so.
    pub constraints: Vec<TopologySpreadConstraint>,
    /// A Service, ReplicaSet, StatefulSet or ReplicationController selects them, so that default constraints apply.
    pub selected: bool,
}

/// The constraints that hold for a workload.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Constraints {
    /// In their order.
    pub list: Vec<TopologySpreadConstraint>,
    /// Whether a cell must have the keys of all soft ones to be preferred: not so for built-in defaults.
    pub need_all_keys: bool,
    /// Nobody gave them for this workload.
    pub by_default: bool,
}

/// Why replicas have no place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NoPlace {
    /// How many.
    pub unplaced: u64,
    /// Of how many.
    pub replicas: u64,
    /// Reasons, with how many cells each keeps them off.
    pub reasons: BTreeMap<String, usize>,
    /// It would take too long to find out.
    pub gave_up: bool,
}

/// Reasons that are named.
const NAMED: usize = 4;

impl fmt::Display for NoPlace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            unplaced,
            replicas,
            reasons,
            gave_up,
        } = self;
        write!(f, "{unplaced} of {replicas} replicas have no place")?;
        if *gave_up {
            return f.write_str(": too many constraints, places and replicas at once.");
        }
        let mut separator = ": ";
        for (reason, places) in reasons.iter().take(NAMED) {
            write!(f, "{separator}{places} place(s): {reason}")?;
            separator = ", ";
        }
        if reasons.len() > NAMED {
            write!(f, ", and {} more reasons", reasons.len() - NAMED)?;
        }
        f.write_str(".")
    }
}

/// The constraints that hold for a workload: those of the policy, and, if it says so, those of the template that the
/// policy has none of the same key and action for. Where it says so and there are none at all, the defaults hold, as they
/// do in a cluster for pods without any.
pub fn constraints(placement: &Placement, pod: Option<&Pod>, defaults: &Defaults) -> Constraints {
    let mut list = placement.topology_spread_constraints.clone();
    let inherits = pod.filter(|_| placement.inherit_topology_spread_constraints);
    for constraint in inherits.iter().flat_map(|pod| &pod.constraints) {
        let same = |other: &TopologySpreadConstraint| {
            other.topology_key == constraint.topology_key
                && other.when_unsatisfiable == constraint.when_unsatisfiable
        };
        if !list.iter().any(same) {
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

/// The cells of the chosen clusters with the constraints laid over them.
#[derive(Debug)]
pub struct Layout {
    places: Places,
    axes: Axes,
    ground: Ground,
    replicas: u64,
}

impl Layout {
    /// Lays out what is asked for.
    pub fn new(
        demand: Demand<'_>,
        chosen: &[Candidate<'_>],
        constraints: &Constraints,
        asked: &Asked<'_>,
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
        let held: HashMap<&str, &[CellPods]> = asked.held.iter().copied().collect();
        let mut reach = Reach::new(asked.binding.replica_requirements.as_ref());
        let mut ground = Ground::default();
        for candidate in chosen {
            let name = candidate.cluster.name.as_str();
            let own = own.get(name).copied().unwrap_or(0);
            let held = held.get(name).copied().unwrap_or_default();
            let own = u64::try_from(own).unwrap_or(0);
            ground.add(candidate, own, held, &labels, &mut reach);
        }
        let mut places = Places::new(std::mem::take(&mut ground.nodes));
        let none = Pod::default();
        let (pod, spec) = (asked.pod.unwrap_or(&none), PodSpec::default());
        let incoming = Incoming {
            namespace: "",
            labels: &pod.labels,
            spec: &spec,
        };
        let list = constraints.list.iter();
        let applicable = Applicable {
            constraints: list.map(|given| applied(given, &pod.labels)).collect(),
            need_all_keys: constraints.need_all_keys,
        };
        let axes = places.axes_where(
            incoming,
            applicable,
            &[],
            (&ground.accepted, &ground.tolerated),
        );
        Self {
            places,
            axes,
            ground,
            replicas: u64::try_from(demand.replicas).unwrap_or(0),
        }
    }

    /// What the spread engine is asked.
    pub fn wish(&self) -> Wish<'_> {
        Wish {
            axes: &self.axes,
            order: self.places.order(),
            exclusions: &self.ground.exclusions,
            capacity: &self.ground.capacity,
            previous: &self.ground.previous,
            replicas: self.replicas,
        }
    }

    /// The cells, with the labels that the constraints ask about.
    pub fn nodes(&self) -> &[Node] {
        self.places.nodes()
    }

    /// What each cell belongs to and holds.
    pub fn ground(&self) -> &Ground {
        &self.ground
    }
}

/// Spreads replicas over the cells of the chosen clusters. What is placed stays, even if some replicas have no place.
pub fn spread(
    demand: Demand<'_>,
    chosen: &[Candidate<'_>],
    constraints: &Constraints,
    asked: &Asked<'_>,
    told: Option<&mut Term>,
) -> Result<Choice, Refusal> {
    let layout = Layout::new(demand, chosen, constraints, asked);
    let wish = layout.wish();
    let short = |unplaced, reasons, gave_up| NoPlace {
        unplaced,
        replicas: wish.replicas,
        reasons,
        gave_up,
    };
    let plan = match plan(wish) {
        Ok(plan) => plan,
        Err(PlanError::TooMuch(_) | PlanError::Places) => {
            return Err(Refusal::Spread(short(wish.replicas, BTreeMap::new(), true)));
        }
    };
    if let Some(told) = told {
        let reported = Plan {
            replicas: layout.ground.reported(chosen, asked.seen),
            unplaced: 0,
        };
        told.planned = explain(wish, &plan, Facts::default()).constraints;
        told.actual = explain(wish, &reported, Facts::default()).constraints;
    }
    let clusters = targets(chosen, &layout.ground.cluster, &plan.replicas);
    let unplaced = (plan.unplaced > 0).then(|| {
        let mut reasons = BTreeMap::new();
        for place in explain(wish, &plan, Facts::default()).places {
            if place.answer != Answer::Open {
                *reasons.entry(place.reason).or_default() += 1;
            }
        }
        short(plan.unplaced, reasons, false)
    });
    match unplaced {
        Some(unplaced) if clusters.is_empty() => Err(Refusal::Spread(unplaced)),
        short => Ok(Choice { clusters, short }),
    }
}

/// The clusters that replicas in these cells make, sorted by name.
pub(super) fn targets(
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

/// In a policy a constraint without a selector counts the workload's own replicas: a policy is for many workloads, and
/// cannot name the labels of each.
fn applied(given: &TopologySpreadConstraint, labels: &Labels) -> Constraint {
    if given.label_selector.is_some() {
        return Constraint::new(given, labels);
    }
    Constraint::with_counted(given, Counted::Matching(Requirements::default()))
}
