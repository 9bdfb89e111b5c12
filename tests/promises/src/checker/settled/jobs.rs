//! Promises 6 and 3: a Job that can run has all its completions, and then does not run again.

use super::Settled;
use crate::{
    checker::{DELIVERY, Rule, search::Search},
    history::{
        Action, Behaviour, MemberField, Time,
        app::{Mode, Start},
    },
};

impl Settled<'_> {
    /// Returns whether a divided Job had its first placement until its end was reported. A part that moves before that starts anew.
    fn ran_undisturbed(&self, created: Time, completed: Time) -> bool {
        let checker = self.checker;
        let is_during = |at: Time| (created..=completed + DELIVERY).contains(&at);
        let placements = checker
            .moves
            .get(self.name)
            .into_iter()
            .flatten()
            .filter(|at| is_during(**at));
        let has_other_step = checker.steps.iter().any(|(at, _, action)| {
            *at <= completed + DELIVERY && !matches!(action, Action::Create(_))
        });
        placements.count() <= 1
            && !has_other_step
            && !checker.was_ever(self.name, |written| written.active.mode == Mode::Duplicated)
    }

    pub(super) fn check_job(&mut self) {
        let (checker, name, app) = (self.checker, self.name, &self.written.app);
        let due = app.replicas.max(1);
        let created = checker.intent.first(|intent| {
            intent
                .apps
                .get(name)
                .is_some_and(|one| one.incarnation == self.written.incarnation)
        });
        let all = checker
            .members
            .iter()
            .filter_map(|held| held.succeeded.get(name))
            .flatten();
        let mut times: Vec<Time> = all.copied().filter(|at| Some(*at) >= created).collect();
        times.sort_unstable();
        let succeeded = u32::try_from(times.len()).unwrap_or(u32::MAX);
        if succeeded > due && self.ran_undisturbed(created.unwrap_or(0), times[due as usize - 1]) {
            let message =
                format!("has {succeeded} completions, although it was complete with {due}");
            self.found.push((Rule::JobRanAgain, message));
        }
        let fails = app.image.start == Start::Never
            || (checker.setup.clusters()).any(|cluster| {
                self.intent
                    .behaves(cluster, Behaviour::BreaksPods(name.to_owned()))
            });
        let is_queued = checker.has_step(
            0,
            |step| matches!(step, Action::SetInMember(own, _, MemberField::Suspend) if own == name),
        );
        // A policy that does not look at capacity may choose a cluster without any.
        let is_pending = !self.written.active.mode.uses_capacity()
            && checker
                .members
                .iter()
                .any(|held| held.pods_of(name).any(|pod| pod.node.is_none()));
        let fits = Search {
            must_fit: true,
            ..self.search()
        }
        .best(due)
            == Some(due);
        if succeeded < due && fits && self.is_within_quota() && !(fails || is_queued || is_pending)
        {
            let message = format!(
                "has {succeeded} of {due} completions, although it fits: {:?}",
                self.binding.complaints
            );
            self.found.push((Rule::JobUnfinished, message));
        }
    }
}
