//! Promise 3: a training that has ended does not start again, although it has deleted itself.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::{Checker, Rule, world::text};
use crate::history::{Cluster, Time};

#[derive(Default)]
pub(super) struct Trainings {
    /// The UIDs of the members' objects that have not ended.
    pub running: BTreeSet<String>,
    /// When each training has ended in each cluster.
    ended: BTreeMap<(String, Cluster), Time>,
    /// Whether the control plane has had an accident, after which it may not know a result.
    pub may_be_forgotten: bool,
}

impl Checker {
    pub(super) fn observe_training(&mut self, cluster: Cluster, object: &Value, is_deleted: bool) {
        let name = text(&object["metadata"]["name"]);
        let uid = text(&object["metadata"]["uid"]);
        self.changed.insert(name.to_owned(), self.now);
        let has_ended = object["status"]["conditions"][0]["status"] == "True";
        if !has_ended && !is_deleted {
            if self.trainings.running.insert(uid.to_owned()) {
                self.note(format!("{cluster} starts {name}"));
                self.check_first_run(name, cluster);
            }
        } else if self.trainings.running.remove(uid) && has_ended {
            self.note(format!("{cluster} completes {name}"));
            self.trainings
                .ended
                .insert((name.to_owned(), cluster), self.now);
        }
    }

    /// Another cluster may start a training while the news of its end is under way. The same cluster never may.
    fn check_first_run(&mut self, name: &str, cluster: Cluster) {
        if self.trainings.may_be_forgotten {
            return;
        }
        let is_known = |other: &Cluster| {
            let ended = self.trainings.ended.get(&(name.to_owned(), *other));
            ended.is_some_and(|at| {
                *other == cluster || *at < self.horizon(*other).min(self.horizon(cluster))
            })
        };
        if let Some(other) = self.setup.clusters().find(is_known) {
            let message = format!("starts in {cluster}, although it has ended in {other}");
            self.report(Rule::JobRanAgain, name, Some(cluster), message);
        }
    }
}
