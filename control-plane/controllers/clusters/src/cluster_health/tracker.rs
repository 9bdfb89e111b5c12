//! Tracks each cluster's heartbeat age on the control plane's own clock.

use std::{collections::HashMap, sync::Arc, time::Duration};

use evenkeel_control_plane_common::cache::readiness::{HealthState, Mode, Ready};
use jiff::Timestamp;

use super::evaluate::{MonitorConfig, UnknownCause, evaluate_health};

/// A reading of the monotonic clock, relative to an origin that is fixed for the life of the process.
pub(crate) type Monotonic = Duration;

/// How late a tick may be without counting as a pause. A busy machine often causes such delays.
pub(crate) const TOLERANCE: Duration = Duration::from_secs(1);
/// The number of consecutive late ticks that count as pauses. A process whose ticks are all late is slow, not paused, and must
/// not postpone failure detection forever.
pub(crate) const MAX_CONSECUTIVE_PAUSES: u32 = 3;

#[derive(Debug)]
struct Entry {
    state: HealthState,
    /// The run time at which the tracker first saw the cluster.
    known_since: Duration,
    /// The run time of the last heartbeat, or of the start of the first grace period.
    heartbeat_at: Duration,
    /// The wall-clock time of the last heartbeat, possibly from a checkpoint. It is used only in messages.
    last_heartbeat: Option<Timestamp>,
}

/// A cluster that must be set to Unknown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Overdue {
    pub cluster: Arc<str>,
    pub cause: UnknownCause,
    /// The run time since the last heartbeat, which excludes pauses of the control plane.
    pub heartbeat_age: Duration,
    /// The wall-clock time of the last heartbeat, if there has been one.
    pub last_heartbeat: Option<Timestamp>,
}

/// The heartbeat age of every cluster.
///
/// Ages are measured in *run time*, a clock that the monitor advances at every tick by the time since the previous tick. A tick
/// that is more than [`TOLERANCE`] late indicates that the control plane was paused (a stopped process or a stalled machine). It
/// counts as a punctual tick, so the pause ages no heartbeat. After [`MAX_CONSECUTIVE_PAUSES`] such ticks, each further one also
/// counts the tolerance, so an overloaded control plane detects failures late but does detect them. Neither the agents' clocks
/// nor the wall clock affect the result.
#[derive(Debug)]
pub(crate) struct HeartbeatTracker {
    /// The expected interval between two ticks.
    tick_interval: Duration,
    /// The run time at the last tick.
    run_time: Duration,
    /// The monotonic time of the last tick.
    last_tick: Option<Monotonic>,
    /// The time that the last tick excluded as a pause.
    pause: Duration,
    /// The number of consecutive late ticks.
    late: u32,
    entries: HashMap<Arc<str>, Entry>,
}

impl HeartbeatTracker {
    /// Creates an empty tracker that expects to be advanced every `tick_interval`.
    pub(crate) fn new(tick_interval: Duration) -> Self {
        Self {
            tick_interval,
            run_time: Duration::ZERO,
            last_tick: None,
            pause: Duration::ZERO,
            late: 0,
            entries: HashMap::new(),
        }
    }

    /// Advances the run time. Returns how late this tick is.
    pub(crate) fn advance(&mut self, now: Monotonic) -> Duration {
        let gap = self
            .last_tick
            .map_or(Duration::ZERO, |last_tick| now.saturating_sub(last_tick));
        let max_gap = self.tick_interval + TOLERANCE;
        self.late = if gap > max_gap { self.late + 1 } else { 0 };
        let counted = match self.late {
            0 => gap,
            1..=MAX_CONSECUTIVE_PAUSES => self.tick_interval,
            _ => max_gap,
        };
        self.run_time += counted;
        self.pause = gap.saturating_sub(counted);
        self.last_tick = Some(now);
        gap.saturating_sub(self.tick_interval)
    }

    /// Returns the pause that the last tick detected, or zero if that tick was on time.
    pub(crate) fn pause(&self) -> Duration {
        self.pause
    }

