//! The Score phase: ranks feasible nodes by the soft (`ScheduleAnyway`) constraints.
//!
//! Scores are sums of `f64`, as in kube-scheduler. This is the only part of the plugin whose results depend on floating point.

use super::axis::{Axes, Axis};

/// The best normalised score.
pub(crate) const MAX_SCORE: i64 = 100;

/// The score of one feasible node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Score {
    /// The raw score; lower is better. It is 0 for a node that scoring ignores.
    pub raw: i64,
    /// The score from 0 to [`MAX_SCORE`]; higher is better.
    pub normalised: i64,
}

/// Returns one constraint's contribution to a node's raw score.
pub(crate) fn term(count: i64, weight: f64, max_skew: i64) -> f64 {
    // Round twice, as kube-scheduler does. A fused multiply-add would give different results.
    let product = count as f64 * weight;
    product + (max_skew - 1) as f64
}

/// Returns the weight of a constraint that has this many domains among the scored nodes.
pub(crate) fn weight(domains: usize) -> f64 {
    ((domains + 2) as f64).ln()
}

/// Rounds a sum of terms to the nearest integer, with halves away from zero.
#[expect(
    clippy::cast_possible_truncation,
    reason = "counts and weights keep it far below 2^53"
)]
pub(crate) fn rounded(sum: f64) -> i64 {
    sum.round() as i64
}

/// Scores the nodes whose indices are in `feasible`, in that order. Returns `None` if there is no soft constraint.
pub fn score(axes: &Axes, feasible: &[usize]) -> Option<Vec<Score>> {
    if axes.soft.is_empty() {
        return None;
    }
    let has_all_keys = |node: usize| axes.soft.iter().all(|axis| axis.key.domain[node].is_some());
    let scored = |node: usize| !axes.need_all_keys || has_all_keys(node);
    let listed: Vec<usize> = feasible
        .iter()
        .copied()
        .filter(|&node| scored(node))
        .collect();
    let terms: Vec<Terms<'_>> = axes
        .soft
        .iter()
        .map(|axis| Terms::new(axis, &listed, &scored))
        .collect();
    let raw: Vec<Option<i64>> = feasible
        .iter()
        .map(|&node| {
            scored(node).then(|| rounded(terms.iter().filter_map(|terms| terms.of(node)).sum()))
        })
        .collect();
    let min_raw = raw.iter().flatten().copied().min().unwrap_or(i64::MAX);
    let max_raw = raw.iter().flatten().copied().max().unwrap_or(0);
    let normalise = |raw: Option<i64>| match raw {
        None => Score {
            raw: 0,
            normalised: 0,
        },
        Some(raw) if max_raw == 0 => Score {
            raw,
            normalised: MAX_SCORE,
        },
        Some(raw) => Score {
            raw,
            normalised: MAX_SCORE * (max_raw + min_raw - raw) / max_raw,
        },
    };
    Some(raw.into_iter().map(normalise).collect())
}

/// The weight and domain counts of one soft constraint over the scored nodes.
struct Terms<'a> {
    axis: &'a Axis,
    weight: f64,
    /// The pod count of each domain. The last entry is for nodes without the key, which built-in defaults treat as a domain.
    buckets: Vec<i64>,
}

impl<'a> Terms<'a> {
    fn new(axis: &'a Axis, listed: &[usize], scored: &dyn Fn(usize) -> bool) -> Self {
        if axis.is_hostname() {
            return Self {
                axis,
                weight: weight(listed.len()),
                buckets: Vec::new(),
            };
        }
        let bucket = |node: usize| bucket_of(axis, node);
        let mut buckets: Vec<Option<i64>> = vec![None; axis.key.values.len() + 1];
        for &node in listed {
            buckets[bucket(node)] = Some(0);
        }
        for node in 0..axis.key.domain.len() {
            if scored(node)
                && axis.takes_part[node]
                && let Some(count) = &mut buckets[bucket(node)]
            {
                *count += i64::from(axis.pods[node]);
            }
        }
        let domains = buckets.iter().flatten().count();
        let buckets = buckets.into_iter().map(Option::unwrap_or_default).collect();
        Self {
            axis,
            weight: weight(domains),
            buckets,
        }
    }

    /// Returns the node's term, or `None` if the node lacks the topology key.
    fn of(&self, node: usize) -> Option<f64> {
        self.axis.key.domain[node]?;
        let count = if self.axis.is_hostname() {
            i64::from(self.axis.pods[node])
        } else {
            self.buckets[bucket_of(self.axis, node)]
        };
        Some(term(count, self.weight, self.axis.constraint.max_skew))
    }
}

/// Returns the bucket in which a node's pods are counted: its domain, or the last bucket if its value is missing or empty.
fn bucket_of(axis: &Axis, node: usize) -> usize {
    match axis.key.domain[node] {
        Some(domain) if !axis.key.values[domain as usize].is_empty() => domain as usize,
        _ => axis.key.values.len(),
    }
}
