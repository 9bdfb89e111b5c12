//! Exponential backoff. Callers that many clients share add their own jitter.

use std::time::Duration;

/// Returns `first`, doubled for each of the `earlier_failures` in a row, and at most `max`.
pub fn exponential(first: Duration, max: Duration, earlier_failures: u32) -> Duration {
    first
        .saturating_mul(2_u32.saturating_pow(earlier_failures))
        .min(max)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_doubles_up_to_its_maximum() {
        let (first, max) = (Duration::from_secs(1), Duration::from_secs(30));
        let delays = [0, 1, 4, 5, u32::MAX].map(|failures| exponential(first, max, failures));
        assert_eq!(delays.map(|delay| delay.as_secs()), [1, 2, 16, 30, 30]);
    }
}