    /// Records a cluster's stored state. A new cluster, or a new UID under the same name, starts a grace period.
    /// `last_heartbeat` comes from the checkpoint.
    pub(crate) fn observe(
        &mut self,
        cluster: &Arc<str>,
        state: HealthState,
        now: Monotonic,
        last_heartbeat: Option<Timestamp>,
    ) {
        let run_time_now = self.run_time_at(now);
        match self.entries.get_mut(cluster) {
            Some(entry) if entry.state.uid == state.uid => entry.state = state,
            _ => {
                let entry = Entry {
                    state,
                    known_since: run_time_now,
                    heartbeat_at: run_time_now,
                    last_heartbeat,
                };
                self.entries.insert(Arc::clone(cluster), entry);
            }
        }
    }

    pub(crate) fn forget(&mut self, cluster: &str) {
        self.entries.remove(cluster);
    }

    /// Records a heartbeat that arrived at `at`. Unknown cluster names are ignored.
    pub(crate) fn record_heartbeat(&mut self, cluster: &str, at: Monotonic, wall: Timestamp) {
        let run_time = self.run_time_at(at);
        if let Some(entry) = self.entries.get_mut(cluster) {
            entry.heartbeat_at = entry.heartbeat_at.max(run_time);
            entry.last_heartbeat = Some(wall);
        }
    }

    /// Converts a monotonic time near the last tick to run time. For an earlier time, the last pause is deducted in the cluster's
    /// favour. For a later time, the difference is capped at what the next tick can count.
    fn run_time_at(&self, at: Monotonic) -> Duration {
        let Some(last_tick) = self.last_tick else {
            return self.run_time;
        };
        if at >= last_tick {
            return self.run_time
                + at.saturating_sub(last_tick)
                    .min(self.tick_interval + TOLERANCE);
        }
        let before = last_tick.saturating_sub(at).saturating_sub(self.pause);
        self.run_time.saturating_sub(before)
    }

    /// Returns the details if the cluster is overdue as of the last tick.
    pub(crate) fn evaluate(&self, cluster: &Arc<str>, config: &MonitorConfig) -> Option<Overdue> {
        let entry = self.entries.get(cluster)?;
        let heartbeat_age = self.run_time.saturating_sub(entry.heartbeat_at);
        let age = self.run_time.saturating_sub(entry.known_since);
        let HealthState { mode, ready, .. } = entry.state;
        Some(Overdue {
            cause: evaluate_health(mode, ready, heartbeat_age, age, config)?,
            cluster: Arc::clone(cluster),
            heartbeat_age,
            last_heartbeat: entry.last_heartbeat,
        })
    }

    /// Returns all clusters that are overdue as of the last tick, sorted by name.
    pub(crate) fn overdue(&self, config: &MonitorConfig) -> Vec<Overdue> {
        let mut overdue = self
            .entries
            .keys()
            .filter_map(|cluster| self.evaluate(cluster, config))
            .collect::<Vec<_>>();
        overdue.sort_by(|a, b| a.cluster.cmp(&b.cluster));
        overdue
    }

    /// Returns the wall-clock time of a cluster's last heartbeat.
    pub(crate) fn last_heartbeat(&self, cluster: &str) -> Option<Timestamp> {
        self.entries.get(cluster)?.last_heartbeat
    }

    /// Counts the clusters by Ready status and finds the highest heartbeat age of a pull-mode cluster.
    pub(crate) fn counts(&self) -> HealthCounts {
        let mut counts = HealthCounts::default();
        for entry in self.entries.values() {
            match entry.state.ready {
                Ready::Never => counts.never += 1,
                Ready::True => counts.ready += 1,
                Ready::False => counts.not_ready += 1,
                Ready::Unknown => counts.unknown += 1,
            }
            if entry.state.mode == Mode::Pull {
                let heartbeat_age = self.run_time.saturating_sub(entry.heartbeat_at);
                counts.max_heartbeat_age = counts.max_heartbeat_age.max(heartbeat_age);
            }
        }
        counts
    }

