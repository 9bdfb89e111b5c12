//! Topology spread constraints, with defaults and selectors resolved for one pod.

use k8s_openapi::{
    api::core::v1::TopologySpreadConstraint, apimachinery::pkg::apis::meta::v1::LabelSelector,
};

use super::Labels;
use crate::selector::Requirements;

/// The `whenUnsatisfiable` value of a hard constraint: the pod stays unscheduled rather than violate it.
pub(crate) const DO_NOT_SCHEDULE: &str = "DoNotSchedule";
/// The `whenUnsatisfiable` value of a soft constraint: nodes that reduce skew are preferred.
pub(crate) const SCHEDULE_ANYWAY: &str = "ScheduleAnyway";

/// The pods that a constraint counts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CountedPods {
    /// The constraint has no selector, so no pod matches, not even the incoming one.
    Nothing,
    /// The selector is `{}`. As in kube-scheduler, existing pods are not counted, but the incoming pod matches.
    SelfOnly,
    /// The pods that satisfy these requirements are counted.
    Matching(Requirements),
}

impl CountedPods {
    /// Builds the effective selector. Each key in `matchLabelKeys` that the pod has must equal the pod's value.
    pub(crate) fn new(
        selector: Option<&LabelSelector>,
        match_label_keys: &[String],
        pod_labels: &Labels,
    ) -> Self {
        let Some(selector) = selector else {
            return Self::Nothing;
        };
        let mut requirements = Requirements::of_selector(selector);
        for key in match_label_keys {
            if let Some(value) = pod_labels.get(key) {
                requirements.require_value(key, value);
            }
        }
        if requirements.is_empty() {
            Self::SelfOnly
        } else {
            Self::Matching(requirements)
        }
    }

    /// Returns whether an existing pod with these labels is counted.
    pub(crate) fn counts(&self, labels: &Labels) -> bool {
        match self {
            Self::Nothing | Self::SelfOnly => false,
            Self::Matching(requirements) => requirements.matches(labels),
        }
    }

    /// Returns whether the incoming pod adds one to its domain's count in the skew calculation.
    pub(crate) fn matches_self(&self, labels: &Labels) -> bool {
        match self {
            Self::Nothing => false,
            Self::SelfOnly => true,
            Self::Matching(requirements) => requirements.matches(labels),
        }
    }
}

/// One constraint, with defaults applied to its optional fields.
#[derive(Clone, Debug)]
pub struct Constraint {
    /// The label key whose values are the topology domains.
    pub topology_key: String,
    /// The largest allowed difference between a domain's pod count and the global minimum.
    pub max_skew: i64,
    /// The value of `minDomains`; 1 if unset.
    pub min_domains: i64,
    /// True for `DoNotSchedule`, false for `ScheduleAnyway`.
    pub hard: bool,
    /// The pods that the constraint counts.
    pub counted: CountedPods,
    /// Whether `nodeAffinityPolicy` is `Honor`, which is the default.
    pub honor_affinity: bool,
    /// Whether `nodeTaintsPolicy` is `Honor`. The default is `Ignore`.
    pub honor_taints: bool,
}

impl Constraint {
    /// Resolves a constraint from a pod's spec.
    pub(crate) fn new(given: &TopologySpreadConstraint, pod_labels: &Labels) -> Self {
        let keys = given.match_label_keys.as_deref().unwrap_or_default();
        let counted = CountedPods::new(given.label_selector.as_ref(), keys, pod_labels);
        Self::with_counted(given, counted)
    }

    /// Resolves a constraint with a selector from elsewhere. Default constraints need this, because they have none.
    pub(crate) fn with_counted(given: &TopologySpreadConstraint, counted: CountedPods) -> Self {
        Self {
            topology_key: given.topology_key.clone(),
            max_skew: i64::from(given.max_skew),
            min_domains: given.min_domains.map_or(1, i64::from),
            hard: given.when_unsatisfiable == DO_NOT_SCHEDULE,
            counted,
            honor_affinity: given.node_affinity_policy.as_deref() != Some("Ignore"),
            honor_taints: given.node_taints_policy.as_deref() == Some("Honor"),
        }
    }
}
