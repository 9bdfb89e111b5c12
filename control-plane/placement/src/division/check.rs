//! Invariants of replica division, verified from the result alone.

use evenkeel_shared::binding::TargetCluster;

use super::assign::{Candidate, DivisionRequest, Method, method};

/// An invariant that a division violates.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DivisionViolation {
    /// The clusters are not sorted by name, or one appears twice.
    #[error("cluster {0:?} is listed twice or is not sorted by name")]
    Order(String),
    /// A target cluster is not among the candidates.
    #[error("{0:?} is not a candidate")]
    Stranger(String),
    /// Divided replicas do not add up to the desired count, or a cluster does not get all duplicated replicas.
    #[error("{found} replicas instead of {wanted}")]
    Total {
        /// The assigned replicas.
        found: i64,
        /// The desired replicas.
        wanted: i64,
    },
    /// A cluster got more replicas than it can hold.
    #[error("{cluster:?} got {replicas} replicas but has capacity for {room}")]
    Capacity {
        /// The cluster's name.
        cluster: String,
        /// The assigned replicas.
        replicas: i64,
        /// The cluster's current replicas of this workload plus its free capacity.
        room: i64,
    },
}

/// Verifies a division:
///
/// 1. It is sorted by name, and every cluster is a candidate.
/// 2. With duplication every cluster has all replicas; otherwise the replicas add up to the desired count.
/// 3. If the strategy uses capacity, no cluster exceeds its current replicas plus its free capacity.
///
/// # Errors
/// Returns the first [`DivisionViolation`].
pub fn check(
    demand: DivisionRequest<'_>,
    candidates: &[Candidate<'_>],
    clusters: &[TargetCluster],
) -> Result<(), DivisionViolation> {
    let method = method(demand.strategy).ok();
    let duplicated = demand.replicas <= 0 || matches!(method, Some(Method::Duplicated));
    let uses_capacity = !duplicated && !matches!(method, Some(Method::Static(_)));
    let wanted = demand.replicas.max(0);
    let mut total = 0_i64;
    let mut last = None;
    for cluster in clusters {
        if last.replace(cluster.name.as_str()) >= Some(cluster.name.as_str()) {
            return Err(DivisionViolation::Order(cluster.name.clone()));
        }
        let same = |candidate: &&Candidate<'_>| candidate.cluster.name == cluster.name;
        let Some(candidate) = candidates.iter().find(same) else {
            return Err(DivisionViolation::Stranger(cluster.name.clone()));
        };
        let replicas = i64::from(cluster.replicas);
        if duplicated && replicas != wanted {
            return Err(DivisionViolation::Total {
                found: replicas,
                wanted,
            });
        }
        total = total.saturating_add(replicas);
        let had = demand.previous.iter().find(|had| had.name == cluster.name);
        let had = had.map_or(0, |had| i64::from(had.replicas));
        let limit = candidate.allocatable.max(0).saturating_add(had);
        if uses_capacity && replicas > limit {
            return Err(DivisionViolation::Capacity {
                cluster: cluster.name.clone(),
                replicas,
                room: limit,
            });
        }
    }
    if !duplicated && total != wanted {
        return Err(DivisionViolation::Total {
            found: total,
            wanted,
        });
    }
    Ok(())
}
