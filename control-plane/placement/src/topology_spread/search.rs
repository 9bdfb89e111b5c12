//! A joint solution, where single decisions end in a dead end.
//!
//! One replica after the other, each where it fits best, can use up the only places from which several hard constraints
//! could all go on. The search looks for any way to place all replicas, near to what the single decisions found. It is
//! complete for small cases and gives up soon on large ones.

use super::{axis::Axes, filter::Filter, plan::Wish};

/// How many domains are looked at before the search gives up: some hundredths of a second.
const MOST_WORK: u64 = 1 << 21;

/// With more open places than this the search does not begin.
const MOST_PLACES: usize = 512;

/// One hard constraint.
struct Bound {
    /// Pods by domain, `None` where it does not count.
    counts: Vec<Option<i64>>,
    /// By domain: what open places may still add.
    potential: Vec<i64>,
    /// By domain: places in it that got replicas.
    receivers: Vec<u32>,
    /// What a count may lie above the minimum at most: `maxSkew`, less the pod itself where it is not in the count.
    above: i64,
    /// The minimum is 0 whatever the counts.
    no_minimum: bool,
    counts_copies: bool,
}

struct Search<'a> {
    axes: &'a Axes,
    bounds: Vec<Bound>,
    /// Places that may get replicas, in the order in which ties are broken.
    open: Vec<usize>,
    room: Vec<u64>,
    /// Of the places from each one on, by its position in `open`.
    room_from: Vec<u64>,
    /// What the single decisions put there.
    near: Vec<u64>,
    replicas: Vec<u64>,
    work: u64,
}

/// Places all `left` replicas beside those that stay; `near` is what single decisions made of it. `None`: there is no
/// way, or none was found in time.
pub(super) fn place_all(
    wish: Wish<'_>,
    staying: &[u64],
    near: &[u64],
    left: u64,
) -> Option<Vec<u64>> {
    if wish.axes.hard.len() < 2 {
        // With one constraint there are no dead ends.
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
    /// Whether the places from `at` on can take all that is left.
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

    /// Decides on a place, or takes that back.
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

    /// Whether no domain is too full already for any minimum that can still be reached.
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

/// All values from `least` to `most`, those near to `from` first.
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
