//! A backtracking search for cases in which greedy placement gets stuck.
//!
//! Placing replicas one by one on the best node can reach a state in which no node satisfies all hard constraints, although a
//! valid placement exists. The search looks for any placement of all replicas, starting near the greedy result. It is
//! exhaustive for small inputs and gives up quickly on large ones.

use super::{axis::Axes, filter::Filter, plan::SpreadRequest};

/// The number of domain visits after which the search gives up, which takes tens of milliseconds.
const MAX_WORK: u64 = 1 << 21;

/// The search is skipped if there are more candidate nodes than this.
const MAX_NODES: usize = 512;

/// The search state of one hard constraint.
struct ConstraintState {
    /// The pod count of each domain; `None` if the domain is not eligible.
    counts: Vec<Option<i64>>,
    /// The pods that undecided nodes can still add to each domain.
    potential: Vec<i64>,
    /// The number of nodes in each domain that received replicas.
    receivers: Vec<u32>,
    /// The most that a count may exceed the global minimum: `maxSkew`, minus 1 if the pod matches but is not counted.
    max_above_minimum: i64,
    /// Whether `minDomains` is not met, so that the global minimum is always 0.
    no_minimum: bool,
    counts_copies: bool,
}

struct Search<'a> {
    axes: &'a Axes,
    bounds: Vec<ConstraintState>,
    /// The nodes that can receive replicas, in tie-break order.
    open: Vec<usize>,
    free_capacity: Vec<u64>,
    /// Suffix sums: the free capacity of all nodes from each position in `open` onward.
    remaining_capacity: Vec<u64>,
    /// The replicas that greedy placement put on each node in `open`.
    greedy: Vec<u64>,
    replicas: Vec<u64>,
    work: u64,
}

/// Places all `left` replicas in addition to those `staying`, starting near the `greedy` result. Returns `None` if there is
/// no solution or the work limit is reached.
pub(super) fn place_all(
    spread_request: SpreadRequest<'_>,
    staying: &[u64],
    greedy: &[u64],
    left: u64,
) -> Option<Vec<u64>> {
    if spread_request.axes.hard.len() < 2 {
        // Greedy placement cannot get stuck under a single constraint.
        return None;
    }
    let filter = Filter::beside(spread_request.axes, staying);
    let free_capacity = |node: usize| match spread_request.limit(node) {
        u64::MAX => left,
        limit => (limit - staying[node]).min(left),
    };
    let has_keys = |node: usize| {
        let mut hard = spread_request.axes.hard.iter();
        hard.all(|axis| axis.domains()[node].is_some())
    };
    let open: Vec<usize> = spread_request
        .order
        .iter()
        .map(|&node| node as usize)
        .filter(|&node| free_capacity(node) > 0 && has_keys(node))
        .collect();
    if open.len() > MAX_NODES {
        return None;
    }
    let mut remaining_capacity = vec![0_u64; open.len() + 1];
    for at in (0..open.len()).rev() {
        remaining_capacity[at] = remaining_capacity[at + 1].saturating_add(free_capacity(open[at]));
    }
    let bounds = spread_request
        .axes
        .hard
        .iter()
        .enumerate()
        .map(|(index, axis)| {
            let counts = filter.table(index).counts.clone();
            let domains = counts.iter().flatten().count();
            let mut potential = vec![0_i64; counts.len()];
            for &node in &open {
                if let Some(domain) = axis.domains()[node]
                    && axis.counts_copies
                    && axis.takes_part[node]
                {
                    let more = i64::try_from(free_capacity(node)).unwrap_or(i64::MAX);
                    let of = &mut potential[domain as usize];
                    *of = of.saturating_add(more);
                }
            }
            ConstraintState {
                receivers: vec![0; counts.len()],
                counts,
                potential,
                max_above_minimum: axis.constraint.max_skew + i64::from(axis.counts_copies)
                    - axis.own,
                no_minimum: i64::try_from(domains).is_ok_and(|d| d < axis.constraint.min_domains),
                counts_copies: axis.counts_copies,
            }
        });
    let mut search = Search {
        axes: spread_request.axes,
        bounds: bounds.collect(),
        free_capacity: open.iter().map(|&node| free_capacity(node)).collect(),
        greedy: open.iter().map(|&node| greedy[node]).collect(),
        open,
        remaining_capacity,
        replicas: staying.to_vec(),
        work: 0,
    };
    search.extend(0, left, staying).then_some(search.replicas)
}

