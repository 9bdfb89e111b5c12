//! Joins the status changes of one object while many objects change at once.

use std::time::Duration;

/// How long a change waits for the object's next ones during a burst.
pub(crate) const WINDOW: Duration = Duration::from_secs(2);

/// Decides whether changes are frequent enough to be joined. A single rollout is never delayed.
#[derive(Clone, Debug)]
pub struct Coalescer {
    /// The time between two changes at the highest steady rate that is not delayed.
    interval: Duration,
    /// The time until which the recent changes would last at that rate.
    busy_until: Duration,
}

impl Coalescer {
    /// The span over which the rate is averaged.
    const BURST: Duration = Duration::from_secs(4);

    /// Creates a coalescer that delays nothing below `per_second` changes, averaged over four seconds.
    pub fn new(per_second: u32) -> Self {
        Self {
            interval: Duration::from_secs(1) / per_second.max(1),
            busy_until: Duration::ZERO,
        }
    }

    /// Counts a change, and returns how long it should wait. `now` comes from a monotonic clock.
    pub(crate) fn delay(&mut self, now: Duration) -> Option<Duration> {
        let busy_until = self.busy_until.max(now) + self.interval;
        self.busy_until = busy_until.min(now + Self::BURST + WINDOW);
        (self.busy_until > now + Self::BURST).then_some(WINDOW)
    }

    /// Like [`delay`](Self::delay), but the waits of half a second end together, so that their writes share packets and commits.
    pub fn aligned_delay(&mut self, now: Duration) -> Option<Duration> {
        const STEP_NANOS: u32 = 500_000_000;
        let rest = Duration::new(0, STEP_NANOS - now.subsec_nanos() % STEP_NANOS);
        self.delay(now).map(|delay| delay + rest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_burst_is_delayed_and_only_while_it_lasts() {
        let (mut coalescer, ms) = (Coalescer::new(10), Duration::from_millis);
        assert!((0..600).all(|n| coalescer.delay(ms(100 * n)).is_none()));
        let burst: Vec<_> = (0..10_000).map(|_| coalescer.delay(ms(60_000))).collect();
        assert_eq!(burst.iter().position(Option::is_some), Some(40));
        assert_eq!(burst.last(), Some(&Some(WINDOW)));
        assert_eq!(coalescer.delay(ms(62_200)), None);
    }
}
