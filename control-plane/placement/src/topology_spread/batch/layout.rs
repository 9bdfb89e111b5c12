//! Builds the initial dimensions and node positions of a batch from its axes.

use super::{
    Direction,
    dimension::{Dimension, NOWHERE, Position, Role},
};
use crate::topology_spread::axis::{Axes, Axis, DomainId};

/// The dimensions of a batch (hard ones first, in declaration order) and every node's position in each.
pub(super) struct Laid {
    pub dims: Vec<Dimension>,
    /// The positions, indexed by dimension and then by node.
    pub positions: Vec<Vec<Position>>,
    /// Whether each node can be chosen. When adding, it needs all hard topology keys; when removing, every node can.
    pub candidate: Vec<bool>,
    /// Whether each node is scored. Nodes that are not scored are chosen last.
    pub scored: Vec<bool>,
}

/// Builds the layout, counting the `kept` replicas of the workload itself on each node.
pub(super) fn lay(axes: &Axes, places: usize, kept: &[u64], direction: Direction) -> Laid {
    let all_keys = |axes: &[Axis]| -> Vec<bool> {
        let mut all = vec![true; places];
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
        vec![true; places]
    };
    let mut laid = Laid {
        dims: Vec::new(),
        positions: Vec::new(),
        candidate: match direction {
            Direction::Add => eligible.clone(),
            Direction::Remove => vec![true; places],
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
            places
        } else {
            axis.values().len() + 1
        };
        let missing = missing(axis);
        let mut dimension = Dimension::new(role, domains);
        let counted = if constraint.hard {
            &eligible
        } else {
            &laid.scored
        };
        let mut positions = Vec::with_capacity(places);
        for (place, &domain) in axis.domains().iter().enumerate() {
            // Hostname scoring counts a node's own pods, regardless of the node inclusion policies.
            let takes_part = counted[place]
                && if per_node {
                    domain.is_some()
                } else {
                    axis.takes_part[place]
                };
            let at = if per_node {
                u32::try_from(place).unwrap_or(NOWHERE)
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
                let own = i64::try_from(kept[place]).unwrap_or(i64::MAX);
                let own = if adds { own } else { 0 };
                let count = &mut dimension.counts[at as usize];
                *count = count.saturating_add(i64::from(axis.pods[place]).saturating_add(own));
                dimension.in_table[at as usize] = true;
            }
        }
        let table = dimension.in_table.iter().filter(|table| **table).count();
        dimension.enough = i64::try_from(table).is_ok_and(|table| table >= constraint.min_domains);
        laid.dims.push(dimension);
        laid.positions.push(positions);
    }
    laid
}

/// Returns the domain for nodes without the topology key, which are counted together with the empty value.
fn missing(axis: &Axis) -> DomainId {
    let empty = axis.values().iter().position(String::is_empty);
    DomainId::try_from(empty.unwrap_or(axis.values().len())).unwrap_or(NOWHERE)
}
