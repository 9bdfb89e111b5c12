//! Kubernetes' pod topology spread, over nodes or over the cells of a fleet.
//!
//! The engine works on labels, taints, counts and capacities, and knows nothing about clusters. It treats a cell (a group of
//! similar nodes) as one node. Its filter results and scores equal those of kube-scheduler 1.36's `PodTopologySpread` plugin,
//! and are tested against recordings of that plugin.
//!
//! - [`affinity`]: node selectors, required node affinity, taints
//! - [`constraint`]: constraints resolved for one pod
//! - [`defaults`]: default constraints, for pods that declare none
//! - [`config`]: the operator's configuration of default constraints
//! - [`nodes`]: a set of nodes, indexed once for many workloads
//! - [`axis`]: one constraint resolved against the nodes
//! - [`filter`]: the Filter phase (hard constraints)
//! - [`score`]: the Score phase (soft constraints)
//! - [`batch`]: placement of many replicas in one call
//! - `search`: backtracking search, for when greedy placement gets stuck
//! - [`plan`]: scaling from the current to the desired replicas
//! - [`check`]: the invariants of a plan
//! - [`explain`]: the explanation of a plan, per node and per domain
//! - [`validate`]: API validation of constraints

pub mod affinity;
pub mod axis;
pub mod batch;
pub mod check;
pub mod config;
pub mod constraint;
pub mod defaults;
pub mod explain;
pub mod filter;
pub mod nodes;
pub mod plan;
pub mod score;
mod search;
pub mod validate;

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{PodSpec, Taint};

/// Labels of an object.
pub type Labels = BTreeMap<String, String>;

/// A node, or a cell of interchangeable nodes. Some public fields of this module call it a `place`.
#[derive(Clone, Debug, Default)]
pub struct Node {
    /// The node's name. Ties go to the name that sorts first, bytewise.
    pub name: String,
    /// The labels that topology keys, node selectors and node affinity read.
    pub labels: Labels,
    /// The node's taints.
    pub taints: Vec<Taint>,
}

/// A pod that is already bound to a node.
#[derive(Clone, Debug)]
pub struct PlacedPod {
    /// The pod's namespace. Only pods in the incoming pod's namespace are counted.
    pub namespace: String,
    /// The labels that the constraints' selectors are matched against.
    pub labels: Labels,
    /// The index of the pod's node.
    pub node: usize,
    /// Whether the pod is being deleted, in which case it is not counted.
    pub terminating: bool,
}

/// The pod being scheduled.
#[derive(Clone, Copy, Debug)]
pub struct IncomingPod<'a> {
    /// The pod's namespace. Only pods in the same namespace are counted.
    pub namespace: &'a str,
    /// The pod's labels, which decide whether it matches its own constraints' selectors.
    pub labels: &'a Labels,
    /// The pod's spec, of which the node selector, affinity and tolerations are read.
    pub spec: &'a PodSpec,
}
