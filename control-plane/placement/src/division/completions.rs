//! Divides a Job's `completions` among clusters in proportion to their shares of its `parallelism`.

use std::collections::BTreeMap;

use evenkeel_shared::binding::TargetCluster;
use serde_json::Value;

use super::webster::{Party, TieBreak, allocate};
pub use crate::compat::division_completions::*;

/// Returns a Job's `spec.completions`, or `None` if it is not set.
///
/// # Errors
/// Returns [`NotANumber`] if the field is not an integer.
pub fn desired_completions(job: &Value) -> Result<Option<i64>, NotANumber> {
    match job.pointer("/spec/completions") {
        None | Some(Value::Null) => Ok(None),
        Some(number) => number.as_i64().map(Some).ok_or(NotANumber),
    }
}

/// The error for a `spec.completions` that is not an integer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("spec.completions: must be an integer")]
pub struct NotANumber;

/// Returns the completions of each cluster, sorted by name. The UID breaks ties. The result is empty if no cluster has
/// replicas, because there are no weights to divide by.
pub fn divide(completions: i64, clusters: &[TargetCluster], uid: &str) -> Vec<(String, i64)> {
    let mut parties: Vec<_> = clusters
        .iter()
        .map(|cluster| Party {
            name: &cluster.name,
            votes: i64::from(cluster.replicas.max(0)),
            seats: 0,
        })
        .collect();
    if parties.iter().all(|party| party.votes == 0) {
        return Vec::new();
    }
    parties.sort_by_key(|party| party.name);
    allocate(&mut parties, completions, TieBreak::of_uid(uid));
    parties
        .into_iter()
        .map(|party| (party.name.to_owned(), party.seats))
        .collect()
}

/// Like [`divide`], but the clusters in `current_shares` keep their completions, because that field of a Job is immutable.
/// The other clusters divide the remainder. If the current shares exceed the total, or no other cluster can take the
/// remainder, all completions are divided again.
pub fn divide_remainder(
    completions: i64,
    clusters: &[TargetCluster],
    current_shares: &BTreeMap<&str, i64>,
    uid: &str,
) -> Vec<(String, i64)> {
    let (existing, new): (Vec<_>, Vec<_>) = clusters
        .iter()
        .cloned()
        .partition(|cluster| current_shares.contains_key(cluster.name.as_str()));
    let kept = existing.iter().map(|cluster| {
        let share = current_shares[cluster.name.as_str()];
        (cluster.name.clone(), share)
    });
    let mut shares: Vec<_> = kept.collect();
    let taken = shares
        .iter()
        .fold(0_i64, |sum, (_, share)| sum.saturating_add(*share));
    let rest = completions.saturating_sub(taken);
    if rest < 0 || existing.is_empty() {
        return divide(completions, clusters, uid);
    }
    let others = divide(rest, &new, uid);
    if rest > 0 && others.is_empty() {
        return divide(completions, clusters, uid);
    }
    shares.extend(others);
    shares.sort();
    shares
}
