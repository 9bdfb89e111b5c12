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
    /// What keeps the next content out of a cluster, for each cluster that is due to get one.
    pub prerequisites: BTreeMap<String, Prerequisite>,
    /// The Ready clusters that have a workload of a policy which depends on the template's.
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

/// Why a policy is not ready in a cluster. Up to `NotPlaced`, that does not end by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Unmet {
    NoPolicy,
    /// The policy places no object there.
    NoObject,
    /// The policy places one of its workloads only elsewhere.
    NotPlaced,
    NotCurrent,
    NotHealthy,
    NotComplete,
    /// Its rollout may still take it back there.
    Soaking,
    /// The dependent has just been edited, and an edit of the policy's objects may be on its way.
    JustEdited,
}

/// Returns the place of a binding's policy in the order, if it has one.
pub fn order_of(binding: &ResourceBinding) -> Option<PolicyOrder> {
    serde_json::from_str(binding::annotation(binding, ORDER_ANNOTATION)?).ok()
}
