//! Divides a Job's `completions` among clusters in proportion to their shares of its `parallelism`.

use evenkeel_shared::binding::TargetCluster;
use serde_json::Value;

use super::webster::{Party, TieBreak, allocate};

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
