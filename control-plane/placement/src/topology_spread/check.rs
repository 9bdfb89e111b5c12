//! Invariants of a topology spread plan, verified from the plan alone.

use super::{
    filter::{Filter, FilterResult},
    plan::{Plan, SpreadRequest},
};

/// An invariant that a plan violates. The `place` fields are node indices.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlanViolation {
    /// Placed and unplaced replicas do not add up to the desired count.
    #[error("{found} replicas instead of {wished}")]
    Total {
        /// The sum of placed and unplaced replicas.
        found: u128,
        /// The desired replicas.
        wished: u64,
    },
    /// A node exceeds its capacity.
    #[error("node {place} has {replicas} replicas but capacity for {limit}")]
    Capacity {
        /// The node's index.
        place: usize,
        /// The planned replicas.
        replicas: u64,
        /// The node's capacity.
        limit: u64,
    },
    /// A replica was moved unnecessarily.
    #[error("a replica was moved unnecessarily to or from node {place}")]
    Move {
        /// The node's index.
        place: usize,
    },
    /// A node got a replica in violation of a hard constraint.
    #[error("node {place} got a replica in violation of hard constraint {axis}")]
    Constraint {
        /// The node's index.
        place: usize,
        /// The constraint's index among the hard axes.
        axis: usize,
    },
    /// A replica is unplaced although a node could take it.
    #[error("a replica is unplaced although node {place} could take it")]
    Unplaced {
        /// The node's index.
        place: usize,
    },
}

/// Verifies a plan:
///
/// 1. Placed and unplaced replicas add up to the desired count, and no node exceeds its capacity.
/// 2. Replicas that may stay do stay, except when scaling down, in which case no node gains any.
/// 3. A node that gained a replica has all hard topology keys, and its domains are within `maxSkew` of the global minimum.
/// 4. If replicas are unplaced, no node with free capacity passes the hard constraints.
///
/// # Errors
/// Returns the first [`PlanViolation`].
pub fn check(spread_request: SpreadRequest<'_>, plan: &Plan) -> Result<(), PlanViolation> {
    let placed: u128 = plan
        .replicas
        .iter()
        .map(|&replicas| u128::from(replicas))
        .sum();
    let found = placed + u128::from(plan.unplaced);
    if found != u128::from(spread_request.replicas)
        || plan.replicas.len() != spread_request.order.len()
    {
        return Err(PlanViolation::Total {
            found,
            wished: spread_request.replicas,
        });
    }
    let stay = spread_request.may_stay();
    let staying: u128 = stay.iter().map(|&replicas| u128::from(replicas)).sum();
    let scaling_down = staying > u128::from(spread_request.replicas);
    let filter = Filter::beside(spread_request.axes, &plan.replicas);
    for (node, (&replicas, &stay)) in plan.replicas.iter().zip(&stay).enumerate() {
        let limit = spread_request.limit(node);
        if replicas > limit {
            return Err(PlanViolation::Capacity {
                place: node,
                replicas,
                limit,
            });
        }
        if (scaling_down && replicas > stay) || (!scaling_down && replicas < stay) {
            return Err(PlanViolation::Move { place: node });
        }
        if replicas > stay
            && let Some(axis) = filter.broken(node)
        {
            return Err(PlanViolation::Constraint { place: node, axis });
        }
        if plan.unplaced > 0 && replicas < limit && filter.verdict(node) == FilterResult::Success {
            return Err(PlanViolation::Unplaced { place: node });
        }
    }
    Ok(())
}
