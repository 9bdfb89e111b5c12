//! Exponential backoff with jitter.

use std::time::Duration;

use evenkeel_shared::backoff;

/// A delay that doubles from `initial` to `max`. Each delay is drawn from its upper half, so that agents do not retry together.
#[derive(Clone, Debug)]
pub struct Backoff {
    initial: Duration,
    max: Duration,
    failures: u32,
}

impl Backoff {
    pub const fn new(initial: Duration, max: Duration) -> Self {
        Self {
            initial,
            max,
            failures: 0,
        }
    }

    /// Returns the delay before the next attempt, and counts a failure.
    pub fn wait(&mut self) -> Duration {
        let nominal = backoff::exponential(self.initial, self.max, self.failures);
        self.failures = self.failures.saturating_add(1);
        nominal.mul_f64(rand::random_range(0.5..=1.0))
    }

    /// Returns to the initial delay, after a success.
    pub fn reset(&mut self) {
        self.failures = 0;
    }
}

/// Returns `period` plus a random jitter of up to `fraction` of it.
pub fn jittered(period: Duration, fraction: f64) -> Duration {
    period.mul_f64(1.0 + fraction * rand::random_range(0.0..=1.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubles_up_to_the_maximum_and_resets() {
        let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
        for nominal in [1, 2, 4, 8, 16, 30, 30, 30] {
            let wait = backoff.wait();
            let nominal = Duration::from_secs(nominal);
            assert!(
                wait <= nominal && wait >= nominal / 2,
                "{wait:?} for {nominal:?}"
            );
        }
        for _ in 0..100 {
            assert!(backoff.wait() <= Duration::from_secs(30));
        }
        backoff.reset();
        assert!(backoff.wait() <= Duration::from_secs(1));
    }

    #[test]
    fn jitter_stays_within_its_fraction() {
        for _ in 0..1000 {
            let wait = jittered(Duration::from_secs(10), 0.04);
            assert!((10.0..=10.4).contains(&wait.as_secs_f64()));
        }
    }
}
