//! Tracks each cluster's heartbeat age on the control plane's own clock.

use std::{collections::HashMap, sync::Arc, time::Duration};

use jiff::Timestamp;

use super::evaluate::{Knobs, Silence, judge};
use crate::cache::readiness::{Mode, Ready, Standing};

/// A reading of the monotonic clock, relative to an origin that is fixed for the life of the process.
pub type Monotonic = Duration;

/// How late a tick may be without counting as a pause. A busy machine often causes such delays.
pub const TOLERANCE: Duration = Duration::from_secs(1);
/// The number of consecutive late ticks that count as pauses. A process whose ticks are all late is slow, not paused, and must
/// not postpone failure detection forever.
pub const PAUSES: u32 = 3;

#[derive(Debug)]
struct Entry {
    standing: Standing,
    /// The run time at which the tracker first saw the cluster.
    known_since: Duration,
    /// The run time of the last heartbeat, or of the start of the first grace period.
    silent_since: Duration,
    /// The wall-clock time of the last heartbeat, possibly from a checkpoint. It is used only in messages.
    heard: Option<Timestamp>,
}

/// A cluster that must be set to Unknown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Overdue {
    pub cluster: Arc<str>,
    pub verdict: Silence,
    /// The run time since the last heartbeat, which excludes pauses of the control plane.
    pub silence: Duration,
    /// The wall-clock time of the last heartbeat, if there has been one.
    pub heard: Option<Timestamp>,
}

/// The heartbeat age of every cluster.
///
/// Ages are measured in *run time*, a clock that the monitor advances at every tick by the time since the previous tick. A tick
/// that is more than [`TOLERANCE`] late indicates that the control plane was paused (a stopped process or a stalled machine). It
/// counts as a punctual tick, so the pause ages no heartbeat. After [`MAX_CONSECUTIVE_PAUSES`] such ticks, each further one also
/// counts the tolerance, so an overloaded control plane detects failures late but does detect them. Neither the agents' clocks
/// nor the wall clock affect the result.
#[derive(Debug)]
pub struct Ledger {
    /// The expected interval between two ticks.
    beat: Duration,
    /// The run time at the last tick.
    charged: Duration,
    /// The monotonic time of the last tick.
    beaten: Option<Monotonic>,
    /// The time that the last tick excluded as a pause.
    pause: Duration,
    /// The number of consecutive late ticks.
    late: u32,
    entries: HashMap<Arc<str>, Entry>,
}

impl Ledger {
    /// Creates an empty tracker that expects to be advanced every `tick_interval`.
    pub fn new(beat: Duration) -> Self {
        Self {
            beat,
            charged: Duration::ZERO,
            beaten: None,
            pause: Duration::ZERO,
            late: 0,
            entries: HashMap::new(),
        }
    }

    /// Advances the run time. Returns how late this tick is.
    pub fn advance(&mut self, now: Monotonic) -> Duration {
        let gap = self
            .beaten
            .map_or(Duration::ZERO, |beaten| now.saturating_sub(beaten));
        let most = self.beat + TOLERANCE;
        self.late = if gap > most { self.late + 1 } else { 0 };
        let counted = match self.late {
            0 => gap,
            1..=PAUSES => self.beat,
            _ => most,
        };
        self.charged += counted;
        self.pause = gap.saturating_sub(counted);
        self.beaten = Some(now);
        gap.saturating_sub(self.beat)
    }

    /// Returns the pause that the last tick detected, or zero if that tick was on time.
    pub fn pause(&self) -> Duration {
        self.pause
    }

    /// Records a cluster's stored state. A new cluster, or a new UID under the same name, starts a grace period.
    /// `last_heartbeat` comes from the checkpoint.
    pub fn observe(
        &mut self,
        cluster: &Arc<str>,
        standing: Standing,
        now: Monotonic,
        heard: Option<Timestamp>,
    ) {
        let charged_now = self.charged_at(now);
        match self.entries.get_mut(cluster) {
            Some(entry) if entry.standing.uid == standing.uid => entry.standing = standing,
            _ => {
                let entry = Entry {
                    standing,
                    known_since: charged_now,
                    silent_since: charged_now,
                    heard,
                };
                self.entries.insert(Arc::clone(cluster), entry);
            }
        }
    }

    pub fn forget(&mut self, cluster: &str) {
        self.entries.remove(cluster);
    }

    /// Records a heartbeat that arrived at `at`. Unknown cluster names are ignored.
    pub fn hear(&mut self, cluster: &str, at: Monotonic, wall: Timestamp) {
        let charged = self.charged_at(at);
        if let Some(entry) = self.entries.get_mut(cluster) {
            entry.silent_since = entry.silent_since.max(charged);
            entry.heard = Some(wall);
        }
    }

