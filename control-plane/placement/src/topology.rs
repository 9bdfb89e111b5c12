//! The nodes of a cluster, in cells that placement cannot tell apart.

use evenkeel_shared::{
    cluster::ResourceSummary, topology, topology::ClusterTopologySpec, well_known,
};
use k8s_openapi::api::core::v1::Taint;

use crate::{fleet::Resources, topology_spread::Labels};

/// The taint of a cordoned node.
const UNSCHEDULABLE: &str = "node.kubernetes.io/unschedulable";

/// What is known of a cluster's nodes.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Topology {
    /// The node labels that the agent looks at: a node of which it reports none has none.
    pub labels: Vec<String>,
    /// At least one; a cluster without nodes has none.
    pub cells: Vec<Cell>,
}

/// Nodes that are alike, or the nodes that a pool would get.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Cell {
    /// Unique in its cluster.
    pub name: String,
    /// Labels of its nodes, as far as they are known.
    pub labels: Labels,
    /// What keeps pods off.
    pub taints: Vec<Taint>,
    /// What its Ready nodes have free.
    pub resources: Resources,
    /// Whether one of its nodes is Ready.
    pub ready: bool,
    /// There are no nodes yet, and they would come for pods: room for so many, whatever they ask for.
    pub potential: i64,
}

impl Topology {
    /// What an agent reports.
    pub fn of(spec: &ClusterTopologySpec) -> Self {
        Self {
            labels: spec.node_labels.clone(),
            cells: spec.cells.iter().map(Cell::of).collect(),
        }
    }

    /// Whether two are the same but for their room, which changes all the time and moves nothing that has a place.
    pub fn is_alike(&self, other: &Self) -> bool {
        let alike = |(a, b): (&Cell, &Cell)| {
            (&a.name, &a.labels, &a.taints) == (&b.name, &b.labels, &b.taints)
                && (a.ready, a.potential) == (b.ready, b.potential)
        };
        self.labels == other.labels
            && self.cells.len() == other.cells.len()
            && self.cells.iter().zip(&other.cells).all(alike)
    }

    /// Whether nothing is known of a label of this cell's nodes.
    pub fn is_unknown(&self, cell: &Cell, label: &str) -> bool {
        let looked_at = cell.potential == 0 && self.labels.iter().any(|known| known == label);
        !looked_at && !cell.labels.contains_key(label)
    }

    /// Room that nodes would make which are not there yet.
    pub fn potential(&self) -> i64 {
        let each = self.cells.iter().map(|cell| cell.potential);
        each.fold(0, i64::saturating_add)
    }
}

impl Cell {
    fn of(cell: &topology::Cell) -> Self {
        let mut taints = cell.taints.clone();
        if cell.unschedulable {
            taints.push(Taint {
                key: UNSCHEDULABLE.to_owned(),
                effect: well_known::NO_SCHEDULE.to_owned(),
                ..Taint::default()
            });
        }
        let summary = ResourceSummary {
            allocatable: cell.allocatable.clone(),
            allocated: cell.requested.clone(),
            ..ResourceSummary::default()
        };
        Self {
            name: cell.name.clone(),
            labels: cell.labels.clone(),
            taints,
            resources: Resources::new([].into(), &summary),
            ready: cell.ready > 0,
            potential: 0,
        }
    }
}