    /// Returns the last heartbeat times for the checkpoint, sorted by cluster name.
    pub(crate) fn last_heartbeats(&self) -> Vec<(Arc<str>, Timestamp)> {
        let mut times = self
            .entries
            .iter()
            .filter_map(|(cluster, entry)| Some((Arc::clone(cluster), entry.last_heartbeat?)))
            .collect::<Vec<_>>();
        times.sort_by(|a, b| a.0.cmp(&b.0));
        times
    }
}

/// The number of clusters with each Ready status, and the highest heartbeat age.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct HealthCounts {
    pub never: u64,
    pub ready: u64,
    pub not_ready: u64,
    pub unknown: u64,
    pub max_heartbeat_age: Duration,
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONFIG: MonitorConfig = MonitorConfig {
        period: Duration::from_secs(5),
        grace: Duration::from_secs(40),
        startup_grace: Duration::from_mins(1),
    };

    fn s(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn state(ready: Ready) -> HealthState {
        HealthState {
            uid: "u1".into(),
            mode: Mode::Pull,
            ready,
        }
    }

    fn wall(seconds: u64) -> Timestamp {
        Timestamp::from_second(1_700_000_000 + i64::try_from(seconds).unwrap()).unwrap()
    }

    /// Ticks every 5 s from `from` to `to`, and returns the first second at which a cluster is overdue.
    fn first_overdue(tracker: &mut HeartbeatTracker, from: u64, to: u64) -> Option<u64> {
        (from..=to).step_by(5).find(|&second| {
            tracker.advance(s(second));
            !tracker.overdue(&CONFIG).is_empty()
        })
    }

    #[test]
    fn a_cluster_without_heartbeats_is_overdue_after_the_grace_period() {
        let mut tracker = HeartbeatTracker::new(CONFIG.period);
        tracker.advance(s(0));
        let name = Arc::from("m1");
        tracker.observe(&name, state(Ready::True), s(0), None);
        tracker.record_heartbeat("m1", s(3), wall(3));
        assert_eq!(first_overdue(&mut tracker, 5, 200), Some(45));
        assert_eq!(tracker.overdue(&CONFIG)[0].last_heartbeat, Some(wall(3)));
        assert_eq!(tracker.overdue(&CONFIG)[0].heartbeat_age, s(42));
    }

    #[test]
    fn a_new_cluster_has_the_startup_grace() {
        let mut tracker = HeartbeatTracker::new(CONFIG.period);
        tracker.advance(s(0));
        tracker.observe(&Arc::from("m1"), state(Ready::Never), s(2), None);
        assert_eq!(first_overdue(&mut tracker, 5, 200), Some(65));
        assert_eq!(
            tracker.overdue(&CONFIG)[0].cause,
            UnknownCause::NeverUpdated
        );
    }

    #[test]
    fn a_cluster_that_renews_its_lease_and_posts_no_status_has_the_startup_grace() {
        let mut tracker = HeartbeatTracker::new(CONFIG.period);
        tracker.advance(s(0));
        tracker.observe(&Arc::from("m1"), state(Ready::Never), s(2), None);
        for second in (5..=60).step_by(5) {
            tracker.record_heartbeat("m1", s(second), wall(second));
            tracker.advance(s(second));
            assert!(tracker.overdue(&CONFIG).is_empty(), "{second}");
        }
        assert_eq!(first_overdue(&mut tracker, 65, 200), Some(65));
        assert_eq!(
            tracker.overdue(&CONFIG)[0].cause,
            UnknownCause::NeverUpdated
        );
        // The first status ends the startup grace period, and heartbeat age applies from then on.
        tracker.observe(&Arc::from("m1"), state(Ready::True), s(65), None);
        assert!(tracker.overdue(&CONFIG).is_empty());
    }

    #[test]
    fn constantly_late_ticks_delay_detection_but_do_not_prevent_it() {
        let tick_interval = Duration::from_millis(500);
        let mut tracker = HeartbeatTracker::new(tick_interval);
        tracker.advance(s(0));
        tracker.observe(&Arc::from("m1"), state(Ready::True), s(0), None);
        let overdue = (2..1_000).step_by(2).find(|&second| {
            tracker.advance(s(second));
            !tracker.overdue(&CONFIG).is_empty()
        });
        // The first three ticks count 0.5 s each and the later ones 1.5 s, until the total exceeds 40 s.
        assert_eq!(overdue, Some(58));
    }

    #[test]
    fn a_control_plane_pause_ages_no_heartbeat() {
        let mut tracker = HeartbeatTracker::new(CONFIG.period);
        tracker.advance(s(0));
        tracker.observe(&Arc::from("m1"), state(Ready::True), s(0), None);
        tracker.advance(s(5));
        tracker.record_heartbeat("m1", s(7), wall(7));
        // The process is stopped from 8 s to 308 s, so the tick that was due at 10 s comes at 308 s.
        let late = tracker.advance(s(308));
        assert_eq!(late, s(298));
        assert!(tracker.overdue(&CONFIG).is_empty());
        assert_eq!(first_overdue(&mut tracker, 313, 500), Some(348));
    }

    #[test]
    fn a_heartbeat_recorded_after_a_pause_is_not_aged_by_it() {
        let mut tracker = HeartbeatTracker::new(CONFIG.period);
        tracker.advance(s(0));
        tracker.observe(&Arc::from("m1"), state(Ready::True), s(0), None);
        tracker.advance(s(100));
        tracker.record_heartbeat("m1", s(2), wall(2));
        tracker.advance(s(105));
        assert!(tracker.counts().max_heartbeat_age <= s(8));
    }

    #[test]
    fn a_recreated_cluster_gets_a_fresh_grace_period() {
        let mut tracker = HeartbeatTracker::new(CONFIG.period);
        tracker.advance(s(0));
        let name = Arc::from("m1");
        tracker.observe(&name, state(Ready::True), s(0), None);
        for second in [5, 10, 15, 20, 25, 30, 35, 40] {
            tracker.advance(s(second));
        }
        let mut other = state(Ready::True);
        other.uid = "u2".into();
        tracker.observe(&name, other, s(40), None);
        assert_eq!(first_overdue(&mut tracker, 45, 200), Some(85));
    }

    #[test]
    fn a_status_change_alone_is_not_a_heartbeat() {
        let mut tracker = HeartbeatTracker::new(CONFIG.period);
        tracker.advance(s(0));
        let name = Arc::from("m1");
        tracker.observe(&name, state(Ready::True), s(0), None);
        for second in [5, 10, 15, 20, 25, 30, 35, 40] {
            tracker.advance(s(second));
        }
        tracker.observe(&name, state(Ready::False), s(40), None);
        assert_eq!(first_overdue(&mut tracker, 45, 200), Some(45));
    }

    #[test]
    fn a_checkpointed_time_is_named_but_does_not_shorten_the_fresh_grace() {
        let mut tracker = HeartbeatTracker::new(CONFIG.period);
        tracker.advance(s(0));
        tracker.observe(&Arc::from("m1"), state(Ready::True), s(0), Some(wall(0)));
        assert_eq!(first_overdue(&mut tracker, 5, 200), Some(45));
        assert_eq!(tracker.overdue(&CONFIG)[0].last_heartbeat, Some(wall(0)));
    }

    #[test]
    fn clusters_are_counted_by_status() {
        let mut tracker = HeartbeatTracker::new(CONFIG.period);
        tracker.advance(s(0));
        for (name, ready) in [
            ("a", Ready::True),
            ("b", Ready::True),
            ("c", Ready::False),
            ("d", Ready::Unknown),
            ("e", Ready::Never),
        ] {
            tracker.observe(&Arc::from(name), state(ready), s(0), None);
        }
        tracker.advance(s(5));
        let expected = HealthCounts {
            never: 1,
            ready: 2,
            not_ready: 1,
            unknown: 1,
            max_heartbeat_age: s(5),
        };
        assert_eq!(tracker.counts(), expected);
    }
}
