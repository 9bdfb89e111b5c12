//! Selection for `spreadByField: cluster`: chooses an allowed number of clusters, with enough capacity if required.

use std::borrow::Cow;

use super::{
    order::{Candidate, CapacityNeed, Limits},
    select::SelectError,
};

/// Chooses clusters from candidates that are sorted by preference.
///
/// The most preferred clusters are taken first. While their capacity is too small, the least preferred of them is replaced
/// with the remaining cluster that has the most capacity.
pub(crate) fn choose<'a>(
    sorted: &[Candidate<'a>],
    limits: Limits,
    need: CapacityNeed,
) -> Result<Vec<Candidate<'a>>, SelectError> {
    if sorted.len() < limits.min {
        return Err(SelectError::TooFewClusters {
            found: sorted.len(),
            wanted: limits.min,
        });
    }
    let (first, rest) = sorted.split_at(limits.max.min(sorted.len()));
    let mut chosen = first.to_vec();
    let CapacityNeed::Shares(replicas) = need else {
        return Ok(chosen);
    };
    let mut rest = Cow::Borrowed(rest);
    let mut capacity_left = total_capacity(&chosen);
    for at in (0..chosen.len()).rev() {
        if capacity_left >= replicas {
            break;
        }
        // Iterating in reverse makes `max_by_key` return the most preferred cluster on a tie.
        let largest = (0..rest.len())
            .rev()
            .max_by_key(|&other| rest[other].available);
        if let Some(other) = largest
            && rest[other].available > chosen[at].available
        {
            capacity_left = capacity_left - chosen[at].available + rest[other].available;
            std::mem::swap(&mut chosen[at], &mut rest.to_mut()[other]);
        }
    }
    if capacity_left < replicas {
        return Err(SelectError::TooLittleRoom {
            clusters: chosen.len(),
            room: capacity_left,
            replicas,
        });
    }
    Ok(chosen)
}

/// Returns the total number of replicas that the candidates can hold.
pub(crate) fn total_capacity(candidates: &[Candidate<'_>]) -> i64 {
    candidates
        .iter()
        .map(|candidate| candidate.available)
        .fold(0, i64::saturating_add)
}
