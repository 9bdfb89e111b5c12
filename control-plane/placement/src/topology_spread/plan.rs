//! Plans the replicas of each node, starting from the current placement.

use super::{
    axis::Axes,
    batch::{Request, TooMuch, place_beside, remove},
    check::check,
    nodes::Exclusion,
    search::place_all,
};

/// The input of a plan: the desired replicas, the current placement, and the nodes' capacities.
#[derive(Clone, Copy, Debug)]
pub struct Wish<'a> {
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
    TooMuch(#[from] TooMuch),
}

impl Wish<'_> {
    /// Returns how many replicas a node can hold, which is 0 if it is excluded.
    pub fn limit(&self, place: usize) -> u64 {
        match self.exclusions[place] {
            Some(_) => 0,
            None => self.capacity[place],
        }
    }

    /// Returns the current replicas that can stay on each node. Spread constraints never move running replicas: a node
    /// loses them only if it is excluded or its capacity has shrunk.
    pub fn may_stay(&self) -> Vec<u64> {
        (0..self.order.len())
            .map(|place| self.previous[place].min(self.limit(place)))
            .collect()
    }

    fn is_consistent(&self) -> bool {
        let places = self.order.len();
        let mut seen = vec![false; places];
        for &place in self.order {
            if let Some(seen) = seen.get_mut(place as usize) {
                *seen = true;
            }
        }
        seen.iter().all(|seen| *seen)
            && [
                self.exclusions.len(),
                self.capacity.len(),
                self.previous.len(),
            ] == [places; 3]
            && self.axes.all().all(|axis| {
                [axis.domains().len(), axis.takes_part.len(), axis.pods.len()] == [places; 3]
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
pub fn plan(wish: Wish<'_>) -> Result<Plan, PlanError> {
    if !wish.is_consistent() {
        return Err(PlanError::Places);
    }
    let mut replicas = wish.may_stay();
    let staying = replicas
        .iter()
        .fold(0_u64, |sum, &staying| sum.saturating_add(staying));
    let request = |capacity, replicas| Request {
        axes: wish.axes,
        order: wish.order,
        capacity,
        replicas,
    };
    let mut unplaced = 0;
    if staying > wish.replicas {
        let removed = remove(request(&replicas, staying - wish.replicas), &replicas)?;
        for (staying, removed) in replicas.iter_mut().zip(removed.replicas) {
            *staying -= removed;
        }
    } else if staying < wish.replicas {
        let room: Vec<u64> = (0..replicas.len())
            .map(|place| match wish.limit(place) {
                u64::MAX => u64::MAX,
                limit => limit - replicas[place],
            })
            .collect();
        let left = wish.replicas - staying;
        let placed = place_beside(request(&room, left), &replicas)?;
        unplaced = placed.unplaced;
        let joint = (unplaced > 0)
            .then(|| place_all(wish, &replicas, &placed.replicas, left))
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
            let nowhere = vec![0; replicas.len()];
            let rest = (0 < unplaced && unplaced < left)
                .then(|| place_all(wish, &replicas, &nowhere, unplaced))
                .flatten();
            if let Some(rest) = rest {
                replicas = rest;
                unplaced = 0;
            }
        }
    }
    let plan = Plan { replicas, unplaced };
    debug_assert_eq!(check(wish, &plan), Ok(()));
    Ok(plan)
}
