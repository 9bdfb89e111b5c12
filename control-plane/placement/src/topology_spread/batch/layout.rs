//! Builds the initial dimensions and node positions of a batch from its axes.

use super::{
    Direction,
    dimension::{Dimension, NO_INDEX, Position, Role},
};
use crate::topology_spread::axis::{Axes, Axis, DomainId};

/// The dimensions of a batch (hard ones first, in declaration order) and every node's position in each.
pub(super) struct BatchLayout {
    pub dims: Vec<Dimension>,
    /// The positions, indexed by dimension and then by node.
    pub positions: Vec<Vec<Position>>,
    /// Whether each node can be chosen. When adding, it needs all hard topology keys; when removing, every node can.
    pub candidate: Vec<bool>,
    /// Whether each node is scored. Nodes that are not scored are chosen last.
    pub scored: Vec<bool>,
}

/// Builds the layout, counting the `kept` replicas of the workload itself on each node.
pub(super) fn build_layout(
    axes: &Axes,
    node_count: usize,
    kept: &[u64],
    direction: Direction,
) -> BatchLayout {
    let all_keys = |axes: &[Axis]| -> Vec<bool> {
        let mut all = vec![true; node_count];
        for axis in axes {
            for (all, domain) in all.iter_mut().zip(axis.domains()) {
                *all &= domain.is_some();
            }
        }
        all
    };
    let eligible = all_keys(&axes.hard);
    let scored = if axes.need_all_keys {
        all_keys(&axes.soft)
    } else {
        vec![true; node_count]
    };
    let mut layout = BatchLayout {
        dims: Vec::new(),
        positions: Vec::new(),
        candidate: match direction {
            Direction::Add => eligible.clone(),
            Direction::Remove => vec![true; node_count],
        },
        scored,
    };
    for axis in axes.hard.iter().chain(&axes.soft) {
        let constraint = &axis.constraint;
        let per_node = !constraint.hard && axis.is_hostname();
        let role = if constraint.hard {
            Role::Hard {
                max_skew: constraint.max_skew,
                own: axis.own,
            }
        } else {
            Role::Soft {
                max_skew: constraint.max_skew,
                per_node,
            }
        };
        let domains = if per_node {
            node_count
        } else {
            axis.values().len() + 1
        };
        let missing = missing_key_domain(axis);
        let mut dimension = Dimension::new(role, domains);
        let counted = if constraint.hard {
            &eligible
        } else {
            &layout.scored
        };
        let mut positions = Vec::with_capacity(node_count);
        for (node, &domain) in axis.domains().iter().enumerate() {
            // Hostname scoring counts a node's own pods, regardless of the node inclusion policies.
            let takes_part = counted[node]
                && if per_node {
                    domain.is_some()
                } else {
                    axis.takes_part[node]
                };
            let at = if per_node {
                u32::try_from(node).unwrap_or(NO_INDEX)
            } else {
                domain.unwrap_or(missing)
            };
            let adds = takes_part && axis.counts_copies;
            positions.push(Position {
                domain: at,
                reads: match direction {
                    Direction::Add => domain.is_some(),
                    Direction::Remove => adds,
                },
                adds,
            });
            if takes_part {
                let own = i64::try_from(kept[node]).unwrap_or(i64::MAX);
                let own = if adds { own } else { 0 };
                let count = &mut dimension.counts[at as usize];
                *count = count.saturating_add(i64::from(axis.pods[node]).saturating_add(own));
                dimension.eligible[at as usize] = true;
            }
        }
        let table = dimension.eligible.iter().filter(|table| **table).count();
        dimension.meets_min_domains =
            i64::try_from(table).is_ok_and(|table| table >= constraint.min_domains);
        layout.dims.push(dimension);
        layout.positions.push(positions);
    }
    layout
}

/// Returns the domain for nodes without the topology key, which are counted together with the empty value.
fn missing_key_domain(axis: &Axis) -> DomainId {
    let empty = axis.values().iter().position(String::is_empty);
    DomainId::try_from(empty.unwrap_or(axis.values().len())).unwrap_or(NO_INDEX)
}
