//! `topology.evenkeel.io/v1alpha1` ClusterTopology: what a member's nodes are like, in as few words as placement needs.
//!
//! A cell is a set of nodes that placement cannot tell apart: same reported labels, same taints, cordoned or not. The
//! agent of the cluster writes the object, which has the cluster's name.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Taint;

use crate::{
    cluster::ResourceList,
    field::FieldError,
    wire::{object, wire},
};

/// The node labels that every agent reports, the most telling first: when there are too many cells, the last ones are
/// given up.
pub const NODE_LABELS: [&str; 5] = [
    "topology.kubernetes.io/zone",
    "topology.kubernetes.io/region",
    "kubernetes.io/os",
    "kubernetes.io/arch",
    "node.kubernetes.io/instance-type",
];

/// On a Work: its agent is to report the cells that the pods are in.
pub const REPORT_CELLS_ANNOTATION: &str = "topology.evenkeel.io/report-cells";

/// The most cells that a topology may have.
pub const MOST_CELLS: usize = 128;

object! {
    /// The nodes of a member, in cells.
    ClusterTopology, "clustertopologies" in "topology.evenkeel.io" / "v1alpha1", ClusterResourceScope, ClusterTopologySpec
}

wire! {
    /// What the agent found.
    pub struct ClusterTopologySpec {
        /// The node labels that were looked at. A cell without one of them has nodes without it; of other labels nothing
        /// is known.
        pub node_labels: Vec<String>,
        /// By name.
        pub cells: Vec<Cell>,
        /// Nodes that are in none of the cells, because there would be too many of these.
        pub omitted_nodes: i32,
    }

    /// Nodes that placement cannot tell apart.
    pub struct Cell {
        /// Follows from labels, taints and `unschedulable`.
        pub name: String,
        /// Those of the reported labels that its nodes have.
        pub labels: BTreeMap<String, String>,
        /// Taints that keep pods off, without those that say how a node is doing.
        pub taints: Vec<Taint>,
        /// Its nodes are cordoned.
        pub unschedulable: bool,
        /// How many nodes.
        pub nodes: i32,
        /// How many of them are Ready.
        pub ready: i32,
        /// What the Ready ones have for pods.
        pub allocatable: ResourceList,
        /// What the pods on them ask for; each counts one of `pods`.
        pub requested: ResourceList,
    }
}

/// What is wrong with a topology.
pub fn validate(spec: &ClusterTopologySpec) -> Vec<FieldError> {
    let mut errors = Vec::new();
    if spec.cells.len() > MOST_CELLS {
        errors.push(FieldError::invalid(
            "spec.cells",
            &spec.cells.len().into(),
            &format!("must have at most {MOST_CELLS} items"),
        ));
    }
    for (at, cell) in spec.cells.iter().enumerate().take(MOST_CELLS) {
        let path = format!("spec.cells[{at}].name");
        if cell.name.is_empty() {
            errors.push(FieldError::required(path, ""));
        } else if spec.cells[..at].iter().any(|other| other.name == cell.name) {
            errors.push(FieldError::duplicate(path, &cell.name.as_str().into()));
        }
    }
    errors
}
