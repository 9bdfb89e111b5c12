//! Tells a controller that keeps undoing the agent's writes from a single change, and backs off from it.

use std::time::Duration;

use evenkeel_shared::{
    backoff,
    delivery::{FIELD_CONTESTED, IN_SYNC},
    work::Work,
};
use tokio::time::Instant;

/// The drifts in a row that are corrected at once, and not reported.
const TOLERATED: u32 = 3;
/// A fight is over when a correction has lasted for this long.
const QUIET: Duration = Duration::from_secs(90);
const MAX_DELAY: Duration = Duration::from_mins(1);

/// The recent drift of a Work's objects.
#[derive(Debug)]
pub(crate) struct Fight {
    drifts: u32,
    cause: String,
    /// The time of the next correction.
    pub due: Instant,
}

impl Fight {
    /// Counts a drift. One of another field or by another manager is a new one, unless it comes during a fight.
    pub(crate) fn after(before: Option<&Self>, cause: String, now: Instant) -> Self {
        let drifts = before
            .filter(|fight| now < fight.due + QUIET)
            .filter(|fight| fight.cause == cause || fight.drifts > TOLERATED)
            .map_or(0, |fight| fight.drifts);
        let delay = drifts
            .checked_sub(TOLERATED)
            .map(|count| backoff::exponential(Duration::from_secs(1), MAX_DELAY, count));
        Self {
            drifts: drifts.saturating_add(1),
            cause,
            due: now + delay.unwrap_or_default(),
        }
    }

    /// Returns the fight that an earlier process has reported in a Work. It is over only once a correction has lasted.
    pub(crate) fn reported_in(work: &Work, now: Instant) -> Option<Self> {
        let reported = work
            .current_condition(IN_SYNC)
            .filter(|condition| condition.reason == FIELD_CONTESTED)?;
        Some(Self {
            drifts: TOLERATED + 1,
            cause: reported.message.clone(),
            due: now,
        })
    }

    /// Returns the cause of a lasting fight, and the time at which it counts as over.
    pub(crate) fn report(&self) -> Option<(&str, Instant)> {
        if self.drifts <= TOLERATED {
            return None;
        }

        Some((self.cause.as_str(), self.due + QUIET))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fight_slows_down_for_good_and_ends_after_a_quiet_time() {
        let mut fight = Fight::after(None, String::new(), Instant::now());
        for seconds in [0, 0, 1, 2, 4, 8, 16, 32, 60, 60] {
            let now = fight.due + Duration::from_secs(30);
            fight = Fight::after(Some(&fight), String::new(), now);
            assert_eq!(
                ((fight.due - now).as_secs(), fight.report().is_some()),
                (seconds, seconds > 0)
            );
        }
        assert!(
            Fight::after(Some(&fight), String::new(), fight.due + QUIET)
                .report()
                .is_none()
        );
    }

    fn is_reported_after(causes: [&str; 4]) -> bool {
        let mut fight = None;
        for cause in causes {
            fight = Some(Fight::after(
                fight.as_ref(),
                cause.to_owned(),
                Instant::now(),
            ));
        }
        fight.unwrap().report().is_some()
    }

    #[test]
    fn edits_of_different_fields_or_by_different_managers_are_no_fight() {
        assert!(is_reported_after(["image by a"; 4]));
        assert!(!is_reported_after([
            "image by a",
            "image by b",
            "replicas by b",
            "image by c"
        ]));
    }
}
