//! The queue of clusters that are waiting to be set to Unknown. After an outage, thousands can wait here for seconds while their
//! agents reconnect, so each cluster is evaluated again when it is dequeued.

use std::{
    collections::{HashSet, VecDeque},
    sync::Arc,
};

use super::{
    evaluate::MonitorConfig,
    tracker::{HeartbeatTracker, Overdue},
};

/// Overdue clusters whose Ready condition has not been written yet.
#[derive(Debug, Default)]
pub(crate) struct PendingUpdates {
    waiting: VecDeque<Arc<str>>,
    /// The clusters that are queued or being written.
    unfinished: HashSet<Arc<str>>,
}

impl PendingUpdates {
    /// Enqueues every overdue cluster that is not already queued or being written.
    pub(crate) fn enqueue_overdue(&mut self, tracker: &HeartbeatTracker, config: &MonitorConfig) {
        for Overdue { cluster, .. } in tracker.overdue(config) {
            if self.unfinished.insert(Arc::clone(&cluster)) {
                self.waiting.push_back(cluster);
            }
        }
    }

    /// Dequeues the next cluster that is still overdue. It is not enqueued again until [`finish`](Self::finish) is called.
    pub(super) fn next(
        &mut self,
        tracker: &HeartbeatTracker,
        config: &MonitorConfig,
    ) -> Option<Overdue> {
        loop {
            let cluster = self.waiting.pop_front()?;
            match tracker.evaluate(&cluster, config) {
                Some(overdue) => return Some(overdue),
                None => self.finish(&cluster),
            }
        }
    }

    pub(super) fn finish(&mut self, cluster: &str) {
        self.unfinished.remove(cluster);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use evenkeel_control_plane_common::cache::readiness::{HealthState, Mode, Ready};

    use super::*;

    #[test]
    fn a_heartbeat_cancels_a_queued_update() {
        let minute = Duration::from_mins(1);
        let config = MonitorConfig {
            period: minute,
            grace: minute / 2,
            startup_grace: minute,
        };
        let mut tracker = HeartbeatTracker::new(minute);
        tracker.advance(Duration::ZERO);
        for name in ["back", "gone"] {
            let state = HealthState {
                uid: name.into(),
                mode: Mode::Pull,
                ready: Ready::True,
            };
            tracker.observe(&name.into(), state, Duration::ZERO, None);
        }
        let mut pending = PendingUpdates::default();
        let written = |pending: &mut PendingUpdates, tracker: &HeartbeatTracker| {
            let all = std::iter::from_fn(|| pending.next(tracker, &config));
            all.map(|one| one.cluster.to_string()).collect::<Vec<_>>()
        };
        tracker.advance(minute);
        pending.enqueue_overdue(&tracker, &config);
        tracker.record_heartbeat("back", minute, jiff::Timestamp::UNIX_EPOCH);
        assert_eq!(written(&mut pending, &tracker), ["gone"]);
        // The first cluster misses its heartbeats again while the other one is still being written.
        tracker.advance(minute * 2);
        pending.enqueue_overdue(&tracker, &config);
        assert_eq!(written(&mut pending, &tracker), ["back"]);
    }
}
