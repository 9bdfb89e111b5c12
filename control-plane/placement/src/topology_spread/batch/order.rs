//! Chooses the class that receives or loses the next replica.

use std::cmp::Ordering;

use super::{
    Direction,
    buckets::{Buckets, NO_LEVEL},
    classes::Classes,
    dimension::{Dimension, Role},
};
use crate::topology_spread::score::{rounded, term};

/// The scratch state for choosing classes, reused between decisions.
pub(super) struct Chooser {
    pub direction: Direction,
    hard: Vec<usize>,
    pub(super) soft: Vec<usize>,
    /// The weight of each soft dimension for the currently feasible nodes. Entries of hard dimensions are unused.
    pub(super) weights: Vec<f64>,
    pub(super) group_passes: Vec<bool>,
    /// The buckets that can be chosen.
    pub(super) candidates: Vec<Candidate>,
    /// The concatenated levels of all candidates: only of soft dimensions when adding, and of all when removing.
    levels: Vec<i64>,
    pub(super) seen: Vec<Vec<u64>>,
    pub(super) generation: u64,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Candidate {
    pub bucket: u32,
    pub rank: u32,
    pub class: u32,
    /// Lower is better. When adding, the rounded raw score; when removing, the hard and soft constraints whose skew grows.
    pub cost: (i64, i64),
    pub sum: f64,
    levels: usize,
}

/// The chosen class, and a lower bound on how many consecutive replicas it is chosen for.
#[derive(Clone, Copy, Debug)]
pub(super) struct Choice {
    pub class: u32,
    pub replicas: u64,
    /// Whether the choice would be the same if all soft counts were shifted equally.
    pub by_differences: bool,
}

impl Chooser {
    pub(super) fn new(direction: Direction, dims: &[Dimension]) -> Self {
        let is_hard = |&dim: &usize| matches!(dims[dim].role, Role::Hard { .. });
        let (hard, soft) = (0..dims.len()).partition(|dim| is_hard(dim));
        Self {
            direction,
            hard,
            soft,
            weights: vec![0.0; dims.len()],
            group_passes: Vec::new(),
            candidates: Vec::new(),
            levels: Vec::new(),
            seen: dims.iter().map(|dim| vec![0; dim.domains()]).collect(),
            generation: 0,
        }
    }

    pub(super) fn choose(
        &mut self,
        dims: &[Dimension],
        classes: &Classes,
        buckets: &mut Buckets,
    ) -> Option<Choice> {
        self.collect_candidates(dims, classes, buckets);
        let best = self.best_candidate(None)?;
        let second = self.best_candidate(Some(best));
        let replicas = self.streak_length(best, second, dims, classes, buckets);
        let by_differences = self.by_differences(best, replicas, dims, classes);
        Some(Choice {
            class: self.candidates[best].class,
            replicas,
            by_differences,
        })
    }

    /// Collects the candidate buckets with their costs.
    fn collect_candidates(&mut self, dims: &[Dimension], classes: &Classes, buckets: &mut Buckets) {
        let adding = self.direction == Direction::Add;
        self.group_passes.clear();
        for group in &buckets.groups {
            let passes = !adding
                || self.hard.iter().all(|&dim| {
                    let position = classes.position(group.representative, dim);
                    buckets.fine[dim].is_some()
                        || dims[dim]
                            .ceiling()
                            .is_none_or(|ceiling| dims[dim].level(position.domain) <= ceiling)
                });
            self.group_passes.push(passes && !group.buckets.is_empty());
        }
        if adding && !self.soft.is_empty() {
            self.update_weights(dims, classes, buckets);
        }
        self.candidates.clear();
        self.levels.clear();
        for group in 0..buckets.groups.len() {
            buckets.work += 1;
            if !self.group_passes[group] {
                continue;
            }
            for at in 0..buckets.groups[group].buckets.len() {
                buckets.work += 1;
                let bucket = buckets.groups[group].buckets[at];
                if adding && !buckets.bucket(bucket).passes {
                    continue;
                }
                let Some((rank, class)) = buckets.first(bucket, classes) else {
                    continue;
                };
                let from = self.levels.len();
                let (cost, sum) = if adding {
                    self.score(dims, classes, buckets, bucket, class)
                } else {
                    self.removal_cost(dims, classes, buckets, bucket, class)
                };
                self.candidates.push(Candidate {
                    bucket,
                    rank,
                    class,
                    cost,
                    sum,
                    levels: from,
                });
            }
        }
    }

    fn level(
        dim: usize,
        dims: &[Dimension],
        classes: &Classes,
        buckets: &Buckets,
        bucket: u32,
        class: u32,
    ) -> i64 {
        if let Some(fine) = buckets.fine[dim] {
            return buckets.bucket(bucket).level(fine);
        }
        let position = classes.position(class, dim);
        if position.reads {
            dims[dim].level(position.domain)
        } else {
            NO_LEVEL
        }
    }

    fn score(
        &mut self,
        dims: &[Dimension],
        classes: &Classes,
        buckets: &Buckets,
        bucket: u32,
        class: u32,
    ) -> ((i64, i64), f64) {
        let mut sum = 0.0;
        for &dim in &self.soft {
            let level = Self::level(dim, dims, classes, buckets, bucket, class);
            self.levels.push(level);
            if let Role::Soft { max_skew, .. } = dims[dim].role
                && level != NO_LEVEL
            {
                sum += term(level + dims[dim].base(), self.weights[dim], max_skew);
            }
        }
        if buckets.bucket(bucket).is_scored() {
            ((rounded(sum), 0), sum)
        } else {
            ((i64::MAX, 0), f64::INFINITY)
        }
    }

    fn removal_cost(
        &mut self,
        dims: &[Dimension],
        classes: &Classes,
        buckets: &Buckets,
        bucket: u32,
        class: u32,
    ) -> ((i64, i64), f64) {
        let mut cost = (0, 0);
        for (dim, dimension) in dims.iter().enumerate() {
            let level = Self::level(dim, dims, classes, buckets, bucket, class);
            self.levels.push(level);
            let least = level != NO_LEVEL
                && dimension.has_minimum()
                && level + dimension.base() <= dimension.minimum();
            if least && matches!(dimension.role, Role::Hard { .. }) {
                cost.0 += 1;
            } else if least {
                cost.1 += 1;
            }
        }
        (cost, 0.0)
    }

    pub(super) fn levels_of(&self, candidate: usize) -> &[i64] {
        let from = self.candidates[candidate].levels;
        let until = self
            .candidates
            .get(candidate + 1)
            .map_or(self.levels.len(), |next| next.levels);
        &self.levels[from..until]
    }

    /// Compares candidates `a` and `b`, using `levels` as the levels of `a`.
    pub(super) fn compare(&self, a: usize, levels: &[i64], b: usize) -> Ordering {
        let (first, second) = (&self.candidates[a], &self.candidates[b]);
        let by_level = || match self.direction {
            Direction::Add => Ordering::Equal,
            Direction::Remove => self.levels_of(b).cmp(levels),
        };
        first
            .cost
            .cmp(&second.cost)
            .then_with(by_level)
            .then(first.rank.cmp(&second.rank))
    }

    fn best_candidate(&self, except: Option<usize>) -> Option<usize> {
        (0..self.candidates.len())
            .filter(|&at| Some(at) != except)
            .reduce(
                |best, at| match self.compare(at, self.levels_of(at), best) {
                    Ordering::Less => at,
                    _ => best,
                },
            )
    }
}
