//! ClusterTopology (`topology.evenkeel.io/v1alpha1`): a compact summary of a member's nodes for the scheduler.
//!
//! A cell is a group of nodes that are equivalent for scheduling: they have the same reported labels, taints and cordon
//! state. The cluster's agent writes the object, which has the cluster's name.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Taint;

use crate::{
    capacity::CapacityReport,
    cluster::ResourceList,
    field::FieldError,
    validate::capacity,
    wire::{object, wire},
};

/// The node labels that every agent reports, in order of importance. If there are too many cells, labels are dropped from
/// the end.
pub const NODE_LABELS: [&str; 5] = [
    "topology.kubernetes.io/zone",
    "topology.kubernetes.io/region",
    "kubernetes.io/os",
    "kubernetes.io/arch",
    "node.kubernetes.io/instance-type",
];

/// The annotation on a Work that asks the agent to report which cells the workload's pods run in.
pub const REPORT_CELLS_ANNOTATION: &str = "topology.evenkeel.io/report-cells";

/// The maximum number of cells in a ClusterTopology.
pub const MAX_CELLS: usize = 128;

object! {
    /// ClusterTopology summarizes a cluster's nodes as cells: groups of nodes with the same labels, taints and cordon state.
    ClusterTopology, "clustertopologies" in "topology.evenkeel.io" / "v1alpha1", ClusterResourceScope, ClusterTopologySpec
}

wire! {
    /// The node summary that the agent reports.
    pub struct ClusterTopologySpec {
        /// The keys of the node labels that are reported. If a cell lacks one of these labels, so do its nodes. Nothing is
        /// known about other labels.
        pub node_labels: Vec<String>,
        /// The groups of nodes that are equivalent for scheduling, sorted by name.
        pub cells: Vec<Cell>,
        /// The number of nodes that are in no cell because the limit of 128 cells was reached.
        pub omitted_nodes: i32,
        /// What is free on the Ready nodes and in the ResourceQuotas. Without it, the scheduler estimates from totals.
        pub capacity: Option<CapacityReport>,
    }

    /// A group of nodes with the same reported labels, taints and cordon state.
    pub struct Cell {
        /// The name of the cell, derived from `labels`, `taints` and `unschedulable`.
        pub name: String,
        /// The labels of the nodes, limited to the keys in `nodeLabels`.
        pub labels: BTreeMap<String, String>,
        /// The taints that prevent scheduling on the nodes, excluding taints that reflect node conditions.
        pub taints: Vec<Taint>,
        /// Whether the nodes are cordoned.
        pub unschedulable: bool,
        /// The number of nodes in the cell.
        pub nodes: i32,
        /// The number of Ready nodes in the cell.
        pub ready: i32,
        /// The sum of the allocatable resources of the Ready nodes.
        pub allocatable: ResourceList,
        /// The sum of the requests of the pods on the Ready nodes. Each pod also counts as one of `pods`.
        pub requested: ResourceList,
    }
}

/// Validates the spec of a ClusterTopology.
pub fn validate(spec: &ClusterTopologySpec) -> Vec<FieldError> {
    let mut errors = Vec::new();
    if spec.cells.len() > MAX_CELLS {
        errors.push(FieldError::invalid(
            "spec.cells",
            &spec.cells.len().into(),
            &format!("must have at most {MAX_CELLS} items"),
        ));
    }
    for (at, cell) in spec.cells.iter().enumerate().take(MAX_CELLS) {
        let field = |name: &str| format!("spec.cells[{at}].{name}");
        errors.extend(capacity::count(
            field("nodes"),
            cell.nodes.into(),
            capacity::MAX_NODES,
        ));
        errors.extend(capacity::count(
            field("ready"),
            cell.ready.into(),
            capacity::MAX_NODES,
        ));
        errors.extend(capacity::allocatable(
            &field("allocatable"),
            &cell.allocatable,
        ));
        errors.extend(capacity::non_negative(&field("requested"), &cell.requested));
        let path = field("name");
        if cell.name.is_empty() {
            errors.push(FieldError::required(path, ""));
        } else if spec.cells[..at].iter().any(|other| other.name == cell.name) {
            errors.push(FieldError::duplicate(path, &cell.name.as_str().into()));
        }
    }
    errors
}
