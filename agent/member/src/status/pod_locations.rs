//! An index of the Works that request pod counts per cell, with the counts that their status currently has.

use std::collections::BTreeMap;

use evenkeel_shared::{
    topology::REPORT_CELLS_ANNOTATION,
    work::{CellPods, Work},
};
use parking_lot::Mutex;

use super::items::Subject;
use crate::watcher::Event;

/// One Work's request for pod locations.
#[derive(Clone, Debug, PartialEq)]
pub struct Question {
    pub subject: Subject,
    /// The current value of the Work's `status.cells`.
    pub told: Vec<CellPods>,
}

/// The requests by Work name. The Work controller's watch keeps them current.
#[derive(Debug, Default)]
pub struct Asked(Mutex<BTreeMap<String, Question>>);

impl Asked {
    /// Updates the index from a Work event.
    pub fn see(&self, event: &Event<Work>) {
        let mut questions = self.0.lock();
        match event {
            Event::Restart => questions.clear(),
            Event::Synced => {}
            Event::Deleted(work) => {
                questions.remove(work.name());
            }
            Event::Listed(work) | Event::Changed(work) => match question(work) {
                Some(question) => {
                    questions.insert(work.name().to_owned(), question);
                }
                None => {
                    questions.remove(work.name());
                }
            },
        }
    }

    /// Returns a snapshot of all requests.
    pub fn questions(&self) -> BTreeMap<String, Question> {
        self.0.lock().clone()
    }

    /// Records the value that was written to a Work's `status.cells`.
    pub fn told(&self, work: &str, cells: &[CellPods]) {
        if let Some(question) = self.0.lock().get_mut(work) {
            question.told = cells.to_vec();
        }
    }
}

fn question(work: &Work) -> Option<Question> {
    let notes = work.metadata.annotations.as_ref()?;
    let asks = notes.get(REPORT_CELLS_ANNOTATION)? == "true";
    let manifest = work.spec.workload.manifests.first().filter(|_| asks)?;
    let text = |field: &str| manifest["metadata"][field].as_str();
    let told = work.status.as_ref().map(|status| status.cells.clone());
    Some(Question {
        subject: Subject::new(
            text("namespace").unwrap_or_default(),
            manifest["kind"].as_str()?,
            text("name")?,
        ),
        told: told.unwrap_or_default(),
    })
}

/// Returns whether two versions of a Work differ in `status.cells`, and in nothing that needs a reconcile.
pub fn is_only_told(before: &Work, after: &Work) -> bool {
    let rest = |work: &Work| {
        let status = work.status.as_ref();
        status.map(|status| (status.conditions.clone(), status.manifest_statuses.clone()))
    };
    let cells = |work: &Work| work.status.as_ref().map(|status| status.cells.clone());
    cells(before) != cells(after)
        && before.spec == after.spec
        && before.metadata.deletion_timestamp == after.metadata.deletion_timestamp
        && rest(before) == rest(after)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn work(asks: bool, pods: i32) -> Work {
        serde_json::from_value(json!({
            "metadata": {"name": "w", "annotations": {REPORT_CELLS_ANNOTATION: asks.to_string()}},
            "spec": {"workload": {"manifests": [
                {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"namespace": "n", "name": "web"}}]}},
            "status": {"cells": [{"cell": "a", "pods": pods}]},
        }))
        .unwrap()
    }

    #[test]
    fn only_those_that_ask_are_told() {
        let asked = Asked::default();
        asked.see(&Event::Listed(work(true, 1)));
        let question = asked.questions().remove("w").unwrap();
        assert_eq!(question.subject, Subject::new("n", "Deployment", "web"));
        assert_eq!(question.told[0].pods, 1);
        asked.told("w", &[]);
        assert!(asked.questions()["w"].told.is_empty());
        asked.see(&Event::Changed(work(false, 1)));
        assert!(asked.questions().is_empty());
        asked.see(&Event::Changed(work(true, 1)));
        asked.see(&Event::Deleted(work(true, 1)));
        assert!(asked.questions().is_empty());
    }

    #[test]
    fn what_was_told_is_no_reason_to_go_over_a_work() {
        assert!(is_only_told(&work(true, 1), &work(true, 2)));
        assert!(!is_only_told(&work(true, 1), &work(true, 1)));
        let mut other = work(true, 2);
        other.spec.suspend_dispatching = true;
        assert!(!is_only_told(&work(true, 1), &other));
    }
}
