//! An *axis* is one topology spread constraint resolved against a list of nodes, with domains as dense integers.

use std::sync::Arc;

use super::{
    IncomingPod, Node, PlacedPod,
    constraint::Constraint,
    defaults::ApplicableConstraints,
    nodes::{NodeSet, TopologyKey},
};

/// The topology key for single nodes. A soft constraint with this key scores a node by its own pods.
pub const HOSTNAME: &str = "kubernetes.io/hostname";

/// A topology domain of one axis, as an index into [`TopologyKey::values`].
pub type DomainId = u32;

/// A constraint with each node's domain and pod count. All vectors have one entry per node.
#[derive(Clone, Debug)]
pub struct Axis {
    /// The constraint.
    pub constraint: Constraint,
    /// The domains of the constraint's topology key.
    pub key: Arc<TopologyKey>,
    /// Whether the node is counted, that is, not excluded by `nodeAffinityPolicy` or `nodeTaintsPolicy`.
    pub takes_part: Vec<bool>,
    /// The number of pods on the node that the constraint counts.
    pub pods: Vec<u32>,
    /// 1 if the incoming pod matches the constraint's selector, otherwise 0 (kube-scheduler's `selfMatchNum`).
    pub own: i64,
    /// Whether a replica of the pod is counted once it is placed. This differs from `own` for the selector `{}`.
    pub counts_copies: bool,
}

impl Axis {
    /// Returns whether the topology key is the hostname, so that scoring treats every node as its own domain.
    pub fn is_hostname(&self) -> bool {
        self.constraint.topology_key == HOSTNAME
    }

    /// Returns the domain of each node, or `None` for a node without the topology key.
    pub fn domains(&self) -> &[Option<DomainId>] {
        &self.key.domain
    }

    /// Returns the label value of each domain.
    pub fn values(&self) -> &[String] {
        &self.key.values
    }
}

/// All constraints of one pod, resolved against the nodes. Hard constraints filter nodes and soft constraints score them,
/// independently of each other.
#[derive(Clone, Debug, Default)]
pub struct Axes {
    /// The `DoNotSchedule` constraints, in declaration order.
    pub hard: Vec<Axis>,
    /// The `ScheduleAnyway` constraints, in declaration order.
    pub soft: Vec<Axis>,
    /// Whether scoring ignores a node that lacks the key of any soft constraint.
    pub need_all_keys: bool,
}

impl Axes {
    /// Resolves a pod's constraints against nodes that are used only once. For several pods, use [`NodeSet::axes`].
    pub fn new(
        pod: IncomingPod<'_>,
        applicable: ApplicableConstraints,
        nodes: &[Node],
        placed: &[PlacedPod],
    ) -> Self {
        NodeSet::new(nodes.to_vec()).axes(pod, applicable, placed)
    }

    /// Returns all axes, hard ones first. Batches and explanations use the same order.
    pub fn all(&self) -> impl Iterator<Item = &Axis> {
        self.hard.iter().chain(&self.soft)
    }
}

/// Resolves one constraint. `accepted` and `tolerated` say for each node whether it passes node affinity and taints.
pub(super) fn build_axis(
    constraint: Constraint,
    key: Arc<TopologyKey>,
    pod: IncomingPod<'_>,
    countable: &[&PlacedPod],
    (accepted, tolerated): (&[bool], &[bool]),
) -> Axis {
    let takes_part = accepted
        .iter()
        .zip(tolerated)
        .map(|(accepted, tolerated)| {
            (!constraint.honor_affinity || *accepted) && (!constraint.honor_taints || *tolerated)
        })
        .collect();
    let mut pods = vec![0; key.domain.len()];
    for placed in countable {
        if constraint.counted.counts(&placed.labels) {
            pods[placed.node] += 1;
        }
    }
    Axis {
        takes_part,
        pods,
        own: i64::from(constraint.counted.matches_self(pod.labels)),
        counts_copies: constraint.counted.counts(pod.labels),
        key,
        constraint,
    }
}
