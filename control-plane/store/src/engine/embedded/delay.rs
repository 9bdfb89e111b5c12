//! The commit delay: how long the writer lets a batch gather.
//!
//! A commit costs the processor more than the few writes in it. On a fast disk a steady stream of writes would have one for every
//! two or three of them, and keep a core busy with that. Whoever writes alone, or in a short burst, never waits.

use std::time::Duration;

/// So many commits in a row that found the next write waiting are a steady stream.
const STEADY: u8 = 32;
/// A commit of so many transactions is worth its cost.
const WORTHWHILE: usize = 16;
const LONGEST: Duration = Duration::from_millis(5);

/// See the [module](self).
#[derive(Default)]
pub(super) struct Delay {
    pressure: u8,
}

impl Delay {
    /// The pause after a commit that `took` so long, when so many requests are `waiting` at its end.
    pub fn after(&mut self, took: Duration, transactions: usize, waiting: usize) -> Duration {
        self.pressure = match waiting {
            0 => self.pressure.saturating_sub(2),
            _ => (self.pressure + 1).min(STEADY + 8),
        };
        if self.pressure < STEADY || waiting == 0 || transactions + waiting >= WORTHWHILE {
            return Duration::ZERO;
        }
        (2 * took).min(LONGEST)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_steady_stream_of_small_batches_waits() {
        let took = Duration::from_millis(1);
        let mut delay = Delay::default();
        for waiting in [1, 1, 0].repeat(100).into_iter().chain([1; 31]) {
            assert_eq!(delay.after(took, 1, waiting), Duration::ZERO);
        }
        assert_eq!(delay.after(took, 2, 1), 2 * took);
        assert_eq!(delay.after(100 * took, 2, 1), LONGEST);
        assert_eq!(delay.after(took, 10, 10), Duration::ZERO);
        assert_eq!(delay.after(took, 1, 0), Duration::ZERO);
    }
}
