//! Plans the replicas of each node, starting from the current placement.

use super::{
    axis::Axes,
    batch::{Request, WorkLimitExceeded, place, remove},
    check::check,
    nodes::Exclusion,
    search::place_all,
};

/// The input of a plan: the desired replicas, the current placement, and the nodes' capacities.
#[derive(Clone, Copy, Debug)]
pub struct SpreadRequest<'a> {
    /// The constraints resolved against the nodes, counting all pods except this workload's.
    pub axes: &'a Axes,
    /// The node indices in tie-break order.
    pub order: &'a [u32],
    /// For each node, the reason, if any, why it must not have replicas.
    pub exclusions: &'a [Option<Exclusion>],
    /// The replicas of this workload that each node can hold, including its current ones; `u64::MAX` for no limit.
    pub capacity: &'a [u64],
    /// The current replicas of this workload on each node.
    pub previous: &'a [u64],
    /// The desired number of replicas.
    pub replicas: u64,
}

/// The planned placement of a workload's replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The planned replicas on each node.
    pub replicas: Vec<u64>,
    /// The number of replicas that fit on no node. [`super::explain`] gives the reasons.
    pub unplaced: u64,
}

/// The reason why no plan could be made.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    /// The slices of the request do not describe the same nodes.
    #[error("the per-node lists of the request do not describe the same nodes")]
    Places,
    /// Planning reached its work limit.
    #[error(transparent)]
    TooMuch(#[from] WorkLimitExceeded),
}

impl SpreadRequest<'_> {
    /// Returns how many replicas a node can hold, which is 0 if it is excluded.
    pub(crate) fn limit(&self, node: usize) -> u64 {
        match self.exclusions[node] {
            Some(_) => 0,
            None => self.capacity[node],
        }
    }

    /// Returns the current replicas that can stay on each node. Spread constraints never move running replicas: a node
    /// loses them only if it is excluded or its capacity has shrunk.
    pub(crate) fn may_stay(&self) -> Vec<u64> {
        (0..self.order.len())
            .map(|node| self.previous[node].min(self.limit(node)))
            .collect()
    }

    fn is_consistent(&self) -> bool {
        let node_count = self.order.len();
        let mut seen = vec![false; node_count];
        for &node in self.order {
            if let Some(seen) = seen.get_mut(node as usize) {
                *seen = true;
            }
        }
        seen.iter().all(|seen| *seen)
            && [
                self.exclusions.len(),
                self.capacity.len(),
                self.previous.len(),
            ] == [node_count; 3]
            && self.axes.all().all(|axis| {
                [axis.domains().len(), axis.takes_part.len(), axis.pods.len()] == [node_count; 3]
            })
    }
}

/// Plans a placement that moves as few replicas as possible:
///
/// 1. Replicas that can stay do stay (see [`SpreadRequest::may_stay`]).
/// 2. Surplus replicas are removed one by one by the rules of [`remove`], fullest domain first.
/// 3. Missing replicas are placed one by one, as kube-scheduler would place them.
/// 4. If that gets stuck under several hard constraints, a backtracking search tries to place all missing replicas together,
///    and then only those that are still unplaced.
///
/// Planning again from the result gives the same result.
///
/// # Errors
/// Returns a [`PlanError`] if the request is inconsistent or the work limit is reached.
pub fn plan(spread_request: SpreadRequest<'_>) -> Result<Plan, PlanError> {
    if !spread_request.is_consistent() {
        return Err(PlanError::Places);
    }
    let mut replicas = spread_request.may_stay();
    let staying = replicas
        .iter()
        .fold(0_u64, |sum, &staying| sum.saturating_add(staying));
    let request = |capacity, replicas| Request {
        axes: spread_request.axes,
        order: spread_request.order,
        capacity,
        replicas,
    };
    let mut unplaced = 0;
    if staying > spread_request.replicas {
        let removed = remove(
            request(&replicas, staying - spread_request.replicas),
            &replicas,
        )?;
        for (staying, removed) in replicas.iter_mut().zip(removed.replicas) {
            *staying -= removed;
        }
    } else if staying < spread_request.replicas {
        let free_capacity: Vec<u64> = (0..replicas.len())
            .map(|node| match spread_request.limit(node) {
                u64::MAX => u64::MAX,
                limit => limit - replicas[node],
            })
            .collect();
        let left = spread_request.replicas - staying;
        let placed = place(request(&free_capacity, left), &replicas)?;
        unplaced = placed.unplaced;
        let joint = (unplaced > 0)
            .then(|| place_all(spread_request, &replicas, &placed.replicas, left))
            .flatten();
        if let Some(joint) = joint {
            replicas = joint;
            unplaced = 0;
        } else {
            for (staying, placed) in replicas.iter_mut().zip(placed.replicas) {
                *staying += placed;
            }
            // The search gave up or found no solution. Searching for only the unplaced replicas is cheaper, and must happen
            // now because the next plan would do it and so give a different result.
            let no_hint = vec![0; replicas.len()];
            let rest = (0 < unplaced && unplaced < left)
                .then(|| place_all(spread_request, &replicas, &no_hint, unplaced))
                .flatten();
            if let Some(rest) = rest {
                replicas = rest;
                unplaced = 0;
            }
        }
    }
    let plan = Plan { replicas, unplaced };
    debug_assert_eq!(check(spread_request, &plan), Ok(()));
    Ok(plan)
}
