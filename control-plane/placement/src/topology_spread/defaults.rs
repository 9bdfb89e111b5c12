//! Default topology spread constraints, for pods that declare none.

use k8s_openapi::{
    api::core::v1::TopologySpreadConstraint, apimachinery::pkg::apis::meta::v1::LabelSelector,
};

use super::{
    Labels,
    constraint::{Constraint, CountedPods, SCHEDULE_ANYWAY},
};
use crate::selector::Requirements;

/// The source of default constraints (`defaultingType` in kube-scheduler's `PodTopologySpreadArgs`).
#[derive(Clone, Debug)]
pub enum Defaults {
    /// The built-in constraints. Nodes that lack their topology keys are still scored.
    System(Vec<TopologySpreadConstraint>),
    /// A list that the operator configured; it may be empty.
    List(Vec<TopologySpreadConstraint>),
}

/// An empty list of default constraints.
pub static NONE: Defaults = Defaults::List(Vec::new());

impl Default for Defaults {
    /// Returns an empty list of default constraints.
    fn default() -> Self {
        Self::List(Vec::new())
    }
}

impl Defaults {
    /// Returns kube-scheduler's built-in defaults: hostname with maxSkew 3 and zone with maxSkew 5, both soft.
    pub fn kubernetes() -> Self {
        Self::built_in(&[
            ("kubernetes.io/hostname", 3),
            ("topology.kubernetes.io/zone", 5),
        ])
    }

    /// Returns the built-in defaults for a fleet: kube-scheduler's, with the cluster instead of the hostname.
    pub fn fleet() -> Self {
        Self::built_in(&[
            ("topology.evenkeel.io/cluster", 3),
            ("topology.kubernetes.io/zone", 5),
        ])
    }

    fn built_in(constraints: &[(&str, i32)]) -> Self {
        Self::System(
            constraints
                .iter()
                .map(|&(key, max_skew)| TopologySpreadConstraint {
                    max_skew,
                    topology_key: key.to_owned(),
                    when_unsatisfiable: SCHEDULE_ANYWAY.to_owned(),
                    ..TopologySpreadConstraint::default()
                })
                .collect(),
        )
    }

    /// Returns the constraints in declaration order.
    pub fn list(&self) -> &[TopologySpreadConstraint] {
        match self {
            Self::System(list) | Self::List(list) => list,
        }
    }

    /// Returns whether scoring ignores a node that lacks the key of any soft constraint.
    pub(crate) fn need_all_keys(&self) -> bool {
        matches!(self, Self::List(_))
    }
}

/// The objects in a pod's namespace that can select it: Services, and the pod's controller.
#[derive(Clone, Debug, Default)]
pub struct Owners<'a> {
    /// The selectors of the namespace's Services; `None` for a Service without a selector.
    pub services: Vec<Option<&'a Labels>>,
    /// The selector of the controlling ReplicationController.
    pub replication_controller: Option<&'a Labels>,
    /// The selector of the controlling ReplicaSet or StatefulSet.
    pub workload: Option<&'a LabelSelector>,
}

impl Owners<'_> {
    /// Returns the selector for default constraints. It is empty if nothing selects the pod; no defaults apply then.
    pub fn selector(&self, pod_labels: &Labels) -> Requirements {
        // As in kube-scheduler, selectors are merged into a map, so a later value replaces an earlier one for the same key.
        let mut pairs = Labels::new();
        for selector in self.services.iter().flatten() {
            if Requirements::of_pairs(selector.iter()).matches(pod_labels) {
                pairs.extend(
                    selector
                        .iter()
                        .map(|(key, value)| (key.clone(), value.clone())),
                );
            }
        }
        if let Some(selector) = self.replication_controller {
            pairs.extend(
                selector
                    .iter()
                    .map(|(key, value)| (key.clone(), value.clone())),
            );
        }
        let mut requirements = Requirements::of_pairs(&pairs);
        if let Some(selector) = self.workload {
            requirements.and(Requirements::of_selector(selector));
        }
        requirements
    }
}

/// The constraints that apply to a pod: its own if it has any, otherwise the defaults.
#[derive(Clone, Debug, Default)]
pub struct ApplicableConstraints {
    /// The constraints, in declaration order.
    pub constraints: Vec<Constraint>,
    /// Whether a node needs the keys of all soft constraints to be scored. It is false for the built-in defaults.
    pub need_all_keys: bool,
}

impl ApplicableConstraints {
    /// Resolves the pod's `own` constraints or, if there are none, the defaults with the selector from `owners`.
    pub fn new(
        own: &[TopologySpreadConstraint],
        pod_labels: &Labels,
        defaults: &Defaults,
        owners: &Owners<'_>,
    ) -> Self {
        if !own.is_empty() {
            return Self {
                constraints: own
                    .iter()
                    .map(|given| Constraint::new(given, pod_labels))
                    .collect(),
                need_all_keys: true,
            };
        }
        let selector = owners.selector(pod_labels);
        if selector.is_empty() {
            return Self::default();
        }
        Self {
            constraints: defaults
                .list()
                .iter()
                .map(|given| {
                    Constraint::with_counted(given, CountedPods::Matching(selector.clone()))
                })
                .collect(),
            need_all_keys: defaults.need_all_keys(),
        }
    }
}
