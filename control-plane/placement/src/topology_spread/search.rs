//! A backtracking search for cases in which greedy placement gets stuck.
//!
//! Placing replicas one by one on the best node can reach a state in which no node satisfies all hard constraints, although a
//! valid placement exists. The search looks for any placement of all replicas, starting near the greedy result. It is
//! exhaustive for small inputs and gives up quickly on large ones.

use super::{axis::Axes, filter::Filter, plan::Wish};

/// The number of domain visits after which the search gives up, which takes tens of milliseconds.
const MOST_WORK: u64 = 1 << 21;

/// The search is skipped if there are more candidate nodes than this.
const MOST_PLACES: usize = 512;

/// The search state of one hard constraint.
struct Bound {
    /// The pod count of each domain; `None` if the domain is not eligible.
    counts: Vec<Option<i64>>,
    /// The pods that undecided nodes can still add to each domain.
    potential: Vec<i64>,
    /// The number of nodes in each domain that received replicas.
    receivers: Vec<u32>,
    /// The most that a count may exceed the global minimum: `maxSkew`, minus 1 if the pod matches but is not counted.
    above: i64,
    /// Whether `minDomains` is not met, so that the global minimum is always 0.
    no_minimum: bool,
    counts_copies: bool,
}

struct Search<'a> {
    axes: &'a Axes,
    bounds: Vec<Bound>,
    /// The nodes that can receive replicas, in tie-break order.
    open: Vec<usize>,
    room: Vec<u64>,
    /// Suffix sums: the free capacity of all nodes from each position in `open` onward.
    room_from: Vec<u64>,
    /// The replicas that greedy placement put on each node in `open`.
    near: Vec<u64>,
    replicas: Vec<u64>,
    work: u64,
}

/// Places all `left` replicas in addition to those `staying`, starting near the `greedy` result. Returns `None` if there is
/// no solution or the work limit is reached.
pub(super) fn place_all(
    wish: Wish<'_>,
    staying: &[u64],
    near: &[u64],
    left: u64,
) -> Option<Vec<u64>> {
    if wish.axes.hard.len() < 2 {
        // Greedy placement cannot get stuck under a single constraint.
        return None;
    }
    let filter = Filter::beside(wish.axes, staying);
    let room = |place: usize| match wish.limit(place) {
        u64::MAX => left,
        limit => (limit - staying[place]).min(left),
    };
    let has_keys = |place: usize| {
        let mut hard = wish.axes.hard.iter();
        hard.all(|axis| axis.domains()[place].is_some())
    };
    let open: Vec<usize> = wish
        .order
        .iter()
        .map(|&place| place as usize)
        .filter(|&place| room(place) > 0 && has_keys(place))
        .collect();
    if open.len() > MOST_PLACES {
        return None;
    }
    let mut room_from = vec![0_u64; open.len() + 1];
    for at in (0..open.len()).rev() {
        room_from[at] = room_from[at + 1].saturating_add(room(open[at]));
    }
    let bounds = wish.axes.hard.iter().enumerate().map(|(index, axis)| {
        let counts = filter.table(index).counts.clone();
        let domains = counts.iter().flatten().count();
        let mut potential = vec![0_i64; counts.len()];
        for &place in &open {
            if let Some(domain) = axis.domains()[place]
                && axis.counts_copies
                && axis.takes_part[place]
            {
                let more = i64::try_from(room(place)).unwrap_or(i64::MAX);
                let of = &mut potential[domain as usize];
                *of = of.saturating_add(more);
            }
        }
        Bound {
            receivers: vec![0; counts.len()],
            counts,
            potential,
            above: axis.constraint.max_skew + i64::from(axis.counts_copies) - axis.own,
            no_minimum: i64::try_from(domains).is_ok_and(|d| d < axis.constraint.min_domains),
            counts_copies: axis.counts_copies,
        }
    });
    let mut search = Search {
        axes: wish.axes,
        bounds: bounds.collect(),
        room: open.iter().map(|&place| room(place)).collect(),
        near: open.iter().map(|&place| near[place]).collect(),
        open,
        room_from,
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
        let most = self.room[at].min(left);
        let least = left.saturating_sub(self.room_from[at + 1]);
        let near = self.near[at];
        for value in outward(near.clamp(least.min(most), most), least, most) {
            if self.work > MOST_WORK {
                return false;
            }
            self.put(at, value, 1);
            if self.may_go_on() && self.extend(at + 1, left - value, staying) {
                return true;
            }
            self.put(at, value, -1);
        }
        false
    }

    /// Assigns `value` replicas to a node, or undoes that if `sign` is negative.
    fn put(&mut self, at: usize, value: u64, sign: i64) {
        let place = self.open[at];
        let room = i64::try_from(self.room[at]).unwrap_or(i64::MAX);
        let more = i64::try_from(value).unwrap_or(i64::MAX);
        for (axis, bound) in self.axes.hard.iter().zip(&mut self.bounds) {
            let Some(domain) = axis.domains()[place] else {
                continue;
            };
            let domain = domain as usize;
            if bound.counts_copies && axis.takes_part[place] {
                bound.potential[domain] -= sign * room;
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
            self.replicas[place] += value;
        } else {
            self.replicas[place] -= value;
        }
    }

    /// Returns false if some domain already exceeds `maxSkew` for the highest global minimum that is still reachable.
    fn may_go_on(&mut self) -> bool {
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
                    receivers == 0 || count.unwrap_or(0).saturating_sub(minimum) <= bound.above
                })
        })
    }

    fn is_allowed(&self, staying: &[u64]) -> bool {
        let filter = Filter::beside(self.axes, &self.replicas);
        let mut open = self.open.iter();
        open.all(|&place| self.replicas[place] == staying[place] || filter.broken(place).is_none())
    }
}

/// Returns all values from `least` to `most`, in order of distance from `from`.
fn outward(from: u64, least: u64, most: u64) -> impl Iterator<Item = u64> {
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