    /// Converts a monotonic time near the last tick to run time. For an earlier time, the last pause is deducted in the cluster's
    /// favour. For a later time, the difference is capped at what the next tick can count.
    fn charged_at(&self, at: Monotonic) -> Duration {
        let Some(beaten) = self.beaten else {
            return self.charged;
        };
        if at >= beaten {
            return self.charged + at.saturating_sub(beaten).min(self.beat + TOLERANCE);
        }
        let before = beaten.saturating_sub(at).saturating_sub(self.pause);
        self.charged.saturating_sub(before)
    }

    /// Returns the details if the cluster is overdue as of the last tick.
    pub fn verdict(&self, cluster: &Arc<str>, knobs: &Knobs) -> Option<Overdue> {
        let entry = self.entries.get(cluster)?;
        let silence = self.charged.saturating_sub(entry.silent_since);
        let age = self.charged.saturating_sub(entry.known_since);
        let Standing { mode, ready, .. } = entry.standing;
        Some(Overdue {
            verdict: judge(mode, ready, silence, age, knobs)?,
            cluster: Arc::clone(cluster),
            silence,
            heard: entry.heard,
        })
    }

    /// Returns all clusters that are overdue as of the last tick, sorted by name.
    pub fn overdue(&self, knobs: &Knobs) -> Vec<Overdue> {
        let mut overdue = self
            .entries
            .keys()
            .filter_map(|cluster| self.verdict(cluster, knobs))
            .collect::<Vec<_>>();
        overdue.sort_by(|a, b| a.cluster.cmp(&b.cluster));
        overdue
    }

    /// Returns the wall-clock time of a cluster's last heartbeat.
    pub fn heard(&self, cluster: &str) -> Option<Timestamp> {
        self.entries.get(cluster)?.heard
    }

    /// Counts the clusters by Ready status and finds the highest heartbeat age of a pull-mode cluster.
    pub fn tally(&self) -> Tally {
        let mut tally = Tally::default();
        for entry in self.entries.values() {
            match entry.standing.ready {
                Ready::Never => tally.never += 1,
                Ready::True => tally.ready += 1,
                Ready::False => tally.not_ready += 1,
                Ready::Unknown => tally.unknown += 1,
            }
            if entry.standing.mode == Mode::Pull {
                let silence = self.charged.saturating_sub(entry.silent_since);
                tally.longest_silence = tally.longest_silence.max(silence);
            }
        }
        tally
    }

    /// Returns the last heartbeat times for the checkpoint, sorted by cluster name.
    pub fn times_heard(&self) -> Vec<(Arc<str>, Timestamp)> {
        let mut times = self
            .entries
            .iter()
            .filter_map(|(cluster, entry)| Some((Arc::clone(cluster), entry.heard?)))
            .collect::<Vec<_>>();
        times.sort_by(|a, b| a.0.cmp(&b.0));
        times
    }
}

/// The number of clusters with each Ready status, and the highest heartbeat age.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub never: u64,
    pub ready: u64,
    pub not_ready: u64,
    pub unknown: u64,
    pub longest_silence: Duration,
}

#[cfg(test)]
mod tests {
    use super::*;

    const KNOBS: Knobs = Knobs {
        period: Duration::from_secs(5),
        grace: Duration::from_secs(40),
        startup_grace: Duration::from_mins(1),
    };

