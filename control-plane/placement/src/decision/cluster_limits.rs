//! Spreads replicas in clusters that admit fewer than their nodes would, because of a quota or a reservation.
//!
//! The spread engine knows only a capacity per cell, so [`super::cell_capacity`] divides such a limit among a cluster's cells in
//! advance. If replicas then stay unplaced, this module offers what is left of each limit in all cells of its cluster.

use super::cell_capacity::CellTable;
use crate::topology_spread::plan::{Plan, SpreadRequest, plan};

/// Places more of the replicas that `placed` leaves unplaced. `unlimited` has the cells of `request` with the capacity of their nodes.
/// Returns the capacity by which the result is explained.
pub(super) fn top_up(
    request: SpreadRequest<'_>,
    unlimited: &CellTable,
    placed: &mut Plan,
) -> Vec<u64> {
    if unlimited.capacity == request.capacity {
        return request.capacity.to_vec();
    }
    let by_cluster = |by_cell: &[u64]| {
        let mut sums = vec![0_u64; unlimited.told.len()];
        for (cluster, count) in unlimited.cluster.iter().zip(by_cell) {
            sums[*cluster] = sums[*cluster].saturating_add(*count);
        }
        sums
    };
    let limits = by_cluster(request.capacity);
    let offered = |replicas: &[u64]| -> Vec<u64> {
        let used = by_cluster(replicas);
        let cells = (unlimited.cluster.iter().zip(&unlimited.capacity)).zip(replicas);
        cells
            .map(|((at, on_nodes), has)| has.saturating_add(limits[*at] - used[*at]).min(*on_nodes))
            .collect()
    };
    let mut step = placed.unplaced;
    while step > 0 {
        let further = SpreadRequest {
            capacity: &offered(&placed.replicas),
            previous: &placed.replicas,
            replicas: request.replicas - placed.unplaced + step,
            ..request
        };
        let Some(next) = plan(further).ok().filter(|next| next.unplaced < step) else {
            break;
        };
        let gained = step - next.unplaced;
        if (by_cluster(&next.replicas).iter().zip(&limits)).any(|(used, limit)| used > limit) {
            // A single replica never exceeds a limit.
            step = gained / 2;
        } else {
            placed.replicas = next.replicas;
            placed.unplaced -= gained;
            step = placed.unplaced.min(gained * 2);
        }
    }
    offered(&placed.replicas)
}
