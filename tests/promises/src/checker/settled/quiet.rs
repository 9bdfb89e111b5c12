//! Promise 11: without input, moves and writes stop.

use super::Settled;
use crate::{
    checker::{Checker, Rule},
    history::{Behaviour, Time},
};

/// The writes to the store have stopped once there was none for this long.
const WINDOW: Time = 60;
/// How long they may go on in a settled fleet, in which the last timers end.
const PATIENCE: Time = 3 * WINDOW;

impl Checker {
    /// Returns whether the fleet has settled, and its writes have stopped or have had the time to.
    pub fn can_be_judged(&self) -> bool {
        let mut last = (self.reported.writes.values()).filter_map(|times| times.last());
        self.has_settled() && (self.has_rested() || last.all(|at| *at <= self.now - WINDOW))
    }

    fn has_rested(&self) -> bool {
        self.now - self.last_change() >= self.setup.quiet_period() + PATIENCE
    }

    /// A restart writes nothing about a workload at rest. One with a schedule or with a rollout under way is not at rest.
    pub(in crate::checker) fn check_write_at_restart(&mut self, object: &str) {
        let intent = self.intent.now();
        let mut apps = intent.apps.iter().filter(|_| self.is_restarting);
        let Some((app, written)) = apps.find(|(app, _)| object.contains(*app)) else {
            return;
        };
        let rollout = self.reported.rollouts.get(&written.app.binding_name());
        let is_rolling = rollout.is_some_and(|status| status["phase"] == "Progressing");
        if !is_rolling && !intent.scheduled_minimums.contains_key(app) {
            let message = format!("has {object} written by a restart");
            self.report(Rule::WritesAtRest, &app.clone(), None, message);
        }
    }

    pub(super) fn check_writes(&mut self) {
        // A member's controller that keeps writing is input, and so is each minute for a schedule.
        let is_fought =
            (self.intent.now().behaviours.iter()).any(|(_, one)| *one == Behaviour::AddsPullSecret);
        if !self.has_rested() || is_fought {
            return;
        }
        let goes_on = |times: &[Time]| {
            (0..PATIENCE / WINDOW).all(|ago| times.iter().any(|at| (self.now - at) / WINDOW == ago))
        };
        let scheduled = || self.intent.now().scheduled_minimums.keys();
        let written = (self.reported.writes.iter()).filter(|(object, times)| {
            goes_on(times) && !scheduled().any(|app| object.contains(app))
        });
        for object in written.map(|(one, _)| one.clone()).collect::<Vec<_>>() {
            let mut apps = self.intent.now().apps.keys();
            let subject = apps
                .find(|app| object.contains(*app))
                .cloned()
                .unwrap_or_else(|| "the fleet".to_owned());
            self.report(
                Rule::WritesAtRest,
                &subject,
                None,
                format!("has {object} written in every minute at rest"),
            );
        }
    }
}

impl Settled<'_> {
    pub(super) fn check_rests(&mut self) {
        let checker = self.checker;
        let moves = checker.moves.get(self.name).into_iter().flatten();
        let late = moves
            .filter(|at| **at > checker.disturbed + 3 * checker.setup.quiet_period())
            .count();
        if late >= 3 {
            self.found.push((
                Rule::NeverSettles,
                format!("has moved {late} times, long after the last step"),
            ));
        }
    }
}
