//! Describes the free resources of any number of nodes in a bounded number of rows.
//!
//! A row promises the least that any of its nodes has, so an estimate never counts too much. Each pool starts as one row, and the row
//! whose split recovers the most is split, until all nodes in each row are equal or the limit is reached.

use evenkeel_shared::capacity::MAX_SHARED_ROWS;

struct Group<'a> {
    pool: usize,
    nodes: Vec<&'a [i64]>,
    split: Option<Split>,
}

/// A division of a group into the nodes that have `threshold` of a resource, and those that have less.
#[derive(Clone, Copy)]
struct Split {
    /// The free amount that the division recovers, as a share of the largest node.
    gain: f64,
    resource: usize,
    threshold: i64,
}

impl<'a> Group<'a> {
    fn new(pool: usize, nodes: Vec<&'a [i64]>, largest: &[i64]) -> Self {
        let splits = (0..largest.len()).flat_map(|resource| {
            let mut amounts: Vec<_> = nodes.iter().map(|node| node[resource]).collect();
            amounts.sort_unstable();
            (1..amounts.len()).filter_map(move |at| {
                let above = (amounts[at] as f64 - amounts[0] as f64) * (amounts.len() - at) as f64;
                (amounts[at] > amounts[at - 1]).then(|| Split {
                    gain: above / largest[resource].max(1) as f64,
                    resource,
                    threshold: amounts[at],
                })
            })
        });
        let split = splits.max_by(|a, b| a.gain.total_cmp(&b.gain));
        Self { pool, nodes, split }
    }

    fn row(&self) -> Vec<i64> {
        let mut row = vec![i64::try_from(self.nodes.len()).unwrap_or(i64::MAX)];
        row.extend(fold(&self.nodes, i64::min));
        if self.split.is_some() {
            row.extend(fold(&self.nodes, i64::max));
        }
        row
    }
}

/// Combines the amounts of some nodes, resource by resource.
fn fold(nodes: &[&[i64]], combine: fn(i64, i64) -> i64) -> Vec<i64> {
    let width = nodes.first().map_or(0, |node| node.len());
    (0..width)
        .filter_map(|resource| nodes.iter().map(|node| node[resource]).reduce(combine))
        .collect()
}

/// Returns the rows of each pool, given the free amounts of its nodes.
pub(super) fn summarize(pools: &[Vec<Vec<i64>>]) -> Vec<Vec<Vec<i64>>> {
    let all: Vec<_> = pools.iter().flatten().map(Vec::as_slice).collect();
    let largest = fold(&all, i64::max);
    let mut groups: Vec<_> = (pools.iter().enumerate())
        .filter(|(_, nodes)| !nodes.is_empty())
        .map(|(pool, nodes)| Group::new(pool, nodes.iter().map(Vec::as_slice).collect(), &largest))
        .collect();
    while groups.len() < MAX_SHARED_ROWS {
        let splits = (groups.iter().enumerate()).filter_map(|(at, group)| Some((at, group.split?)));
        let Some((at, split)) = splits.max_by(|a, b| a.1.gain.total_cmp(&b.1.gain)) else {
            break;
        };
        let Group { pool, nodes, .. } = groups.swap_remove(at);
        let (upper, lower) =
            (nodes.into_iter()).partition(|node| node[split.resource] >= split.threshold);
        groups.extend([upper, lower].map(|nodes| Group::new(pool, nodes, &largest)));
    }
    let mut rows = vec![Vec::new(); pools.len()];
    for group in groups {
        rows[group.pool].push(group.row());
    }
    for rows in &mut rows {
        rows.sort();
    }
    rows
}
