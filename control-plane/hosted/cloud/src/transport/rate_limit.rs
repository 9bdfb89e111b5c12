//! How fast one account is asked.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

/// Requests of one account in one region: so many in a burst, then one each interval. Clones share it.
#[derive(Clone, Debug)]
pub struct Pace {
    interval: Duration,
    burst: u32,
    /// When the bucket is full again.
    full: Arc<Mutex<Option<Instant>>>,
}

impl Pace {
    /// So many a second (at least one), and so many at once (at least one).
    pub fn new(per_second: u32, burst: u32) -> Self {
        Self {
            interval: Duration::from_secs(1) / per_second.max(1),
            burst: burst.max(1),
            full: Arc::default(),
        }
    }

    /// Waits for its turn. The place in the queue is taken at once, so that waiters pass in the order in which they came.
    pub async fn wait(&self) {
        let until = self.take(Instant::now());
        tokio::time::sleep_until(until).await;
    }

    /// When the next request may go.
    fn take(&self, now: Instant) -> Instant {
        let mut full = self.full.lock();
        let next = full.map_or(now, |full| full.max(now)) + self.interval;
        *full = Some(next);
        let room = self.interval * self.burst;
        next.checked_sub(room).map_or(now, |ready| ready.max(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_burst_then_one_each_interval() {
        let pace = Pace::new(10, 5);
        let start = Instant::now();
        let mut waited = Vec::new();
        for _ in 0..8 {
            pace.wait().await;
            waited.push(start.elapsed().as_millis());
        }
        assert_eq!(waited, [0, 0, 0, 0, 0, 100, 200, 300]);
        tokio::time::advance(Duration::from_secs(10)).await;
        let start = Instant::now();
        for _ in 0..5 {
            pace.wait().await;
        }
        assert_eq!(start.elapsed(), Duration::ZERO, "the burst is there again");
    }
}
