//! What the planner reads about the order between policies.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_shared::{
    binding::ResourceBinding,
    gates::order::{ORDER_ANNOTATION, PolicyOrder},
};

use crate::objects::binding;

#[derive(Clone, Debug, Default)]
pub struct OrderInputs {
    /// The place of the claiming policy in the order, if it has one.
    pub policy: Option<PolicyOrder>,
    /// Whether other policies depend on that one.
    pub has_dependents: bool,
    /// What keeps the next content out of a cluster, for each cluster that is due to get one.
    pub prerequisites: BTreeMap<String, Prerequisite>,
    /// The Ready clusters that it is leaving, and that still have an object of a policy which depends on its own.
    pub dependents_in: BTreeSet<String>,
}

/// A policy of a `dependsOn` that is not ready in a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Prerequisite {
    pub policy: String,
    /// The object that is in the way, as the dependent's readers may know it.
    pub object: String,
    pub why: Unmet,
}

/// Why a policy is not ready in a cluster. The more lasting causes come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Unmet {
    NoPolicy,
    /// The policy has no object at all.
    Empty,
    /// The policy places no object there.
    NoObject,
    /// The policy places one of its workloads only elsewhere.
    NotPlaced,
    /// A Job was deleted, and had not completed.
    JobLost,
    RolledBack,
    NotCurrent,
    /// A custom resource has no status yet.
    NoStatus,
    NotServing,
    NotHealthy,
    NotComplete,
    /// Its rollout may still take it back there.
    Soaking,
    /// The dependent has just been edited, and an edit of the policy's objects may be on its way.
    JustEdited,
}

impl Unmet {
    /// Returns whether it does not end by itself.
    pub(crate) fn is_lasting(self) -> bool {
        self <= Self::RolledBack
    }
}

/// Returns the place of a binding's policy in the order, if it has one.
pub fn order_of(binding: &ResourceBinding) -> Option<PolicyOrder> {
    serde_json::from_str(binding::annotation(binding, ORDER_ANNOTATION)?).ok()
}
