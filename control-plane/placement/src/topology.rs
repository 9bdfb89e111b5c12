//! A cluster's node topology. A *cell* is a group of nodes that the scheduler treats as interchangeable.

use evenkeel_shared::{
    cluster::ResourceSummary, topology, topology::ClusterTopologySpec, well_known,
};
use k8s_openapi::api::core::v1::Taint;

use crate::{capacity, fleet::Resources, topology_spread::Labels};

/// The taint of a cordoned node.
const UNSCHEDULABLE: &str = "node.kubernetes.io/unschedulable";

/// The reported nodes of a cluster.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Topology {
    /// The node label keys that the agent reports. If a cell lacks one of these, its nodes do not have that label.
    pub labels: Vec<String>,
    /// The cluster's cells; empty only if it has no nodes.
    pub cells: Vec<Cell>,
}

/// A group of nodes with the same reported labels and taints, or the nodes that an autoscaler could add to a pool.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Cell {
    /// The cell's name, unique within its cluster.
    pub name: String,
    /// The known labels of the nodes.
    pub labels: Labels,
    /// The taints of the nodes.
    pub taints: Vec<Taint>,
    /// The free capacity of the Ready nodes.
    pub resources: Resources,
    /// Whether at least one node is Ready.
    pub ready: bool,
    /// For nodes that an autoscaler would add: the number of pods assumed to fit, whatever they request. Otherwise 0.
    pub potential: i64,
}

impl Topology {
    /// Builds the topology from an agent's report.
    pub fn of(spec: &ClusterTopologySpec) -> Self {
        Self {
            labels: spec.node_labels.clone(),
            cells: spec.cells.iter().map(Cell::of).collect(),
        }
    }

    /// Returns whether two topologies are equal except for free capacity, which changes constantly and moves no replicas.
    pub(crate) fn is_alike(&self, other: &Self) -> bool {
        let alike = |(a, b): (&Cell, &Cell)| {
            (&a.name, &a.labels, &a.taints) == (&b.name, &b.labels, &b.taints)
                && (a.ready, a.potential) == (b.ready, b.potential)
        };
        self.labels == other.labels
            && self.cells.len() == other.cells.len()
            && self.cells.iter().zip(&other.cells).all(alike)
    }

    /// Returns whether it is unknown if the cell's nodes have this label.
    pub(crate) fn is_unknown(&self, cell: &Cell, label: &str) -> bool {
        let is_reported = cell.potential == 0 && self.labels.iter().any(|known| known == label);
        !is_reported && !cell.labels.contains_key(label)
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
        let mut resources = Resources::new([].into(), &summary);
        let count = i64::from(cell.ready);
        if count > 0 && cell.labels.contains_key("node.kubernetes.io/instance-type") {
            let each = (cell.allocatable.iter())
                .map(|(name, all)| (name.as_str(), capacity::units(name, *all) / count));
            resources.node_size = Some((each.collect(), count));
        }
        Self {
            name: cell.name.clone(),
            labels: cell.labels.clone(),
            taints,
            resources,
            ready: cell.ready > 0,
            potential: 0,
        }
    }
}
