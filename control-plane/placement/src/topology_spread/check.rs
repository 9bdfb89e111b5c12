//! Invariants of a topology spread plan, verified from the plan alone.

use super::{
    filter::{Filter, Verdict},
    plan::{Plan, Wish},
};

/// An invariant that a plan violates. The `place` fields are node indices.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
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
pub fn check(wish: Wish<'_>, plan: &Plan) -> Result<(), Fault> {
    let placed: u128 = plan
        .replicas
        .iter()
        .map(|&replicas| u128::from(replicas))
        .sum();
    let found = placed + u128::from(plan.unplaced);
    if found != u128::from(wish.replicas) || plan.replicas.len() != wish.order.len() {
        return Err(Fault::Total {
            found,
            wished: wish.replicas,
        });
    }
    let stay = wish.may_stay();
    let staying: u128 = stay.iter().map(|&replicas| u128::from(replicas)).sum();
    let down = staying > u128::from(wish.replicas);
    let filter = Filter::beside(wish.axes, &plan.replicas);
    for (place, (&replicas, &stay)) in plan.replicas.iter().zip(&stay).enumerate() {
        let limit = wish.limit(place);
        if replicas > limit {
            return Err(Fault::Capacity {
                place,
                replicas,
                limit,
            });
        }
        if (down && replicas > stay) || (!down && replicas < stay) {
            return Err(Fault::Move { place });
        }
        if replicas > stay
            && let Some(axis) = filter.broken(place)
        {
            return Err(Fault::Constraint { place, axis });
        }
        if plan.unplaced > 0 && replicas < limit && filter.verdict(place) == Verdict::Success {
            return Err(Fault::Unplaced { place });
        }
    }
    Ok(())
}
