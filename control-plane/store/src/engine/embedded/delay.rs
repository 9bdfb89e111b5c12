//! The commit delay, during which the writer lets a larger batch accumulate.
//!
//! A commit costs more CPU than the few writes in it. On a fast disk, a steady stream of writes would cause one commit per two or
//! three writes and keep a core busy. A single writer or a short burst is never delayed.

use std::time::Duration;

/// The number of consecutive commits with a write already queued that counts as sustained load.
const SUSTAINED_LOAD_COMMITS: u8 = 32;
/// The number of transactions at which a batch is large enough to need no delay.
const TARGET_BATCH_SIZE: usize = 16;
const MAX_DELAY: Duration = Duration::from_millis(5);

/// Detects sustained load and computes the delay between commits.
#[derive(Default)]
pub(super) struct CommitDelay {
    pressure: u8,
}

impl CommitDelay {
    /// Returns the delay after a commit of `transactions` that lasted `took`, with `waiting` requests queued at its end.
    pub(crate) fn next_delay(
        &mut self,
        took: Duration,
        transactions: usize,
        waiting: usize,
    ) -> Duration {
        self.pressure = match waiting {
            0 => self.pressure.saturating_sub(2),
            _ => (self.pressure + 1).min(SUSTAINED_LOAD_COMMITS + 8),
        };
        if self.pressure < SUSTAINED_LOAD_COMMITS
            || waiting == 0
            || transactions + waiting >= TARGET_BATCH_SIZE
        {
            return Duration::ZERO;
        }
        (2 * took).min(MAX_DELAY)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_steady_stream_of_small_batches_waits() {
        let took = Duration::from_millis(1);
        let mut delay = CommitDelay::default();
        for waiting in [1, 1, 0].repeat(100).into_iter().chain([1; 31]) {
            assert_eq!(delay.next_delay(took, 1, waiting), Duration::ZERO);
        }
        assert_eq!(delay.next_delay(took, 2, 1), 2 * took);
        assert_eq!(delay.next_delay(100 * took, 2, 1), MAX_DELAY);
        assert_eq!(delay.next_delay(took, 10, 10), Duration::ZERO);
        assert_eq!(delay.next_delay(took, 1, 0), Duration::ZERO);
    }
}
