//! Detects a repeating sequence of decisions (a *round*) and applies many repetitions at once.
//!
//! The decisions since a checkpoint repeat if:
//!
//! 1. no node became full during them, or would during the repetition;
//! 2. each depended only on differences of counts (which is not guaranteed, because scores are rounded);
//! 3. the live domains of each soft dimension all changed by the same amount;
//! 4. so did those of each hard dimension, along with its ceiling, or at least every domain's filter result stays the same:
//!    see [`Rounds::uniform_limit`] and [`Rounds::non_uniform_limit`]. When removing replicas, the live domains must all
//!    change by the same amount, and either hold the global minimum throughout or stay above it.

use super::{Direction, dimension::Dimension, engine::Batch};

/// The largest number of decisions in a round.
const MAX_ROUND_LENGTH: usize = 1 << 22;

/// The budget of domain visits that each decision earns for [`Rounds::non_uniform_limit`].
const SCAN_BUDGET_PER_DECISION: u64 = 4;

pub(super) struct Rounds {
    /// The decisions since the checkpoint, as node and replica count.
    decisions: Vec<(usize, u64)>,
    replicas: u64,
    /// The number of decisions without a recurrence after which a new checkpoint is set.
    window: usize,
    initial_window: usize,
    /// The remaining budget of domain visits.
    scan_budget: u64,
    /// The ceiling of each dimension at the checkpoint. `minima` holds its live minimum.
    ceilings: Vec<Option<i64>>,
    minima: Vec<Option<i64>>,
    /// Scratch space for the replicas per node in one round.
    used: Vec<u64>,
}

impl Rounds {
    pub(super) fn new(dims: &[Dimension], classes: usize) -> Self {
        let mut rounds = Self {
            decisions: Vec::new(),
            replicas: 0,
            window: 4 * classes.max(1),
            initial_window: 4 * classes.max(1),
            scan_budget: 0,
            ceilings: Vec::new(),
            minima: Vec::new(),
            used: Vec::new(),
        };
        rounds.save_checkpoint(dims);
        rounds
    }

    fn save_checkpoint(&mut self, dims: &[Dimension]) {
        self.ceilings.clear();
        self.minima.clear();
        self.ceilings.extend(dims.iter().map(ceiling));
        self.minima.extend(dims.iter().map(Dimension::live_minimum));
    }

    fn restart(&mut self, dims: &mut [Dimension]) {
        self.decisions.clear();
        self.replicas = 0;
        for dimension in dims.iter_mut() {
            dimension.recurrence.restart();
        }
        self.save_checkpoint(dims);
    }

    /// Records a decision.
    pub(super) fn record(
        &mut self,
        node: usize,
        replicas: u64,
        by_differences: bool,
        filled: bool,
        dims: &mut [Dimension],
    ) {
        if filled || !by_differences {
            self.restart(dims);
            return;
        }
        if self.decisions.len() >= self.window.min(MAX_ROUND_LENGTH) {
            self.window = self.window.saturating_mul(2);
            self.restart(dims);
            return;
        }
        self.decisions.push((node, replicas));
        self.scan_budget = self.scan_budget.saturating_add(SCAN_BUDGET_PER_DECISION);
        self.replicas += replicas;
    }

    /// Applies as many rounds as possible at once, if the state has recurred. Returns the replicas that remain of `left`.
    pub(super) fn skip(
        &mut self,
        batch: &mut Batch,
        placed: &mut [u64],
        left: u64,
        direction: Direction,
    ) -> u64 {
        if self.decisions.is_empty() || left == 0 {
            return left;
        }
        // A dimension whose domains changed unevenly needs a scan of its domains, which runs only when the budget allows.
        let moved = batch
            .dims
            .iter()
            .filter(|dim| dim.recurrence.common_change().is_none());
        let cost: u64 = moved.map(|dim| dim.domains() as u64).sum();
        if cost > 0 && (direction == Direction::Remove || self.scan_budget < cost) {
            return left;
        }
        self.scan_budget -= cost;
        let mut limit = u64::MAX;
        let mut uniform = true;
        for (dim, dimension) in batch.dims.iter().enumerate() {
            let allowed = match dimension.recurrence.common_change() {
                Some(0) => continue,
                Some(step) => self.uniform_limit(dim, dimension, step, direction),
                None => {
                    uniform = false;
                    match self.non_uniform_limit(dim, dimension) {
                        Some(allowed) => allowed,
                        None => return left,
                    }
                }
            };
            limit = limit.min(allowed);
        }
        limit = limit.min(self.capacity_limit(batch));
        let rounds = limit.min(left / self.replicas);
        if limit == 0 {
            self.restart(&mut batch.dims);
            return left;
        }
        for &(node, replicas) in &self.decisions {
            placed[node] += replicas * rounds;
        }
        let mut left = left - rounds * self.replicas;
        if rounds < limit {
            // The remaining replicas are a prefix of one more round, which is within the limit.
            for &(node, replicas) in &self.decisions {
                let replicas = replicas.min(left);
                placed[node] += replicas;
                left -= replicas;
            }
            return left;
        }
        self.apply(batch, rounds, uniform, direction);
        self.window = self.initial_window;
        self.restart(&mut batch.dims);
        left
    }

