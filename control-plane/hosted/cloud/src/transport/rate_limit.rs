//! Client-side rate limiting for each cloud account.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

/// A token bucket for one account in one region. It allows a burst, then one request per interval. Clones share the bucket.
#[derive(Clone, Debug)]
pub struct RateLimiter {
    interval: Duration,
    burst: u32,
    /// The time at which the bucket will be full again.
    full_at: Arc<Mutex<Option<Instant>>>,
}

impl RateLimiter {
    /// Creates a limiter with a rate in requests per second and a burst size. Each is raised to at least 1.
    pub fn new(per_second: u32, burst: u32) -> Self {
        Self {
            interval: Duration::from_secs(1) / per_second.max(1),
            burst: burst.max(1),
            full_at: Arc::default(),
        }
    }

    /// Waits until a request may be sent. The token is reserved first, so callers proceed in arrival order.
    pub async fn wait(&self) {
        let until = self.reserve(Instant::now());
        tokio::time::sleep_until(until).await;
    }

    /// Reserves a token and returns the time at which its request may be sent.
    fn reserve(&self, now: Instant) -> Instant {
        let mut full_at = self.full_at.lock();
        let next = full_at.map_or(now, |full_at| full_at.max(now)) + self.interval;
        *full_at = Some(next);
        let burst_window = self.interval * self.burst;
        next.checked_sub(burst_window)
            .map_or(now, |ready| ready.max(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_burst_then_one_each_interval() {
        let limiter = RateLimiter::new(10, 5);
        let start = Instant::now();
        let mut waited = Vec::new();
        for _ in 0..8 {
            limiter.wait().await;
            waited.push(start.elapsed().as_millis());
        }
        assert_eq!(waited, [0, 0, 0, 0, 0, 100, 200, 300]);
        tokio::time::advance(Duration::from_secs(10)).await;
        let start = Instant::now();
        for _ in 0..5 {
            limiter.wait().await;
        }
        assert_eq!(start.elapsed(), Duration::ZERO, "the bucket has refilled");
    }
}
