//! What the kinds of batch and machine learning projects mean, as far as the conventions do not say.
//!
//! The facts come from each project's API types and controller. A row applies to every version of its kinds.

mod argo;
mod leader_worker_set;
pub(crate) mod references;
mod rows;
mod spark;
mod train_job;

use evenkeel_shared::{binding::ReplicaRequirements, job::JobPhase};
use serde_json::Value;

use crate::{
    builtin::{self, health::has_condition},
    pod_sets::PodSet,
};

/// Returns the requirements of a pod template.
type ReadPod<'a> = &'a dyn Fn(&Value) -> Option<ReplicaRequirements>;

/// What is known about some kinds of one group.
pub(crate) struct Row {
    group: &'static str,
    kinds: &'static [&'static str],
    pub pods: Pods,
    /// The requirements of a replica that consists of several pods.
    pub replica: Option<fn(&Value, ReadPod<'_>) -> Option<ReplicaRequirements>>,
    /// A label that all its pods have, and the pointer to the value of that label.
    pub pod_label: Option<(&'static str, &'static str)>,
    /// It is `None` for a kind that never ends.
    pub ending: Option<Ending>,
    /// The kinds of the objects that it names in fields of its own, each with the path of the names.
    references: &'static [(references::Target, &'static str)],
}

/// Where a kind says which pods it needs.
pub(crate) enum Pods {
    /// In pod templates, which the built-in rules or the conventions find.
    Templates,
    /// In fields of its own. The function reads the spec at the pointer.
    Fields(&'static str, fn(&Value) -> Vec<PodSet<'static>>),
    /// It only describes the pods of other objects.
    None,
}

/// How the status of a kind shows its phase. One sign of a list is enough, and a job without any sign waits.
pub(crate) struct Ending {
    failed: &'static [Sign],
    succeeded: &'static [Sign],
    running: &'static [Sign],
    /// The pointers to the seconds after which an ended object deletes itself, the most specific first. One with a phase applies only to that.
    pub time_to_live: &'static [(&'static str, Option<JobPhase>)],
    /// The pointer to the field by which a queue starts and stops it.
    pub suspend: &'static str,
}

enum Sign {
    /// The condition of this type is True.
    Condition(&'static str),
    /// The condition of this type is absent, or not False.
    NotDenied(&'static str),
    /// The text at a path is one of these.
    Word(&'static str, &'static [&'static str]),
    /// A number at a path is above zero.
    Count(&'static str),
    Absent(&'static str),
    All(&'static [Self]),
}

/// Returns the row of a kind.
pub(crate) fn row_of_kind(group: &str, kind: &str) -> Option<&'static Row> {
    rows::ROWS
        .iter()
        .find(|row| row.group == group && row.kinds.contains(&kind))
}

pub(crate) fn row(object: &Value) -> Option<&'static Row> {
    let (group, kind) = builtin::group_kind(object);
    row_of_kind(group, kind)
}

pub(crate) fn ending(object: &Value) -> Option<&'static Ending> {
    row(object)?.ending.as_ref()
}

/// Returns the labels by which the pods of custom resources name their object.
pub(crate) fn pod_labels() -> impl Iterator<Item = &'static str> {
    rows::ROWS.iter().filter_map(|row| Some(row.pod_label?.0))
}

/// Returns the values at a path such as `/groups/*/ready`, in which `*` stands for every item or field.
fn values_at<'a>(root: &'a Value, path: &str) -> Vec<&'a Value> {
    let mut found = vec![root];
    for step in path.split('/').skip(1) {
        let mut below = Vec::new();
        for value in found {
            match (step, value) {
                ("*", Value::Array(items)) => below.extend(items),
                ("*", Value::Object(fields)) => below.extend(fields.values()),
                _ => below.extend(value.get(step)),
            }
        }
        found = below;
    }
    found
}

impl Sign {
    fn shows_in(&self, status: &Value) -> bool {
        match self {
            Self::Condition(type_) => has_condition(status, type_, "True"),
            Self::NotDenied(type_) => !has_condition(status, type_, "False"),
            Self::Word(path, words) => values_at(status, path)
                .iter()
                .any(|value| words.iter().any(|word| *value == word)),
            Self::Count(path) => values_at(status, path)
                .iter()
                .any(|count| count.as_i64() > Some(0)),
            Self::Absent(path) => values_at(status, path).is_empty(),
            Self::All(signs) => signs.iter().all(|sign| sign.shows_in(status)),
        }
    }
}

impl Ending {
    pub(crate) fn phase(&self, status: &Value) -> JobPhase {
        let shows = |signs: &[Sign]| signs.iter().any(|sign| sign.shows_in(status));
        if shows(self.failed) {
            JobPhase::Failed
        } else if shows(self.succeeded) {
            JobPhase::Succeeded
        } else if shows(self.running) {
            JobPhase::Running
        } else {
            JobPhase::Waiting
        }
    }
}
