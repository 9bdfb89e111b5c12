//! Selection for `spreadByField: cluster`: chooses an allowed number of clusters, with enough capacity if required.

use std::borrow::Cow;

use super::{
    order::{Candidate, Limits, Need},
    select::SelectError,
};

/// Chooses clusters from candidates that are sorted by preference.
///
/// The most preferred clusters are taken first. While their capacity is too small, the least preferred of them is replaced
/// with the remaining cluster that has the most capacity.
pub fn choose<'a>(
    sorted: &[Candidate<'a>],
    limits: Limits,
    need: Need,
) -> Result<Vec<Candidate<'a>>, SelectError> {
    if sorted.len() < limits.min {
        return Err(SelectError::TooFewClusters {
            found: sorted.len(),
            wanted: limits.min,
        });
    }
    let (first, rest) = sorted.split_at(limits.max.min(sorted.len()));
    let mut chosen = first.to_vec();
    let Need::Shares(replicas) = need else {
        return Ok(chosen);
    };
    let mut rest = Cow::Borrowed(rest);
    let mut room = room(&chosen);
    for at in (0..chosen.len()).rev() {
        if room >= replicas {
            break;
        }
        // Iterating in reverse makes `max_by_key` return the most preferred cluster on a tie.
        let roomiest = (0..rest.len())
            .rev()
            .max_by_key(|&other| rest[other].available);
        if let Some(other) = roomiest
            && rest[other].available > chosen[at].available
        {
            room = room - chosen[at].available + rest[other].available;
            std::mem::swap(&mut chosen[at], &mut rest.to_mut()[other]);
        }
    }
    if room < replicas {
        return Err(SelectError::TooLittleRoom {
            clusters: chosen.len(),
            room,
            replicas,
        });
    }
    Ok(chosen)
}

/// Returns the total number of replicas that the candidates can hold.
pub fn room(candidates: &[Candidate<'_>]) -> i64 {
    candidates
        .iter()
        .map(|candidate| candidate.available)
        .fold(0, i64::saturating_add)
}