    fn apply(&self, batch: &mut Batch, rounds: u64, uniform: bool, direction: Direction) {
        for &(node, replicas) in &self.decisions {
            if batch.free_capacity[node] != u64::MAX {
                batch.free_capacity[node] -= replicas * rounds;
            }
        }
        let rounds = i64::try_from(rounds).unwrap_or(i64::MAX);
        for dimension in &mut batch.dims {
            if let Some(step) = dimension.recurrence.common_change() {
                let change = step * rounds;
                dimension.shift(match direction {
                    Direction::Add => change,
                    Direction::Remove => -change,
                });
            } else {
                let live: Vec<u32> = dimension.live_domains().map(|(domain, _)| domain).collect();
                for domain in live {
                    let step = dimension.recurrence.change_of(domain);
                    dimension.count(domain, step * rounds, direction);
                }
            }
        }
        if !uniform {
            batch.rebuild();
        }
    }

    /// Returns how many rounds can be applied before a node becomes full.
    fn capacity_limit(&mut self, batch: &Batch) -> u64 {
        self.used.resize(batch.free_capacity.len(), 0);
        let mut limit = u64::MAX;
        for &(node, replicas) in &self.decisions {
            if batch.free_capacity[node] != u64::MAX {
                self.used[node] += replicas;
                limit = limit.min((batch.free_capacity[node] - 1) / self.used[node]);
            }
        }
        for &(node, _) in &self.decisions {
            self.used[node] = 0;
        }
        limit
    }

    /// Returns how many rounds a dimension allows whose live domains all changed by `step`.
    fn uniform_limit(
        &self,
        dim: usize,
        dimension: &Dimension,
        step: i64,
        direction: Direction,
    ) -> u64 {
        let rounds = |distance: i64| u64::try_from(distance / step).unwrap_or(0);
        let live = dimension.live_minimum();
        let settled = dimension.settled_minimum().unwrap_or(i64::MAX);
        match direction {
            Direction::Add => {
                let Some(now) = ceiling(dimension) else {
                    return u64::MAX;
                };
                if dimension.has_minimum()
                    && let Some(live) = live
                    && live <= settled
                {
                    let moving = if settled == i64::MAX {
                        u64::MAX
                    } else {
                        rounds(settled - live)
                    };
                    if moving > 0 {
                        return moving;
                    }
                }
                if self.ceilings[dim] != Some(now) {
                    return 0;
                }
                let most = dimension.live_domains().map(|(_, level)| level).max();
                most.map_or(0, |most| rounds(now - dimension.base() - most))
            }
            Direction::Remove => {
                if !dimension.has_minimum() {
                    return u64::MAX;
                }
                // When removing, live domains that held the minimum at the checkpoint keep holding it.
                if self.minima[dim].is_some_and(|before| before <= settled) {
                    return u64::MAX;
                }
                live.map_or(u64::MAX, |live| rounds(live - settled - 1))
            }
        }
    }

    /// Returns how many rounds a hard dimension allows whose domains changed unevenly while replicas were added. Returns
    /// `None` if the filter result of some domain was not constant.
    ///
    /// Suppose that per round a domain's count grows by `step` and the ceiling by `rise`. Neither ever falls, so a bound
    /// that holds at the start and the end of a round holds throughout. A domain's filter results are the same in each round
    /// if `step` equals `rise`, if its highest count is within the lowest ceiling, or if its lowest count is above the
    /// highest ceiling. The ceiling rises equally in each round if `rise` is 0 (an unchanged domain then holds the minimum),
    /// or if domains that grow by `rise` hold the minimum throughout.
    fn non_uniform_limit(&self, dim: usize, dimension: &Dimension) -> Option<u64> {
        let (first, last) = (self.ceilings[dim]?, ceiling(dimension)?);
        let rise = last - first;
        let rounds = |distance: i64, by: i64| u64::try_from(distance / by).unwrap_or(0);
        let domains = || {
            dimension.live_domains().map(|(domain, level)| {
                let step = dimension.recurrence.change_of(domain);
                (domain, level + dimension.base(), step)
            })
        };
        let mut limit = u64::MAX;
        for (_, count, step) in domains().filter(|&(_, _, step)| step != rise) {
            let before = count - step;
            if count <= first {
                if step > rise {
                    limit = limit.min(rounds(first - count, step - rise));
                }
            } else if before > last {
                if step < rise {
                    limit = limit.min(rounds(before - last - 1, rise - step));
                }
            } else {
                return None;
            }
        }
        if rise == 0 {
            return Some(limit);
        }
        let table = || domains().filter(|&(domain, _, _)| dimension.is_eligible(domain));
        let holds = table()
            .filter(|&(_, _, step)| step == rise)
            .map(|(_, count, _)| count)
            .min()?;
        let others = table()
            .filter(|&(_, _, step)| step != rise)
            .map(|(_, count, step)| (count - step, step));
        for (before, step) in others.chain(dimension.settled_minimum().map(|least| (least, 0))) {
            if before < holds {
                return None;
            }
            if step < rise {
                limit = limit.min(rounds(before - holds, rise - step));
            }
        }
        Some(limit)
    }
}

/// Returns the highest absolute count at which a node passes a hard dimension.
fn ceiling(dimension: &Dimension) -> Option<i64> {
    Some(dimension.ceiling()? + dimension.base())
}
