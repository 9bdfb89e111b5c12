//! Promise 6: a Job that can run has all its completions.

use super::Settled;
use crate::{
    checker::{Rule, search::Search},
    history::{Action, Behaviour, MemberField, app::Start},
};

impl Settled<'_> {
    pub(super) fn check_job(&mut self) {
        let (checker, name, app) = (self.checker, self.name, &self.written.app);
        let due = app.replicas.max(1);
        let created = checker.intent.first(|intent| {
            intent
                .apps
                .get(name)
                .is_some_and(|one| one.incarnation == self.written.incarnation)
        });
        let times = checker
            .members
            .iter()
            .filter_map(|held| held.succeeded.get(name))
            .flatten();
        let succeeded = times
            .filter(|at| Some(**at) >= created)
            .map(|_| 1)
            .sum::<u32>();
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
