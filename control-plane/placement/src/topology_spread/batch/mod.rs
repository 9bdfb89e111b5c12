//! Batch placement: places many replicas of one pod in one call, with the same result as scheduling them one by one.
//!
//! A single decision picks the feasible node with the best score, breaks ties by the lowest name, and then counts the new
//! replica. For N replicas and M nodes that costs N × M. This module is faster for three reasons:
//!
//! - Nodes that the constraints cannot distinguish form one class, and classes are indexed so that a decision visits only a
//!   few of them.
//! - Consecutive decisions for the same node are made at once.
//! - If all counts equal those of an earlier point except for a common shift, and only differences of counts decided since
//!   then, the same decisions repeat. As many of these rounds as fit are applied at once.
//!
//! Removing replicas works the same way in reverse; see [`remove`].

mod buckets;
mod classes;
mod dimension;
mod distinct;
mod engine;
mod layout;
mod moves;
mod order;
mod recurrence;
mod rounds;
mod streak;
mod weights;

use super::axis::Axes;

/// The input of a batch.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    /// The constraints resolved against the nodes, including the pods that are already placed.
    pub axes: &'a Axes,
    /// The node indices sorted by name, which breaks ties; see [`super::nodes::by_name`].
    pub order: &'a [u32],
    /// How many more replicas fit on each node: 0 if the pod cannot run there, `u64::MAX` for no limit.
    pub capacity: &'a [u64],
    /// The number of replicas to place.
    pub replicas: u64,
}

/// The result of a batch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Placed {
    /// The replicas of this batch on each node.
    pub replicas: Vec<u64>,
    /// The number of replicas that fit on no node.
    pub unplaced: u64,
}

/// The error for a batch that has too many decisions to make one by one, and no repeating pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "reached the work limit after {done} of {replicas} replicas: use fewer constraints, nodes or replicas"
)]
pub struct WorkLimitExceeded {
    /// The number of replicas processed before the limit was reached.
    pub done: u64,
    /// The number of replicas requested.
    pub replicas: u64,
}

/// Whether a batch adds or removes replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Direction {
    Add,
    Remove,
}

/// Places replicas, each on the node that a single decision would pick. `kept` holds the workload's own replicas on each node,
/// which the axes do not include.
///
/// # Errors
/// Returns [`WorkLimitExceeded`] after a fixed amount of work (about ten seconds), far more than a real fleet needs.
pub fn place(request: Request<'_>, kept: &[u64]) -> Result<Placed, WorkLimitExceeded> {
    engine::run(request, kept, Direction::Add)
}

/// Removes replicas one by one. `kept` holds the workload's replicas on each node, which the axes do not include. At most
/// `request.capacity` replicas are removed from a node. Each replica is removed from the node that ranks first by these
/// rules:
///
/// 1. the removal increases the skew of the fewest hard constraints, then of the fewest soft ones (it increases skew if the
///    domain has the fewest pods and `minDomains` is met);
/// 2. the node's domain is the fullest under the first hard constraint, then under the next, then under the soft ones in
///    order; a constraint that does not count the replicas is ignored;
/// 3. the node's name sorts last.
///
/// With a single constraint, skew therefore never grows as long as there is a choice.
///
/// # Errors
/// Fails like [`place`].
pub(crate) fn remove(request: Request<'_>, kept: &[u64]) -> Result<Placed, WorkLimitExceeded> {
    engine::run(request, kept, Direction::Remove)
}