    fn s(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn standing(ready: Ready) -> Standing {
        Standing {
            uid: "u1".into(),
            mode: Mode::Pull,
            ready,
        }
    }

    fn wall(seconds: u64) -> Timestamp {
        Timestamp::from_second(1_700_000_000 + i64::try_from(seconds).unwrap()).unwrap()
    }

    /// Ticks every 5 s from `from` to `to`, and returns the first second at which a cluster is overdue.
    fn first_overdue(ledger: &mut Ledger, from: u64, to: u64) -> Option<u64> {
        (from..=to).step_by(5).find(|&second| {
            ledger.advance(s(second));
            !ledger.overdue(&KNOBS).is_empty()
        })
    }

    #[test]
    fn a_silent_cluster_is_overdue_after_the_grace_period() {
        let mut ledger = Ledger::new(KNOBS.period);
        ledger.advance(s(0));
        let name = Arc::from("m1");
        ledger.observe(&name, standing(Ready::True), s(0), None);
        ledger.hear("m1", s(3), wall(3));
        assert_eq!(first_overdue(&mut ledger, 5, 200), Some(45));
        assert_eq!(ledger.overdue(&KNOBS)[0].heard, Some(wall(3)));
        assert_eq!(ledger.overdue(&KNOBS)[0].silence, s(42));
    }

    #[test]
    fn a_cluster_that_never_spoke_has_the_startup_grace() {
        let mut ledger = Ledger::new(KNOBS.period);
        ledger.advance(s(0));
        ledger.observe(&Arc::from("m1"), standing(Ready::Never), s(2), None);
        assert_eq!(first_overdue(&mut ledger, 5, 200), Some(65));
        assert_eq!(ledger.overdue(&KNOBS)[0].verdict, Silence::NeverUpdated);
    }

    #[test]
    fn a_cluster_that_renews_its_lease_and_posts_no_status_has_the_startup_grace() {
        let mut ledger = Ledger::new(KNOBS.period);
        ledger.advance(s(0));
        ledger.observe(&Arc::from("m1"), standing(Ready::Never), s(2), None);
        for second in (5..=60).step_by(5) {
            ledger.hear("m1", s(second), wall(second));
            ledger.advance(s(second));
            assert!(ledger.overdue(&KNOBS).is_empty(), "{second}");
        }
        assert_eq!(first_overdue(&mut ledger, 65, 200), Some(65));
        assert_eq!(ledger.overdue(&KNOBS)[0].verdict, Silence::NeverUpdated);
        // The first status ends the startup grace period, and heartbeat age applies from then on.
        ledger.observe(&Arc::from("m1"), standing(Ready::True), s(65), None);
        assert!(ledger.overdue(&KNOBS).is_empty());
    }

    #[test]
    fn beats_that_are_all_late_put_a_verdict_off_and_not_for_ever() {
        let beat = Duration::from_millis(500);
        let mut ledger = Ledger::new(beat);
        ledger.advance(s(0));
        ledger.observe(&Arc::from("m1"), standing(Ready::True), s(0), None);
        let overdue = (2..1_000).step_by(2).find(|&second| {
            ledger.advance(s(second));
            !ledger.overdue(&KNOBS).is_empty()
        });
        // The first three ticks count 0.5 s each and the later ones 1.5 s, until the total exceeds 40 s.
        assert_eq!(overdue, Some(58));
    }

    #[test]
    fn a_pause_of_the_control_plane_is_charged_to_nobody() {
        let mut ledger = Ledger::new(KNOBS.period);
        ledger.advance(s(0));
        ledger.observe(&Arc::from("m1"), standing(Ready::True), s(0), None);
        ledger.advance(s(5));
        ledger.hear("m1", s(7), wall(7));
        // The process is stopped from 8 s to 308 s, so the tick that was due at 10 s comes at 308 s.
        let late = ledger.advance(s(308));
        assert_eq!(late, s(298));
        assert!(ledger.overdue(&KNOBS).is_empty());
        assert_eq!(first_overdue(&mut ledger, 313, 500), Some(348));
    }

    #[test]
    fn what_was_heard_before_a_pause_but_counted_after_it_is_not_charged_with_it() {
        let mut ledger = Ledger::new(KNOBS.period);
        ledger.advance(s(0));
        ledger.observe(&Arc::from("m1"), standing(Ready::True), s(0), None);
        ledger.advance(s(100));
        ledger.hear("m1", s(2), wall(2));
        ledger.advance(s(105));
        assert!(ledger.tally().longest_silence <= s(8));
    }

    #[test]
    fn a_cluster_of_the_same_name_and_another_uid_begins_anew() {
        let mut ledger = Ledger::new(KNOBS.period);
        ledger.advance(s(0));
        let name = Arc::from("m1");
        ledger.observe(&name, standing(Ready::True), s(0), None);
        for second in [5, 10, 15, 20, 25, 30, 35, 40] {
            ledger.advance(s(second));
        }
        let mut other = standing(Ready::True);
        other.uid = "u2".into();
        ledger.observe(&name, other, s(40), None);
        assert_eq!(first_overdue(&mut ledger, 45, 200), Some(85));
    }

    #[test]
    fn a_status_change_alone_is_not_being_heard() {
        let mut ledger = Ledger::new(KNOBS.period);
        ledger.advance(s(0));
        let name = Arc::from("m1");
        ledger.observe(&name, standing(Ready::True), s(0), None);
        for second in [5, 10, 15, 20, 25, 30, 35, 40] {
            ledger.advance(s(second));
        }
        ledger.observe(&name, standing(Ready::False), s(40), None);
        assert_eq!(first_overdue(&mut ledger, 45, 200), Some(45));
    }

    #[test]
    fn a_checkpointed_time_is_named_but_does_not_shorten_the_fresh_grace() {
        let mut ledger = Ledger::new(KNOBS.period);
        ledger.advance(s(0));
        ledger.observe(&Arc::from("m1"), standing(Ready::True), s(0), Some(wall(0)));
        assert_eq!(first_overdue(&mut ledger, 5, 200), Some(45));
        assert_eq!(ledger.overdue(&KNOBS)[0].heard, Some(wall(0)));
    }

    #[test]
    fn the_tally_counts_by_status() {
        let mut ledger = Ledger::new(KNOBS.period);
        ledger.advance(s(0));
        for (name, ready) in [
            ("a", Ready::True),
            ("b", Ready::True),
            ("c", Ready::False),
            ("d", Ready::Unknown),
            ("e", Ready::Never),
        ] {
            ledger.observe(&Arc::from(name), standing(ready), s(0), None);
        }
        ledger.advance(s(5));
        let expected = Tally {
            never: 1,
            ready: 2,
            not_ready: 1,
            unknown: 1,
            longest_silence: s(5),
        };
        assert_eq!(ledger.tally(), expected);
    }
}
