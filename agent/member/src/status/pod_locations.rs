//! An index of the Works that request pod counts per cell, with the counts that their status currently has.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use evenkeel_interpreter::jobs;
use evenkeel_shared::{
    topology::REPORT_CELLS_ANNOTATION,
    work::{CellPods, Work},
};
use parking_lot::Mutex;
use serde_json::Value;

use super::{capacity::PreemptibleWorks, items::WorkloadId};

/// One Work's request for pod locations.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct PodLocationRequest {
    pub subject: WorkloadId,
    /// The current value of the Work's `status.cells`.
    pub told: Vec<CellPods>,
}

/// What the Works ask for. The Work controller's watch keeps it current.
#[derive(Debug, Default)]
pub(crate) struct PodLocationIndex {
    /// The requests by Work name.
    requests: Mutex<BTreeMap<String, PodLocationRequest>>,
    /// The Works that have counts and no longer request them.
    outdated: Mutex<BTreeSet<String>>,
    preemptible: Mutex<PreemptibleWorks>,
}

impl PodLocationIndex {
    /// Takes the latest state of a Work.
    pub(crate) fn see(&self, work: &Work) {
        self.preemptible.lock().see(work);
        let mut requests = self.requests.lock();
        let mut outdated = self.outdated.lock();
        outdated.remove(work.name());
        if let Some(request) = request(work) {
            requests.insert(work.name().to_owned(), request);
            return;
        }
        requests.remove(work.name());
        if work.status.iter().any(|status| !status.cells.is_empty()) {
            outdated.insert(work.name().to_owned());
        }
    }

    pub(crate) fn forget(&self, name: &str) {
        self.preemptible.lock().forget(name);
        self.requests.lock().remove(name);
        self.outdated.lock().remove(name);
    }

    /// Returns a snapshot of all requests.
    pub(crate) fn questions(&self) -> BTreeMap<String, PodLocationRequest> {
        self.requests.lock().clone()
    }

    /// Returns the Works whose counts are to be removed, because the control plane would take them for current.
    pub(super) fn outdated(&self) -> BTreeSet<String> {
        self.outdated.lock().clone()
    }

    /// Returns the Work of each preemptible workload. It is `None` for one whose Work has just been deleted.
    pub(super) fn preemptible(&self) -> HashMap<WorkloadId, Option<String>> {
        self.preemptible.lock().by_workload()
    }

    /// Records the value that was written to a Work's `status.cells`.
    pub(crate) fn told(&self, work: &str, cells: &[CellPods]) {
        if let Some(request) = self.requests.lock().get_mut(work) {
            request.told = cells.to_vec();
        }
    }
}

/// Returns the workload of a Work's first manifest.
pub(super) fn subject_of(work: &Work) -> Option<WorkloadId> {
    let manifest = work.spec.workload.manifests.first()?;
    let text = |field: &str| manifest["metadata"][field].as_str();
    let reported = work.status.as_ref();
    let status = reported.and_then(|status| status.manifest_statuses.first()?.status.as_ref());
    let (kind, name) = match jobs::pod_label(manifest, status.unwrap_or(&Value::Null)) {
        Some(label) => label,
        None => (manifest["kind"].as_str()?, text("name")?),
    };
    Some(WorkloadId::new(
        text("namespace").unwrap_or_default(),
        kind,
        name,
    ))
}

fn request(work: &Work) -> Option<PodLocationRequest> {
    let annotations = work.metadata.annotations.as_ref()?;
    let is_requested = annotations.get(REPORT_CELLS_ANNOTATION)? == "true";
    let subject = subject_of(work).filter(|_| is_requested)?;
    let reported_cells = work.status.as_ref().map(|status| status.cells.clone());
    Some(PodLocationRequest {
        subject,
        told: reported_cells.unwrap_or_default(),
    })
}

/// Returns whether two versions of a Work differ in `status.cells`, and in nothing that needs a reconcile.
pub(crate) fn only_cells_changed(before: &Work, after: &Work) -> bool {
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

    fn work(is_requested: bool, pods: i32) -> Work {
        serde_json::from_value(json!({
            "metadata": {"name": "w", "annotations": {REPORT_CELLS_ANNOTATION: is_requested.to_string()}},
            "spec": {"workload": {"manifests": [
                {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"namespace": "n", "name": "web"}}]}},
            "status": {"cells": [{"cell": "a", "pods": pods}]},
        }))
        .unwrap()
    }

    #[test]
    fn only_annotated_works_are_indexed() {
        let index = PodLocationIndex::default();
        index.see(&work(true, 1));
        let request = index.questions().remove("w").unwrap();
        assert_eq!(request.subject, WorkloadId::new("n", "Deployment", "web"));
        assert_eq!(request.told[0].pods, 1);
        index.told("w", &[]);
        assert!(index.questions()["w"].told.is_empty());
        index.see(&work(false, 1));
        assert!(index.questions().is_empty());
        assert!(index.outdated().contains("w"));
        index.see(&work(true, 1));
        assert!(index.outdated().is_empty());
        index.forget("w");
        assert!(index.questions().is_empty());
    }

    #[test]
    fn a_change_of_cells_needs_no_reconcile() {
        assert!(only_cells_changed(&work(true, 1), &work(true, 2)));
        assert!(!only_cells_changed(&work(true, 1), &work(true, 1)));
        let mut other = work(true, 2);
        other.spec.suspend_dispatching = true;
        assert!(!only_cells_changed(&work(true, 1), &other));
    }
}