impl Search<'_> {
    /// Assigns replicas to the nodes from position `at` onward. Returns whether all `left` replicas were placed.
    fn extend(&mut self, at: usize, left: u64, staying: &[u64]) -> bool {
        if at == self.open.len() {
            return left == 0 && self.is_allowed(staying);
        }
        let most = self.free_capacity[at].min(left);
        let least = left.saturating_sub(self.remaining_capacity[at + 1]);
        let greedy = self.greedy[at];
        for value in values_by_distance(greedy.clamp(least.min(most), most), least, most) {
            if self.work > MAX_WORK {
                return false;
            }
            self.assign(at, value, 1);
            if self.can_still_succeed() && self.extend(at + 1, left - value, staying) {
                return true;
            }
            self.assign(at, value, -1);
        }
        false
    }

    /// Assigns `value` replicas to a node, or undoes that if `sign` is negative.
    fn assign(&mut self, at: usize, value: u64, sign: i64) {
        let node = self.open[at];
        let free_capacity = i64::try_from(self.free_capacity[at]).unwrap_or(i64::MAX);
        let more = i64::try_from(value).unwrap_or(i64::MAX);
        for (axis, bound) in self.axes.hard.iter().zip(&mut self.bounds) {
            let Some(domain) = axis.domains()[node] else {
                continue;
            };
            let domain = domain as usize;
            if bound.counts_copies && axis.takes_part[node] {
                bound.potential[domain] -= sign * free_capacity;
                if let Some(count) = &mut bound.counts[domain] {
                    *count += sign * more;
                }
            }
            if value > 0 {
                let of = &mut bound.receivers[domain];
                *of = of.saturating_add_signed(if sign > 0 { 1 } else { -1 });
            }
        }
        if sign > 0 {
            self.replicas[node] += value;
        } else {
            self.replicas[node] -= value;
        }
    }

    /// Returns false if some domain already exceeds `maxSkew` for the highest global minimum that is still reachable.
    fn can_still_succeed(&mut self) -> bool {
        self.bounds.iter().all(|bound| {
            self.work += bound.counts.len() as u64 + 1;
            let reach = bound.counts.iter().zip(&bound.potential);
            let reachable = reach.filter_map(|(count, more)| Some((*count)?.saturating_add(*more)));
            let minimum = reachable.min().filter(|_| !bound.no_minimum).unwrap_or(0);
            bound
                .counts
                .iter()
                .zip(&bound.receivers)
                .all(|(count, &receivers)| {
                    receivers == 0
                        || count.unwrap_or(0).saturating_sub(minimum) <= bound.max_above_minimum
                })
        })
    }

    fn is_allowed(&self, staying: &[u64]) -> bool {
        let filter = Filter::beside(self.axes, &self.replicas);
        let mut open = self.open.iter();
        open.all(|&node| self.replicas[node] == staying[node] || filter.broken(node).is_none())
    }
}

/// Returns all values from `least` to `most`, in order of distance from `from`.
fn values_by_distance(from: u64, least: u64, most: u64) -> impl Iterator<Item = u64> {
    let span = if least > most { 0 } else { most - least + 1 };
    let width = (from - least.min(from)).max(most - from);
    let both = (0..=width).flat_map(move |by| {
        let down = from.checked_sub(by).filter(|&value| value >= least);
        let up = from
            .checked_add(by)
            .filter(|&value| by > 0 && value <= most);
        [down, up].into_iter().flatten()
    });
    both.filter(move |_| span > 0)
}
