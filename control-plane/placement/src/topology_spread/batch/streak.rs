//! Computes how many consecutive replicas go to the same class, and whether only differences of counts decided.

use std::cmp::Ordering;

use super::{
    Direction,
    buckets::{Buckets, NO_LEVEL},
    classes::Classes,
    dimension::{Dimension, Role},
    order::{Candidate, Chooser},
};
use crate::topology_spread::score::{rounded, term};

/// Score sums that differ by more than this always differ after rounding. The margin above 1 covers the floating-point
/// error of sums up to [`MAX_EXACT_SUM`].
const MIN_SCORE_GAP: f64 = 1.001;

/// The largest sum that is precise enough for [`MIN_SCORE_GAP`].
const MAX_EXACT_SUM: f64 = (1_u64 << 38) as f64;

impl Chooser {
    /// Returns for how many consecutive replicas the best candidate stays the best. During that streak only its own counts
    /// change, and other candidates can only get worse.
    pub(super) fn streak_length(
        &self,
        best: usize,
        second: Option<usize>,
        dims: &[Dimension],
        classes: &Classes,
        buckets: &Buckets,
    ) -> u64 {
        let Candidate { class, bucket, .. } = self.candidates[best];
        let mut max_streak = u64::MAX;
        let mut moves = false;
        for (dim, position) in classes.positions(class).iter().enumerate() {
            if !position.adds {
                continue;
            }
            let dimension = &dims[dim];
            moves |= position.reads;
            match self.direction {
                Direction::Add => {
                    if let Some(ceiling) = dimension.ceiling() {
                        if dimension.is_sole_minimum(position.domain) {
                            return 1;
                        }
                        let headroom = ceiling - dimension.level(position.domain) + 1;
                        max_streak = max_streak.min(u64::try_from(headroom).unwrap_or(1));
                    }
                }
                Direction::Remove => {
                    let above =
                        dimension.level(position.domain) + dimension.base() - dimension.minimum();
                    if dimension.has_minimum() && dimension.is_eligible(position.domain) {
                        max_streak = max_streak.min(u64::try_from(above).unwrap_or(1).max(1));
                    }
                }
            }
        }
        let ordered = match self.direction {
            Direction::Add => self.soft.iter().any(|&dim| {
                let position = classes.position(class, dim);
                position.adds && position.reads
            }),
            Direction::Remove => moves,
        };
        if !ordered || max_streak == 1 {
            return max_streak.max(1);
        }
        if buckets.bucket(bucket).classes > 1 {
            return 1;
        }
        let Some(second) = second else {
            return max_streak;
        };
        // Whether the best candidate still wins after it has received `after` replicas.
        let stays = |after: u64| self.beats(best, second, after, dims, classes);
        if !stays(1) {
            return 1;
        }
        let (mut low, mut high) = (1, max_streak - 1);
        while low < high {
            let middle = low + (high - low).div_ceil(2);
            if stays(middle) {
                low = middle;
            } else {
                high = middle - 1;
            }
        }
        low + 1
    }

    fn beats(
        &self,
        best: usize,
        second: usize,
        after: u64,
        dims: &[Dimension],
        classes: &Classes,
    ) -> bool {
        // The bound is far above any real count. Beyond it, the floating-point sum would lose precision.
        let Some(after) = i64::try_from(after).ok().filter(|&after| after < 1 << 40) else {
            return false;
        };
        let candidate = &self.candidates[best];
        let positions = classes.positions(candidate.class);
        match self.direction {
            Direction::Add => {
                let mut sum = 0.0;
                for (&dim, &level) in self.soft.iter().zip(self.levels_of(best)) {
                    if let Role::Soft { max_skew, .. } = dims[dim].role
                        && level != NO_LEVEL
                    {
                        let more = if positions[dim].adds { after } else { 0 };
                        sum += term(level + dims[dim].base() + more, self.weights[dim], max_skew);
                    }
                }
                let other = &self.candidates[second];
                ((rounded(sum), 0), candidate.rank) < (other.cost, other.rank)
            }
            Direction::Remove => {
                let levels: Vec<i64> = self
                    .levels_of(best)
                    .iter()
                    .zip(positions)
                    .map(|(&level, position)| if position.adds { level - after } else { level })
                    .collect();
                self.compare(best, &levels, second) == Ordering::Less
            }
        }
    }

    /// Returns whether only differences of counts decided, so that shifting all soft counts leaves the choice unchanged.
    pub(super) fn by_differences(
        &self,
        best: usize,
        replicas: u64,
        dims: &[Dimension],
        classes: &Classes,
    ) -> bool {
        if self.direction == Direction::Remove || self.soft.is_empty() {
            return true;
        }
        let winner = &self.candidates[best];
        if winner.sum.is_infinite() {
            // No scored node is feasible.
            return true;
        }
        let levels = self.levels_of(best);
        let one = self.soft.len() == 1;
        if !one && replicas > 1 {
            return false;
        }
        let lacks = |level: i64| level == NO_LEVEL;
        debug_assert!(dims.len() >= self.soft.len() && classes.len() > 0);
        (0..self.candidates.len()).all(|at| {
            let other = &self.candidates[at];
            if at == best || other.sum.is_infinite() {
                return true;
            }
            let others = self.levels_of(at);
            let alike = others
                .iter()
                .zip(levels)
                .all(|(&other, &level)| lacks(other) == lacks(level));
            alike
                && (one
                    || others == levels
                    || (other.sum - winner.sum > MIN_SCORE_GAP && other.sum < MAX_EXACT_SUM))
        })
    }
}
