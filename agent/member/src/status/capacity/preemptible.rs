//! Tracks the Works whose workloads can be preempted.

use std::{collections::HashMap, time::Duration};

use evenkeel_shared::{capacity::PREEMPTIBLE_ANNOTATION, work::Work};
use tokio::time::Instant;

use crate::status::{items::WorkloadId, pod_locations::subject_of};

/// For this long after its Work is gone, the pods of a workload count as leaving. The garbage collector deletes them meanwhile.
const COLLECTION_TIME: Duration = Duration::from_mins(1);

#[derive(Debug, Default)]
pub(in crate::status) struct PreemptibleWorks {
    works: HashMap<String, WorkloadId>,
    deleted: HashMap<WorkloadId, Instant>,
}

impl PreemptibleWorks {
    pub(crate) fn see(&mut self, work: &Work) {
        let annotations = work.metadata.annotations.as_ref();
        let is_preemptible =
            annotations.is_some_and(|all| all.contains_key(PREEMPTIBLE_ANNOTATION));
        self.works.remove(work.name());
        let Some(subject) = subject_of(work) else {
            return;
        };
        self.deleted.remove(&subject);
        if is_preemptible {
            self.works.insert(work.name().to_owned(), subject);
        }
    }

    pub(crate) fn forget(&mut self, name: &str) {
        if let Some(subject) = self.works.remove(name) {
            self.deleted.insert(subject, Instant::now());
        }
    }

    /// Returns the Work of each workload. It is `None` for one whose Work has just been deleted.
    pub(crate) fn by_workload(&mut self) -> HashMap<WorkloadId, Option<String>> {
        self.deleted.retain(|_, at| at.elapsed() < COLLECTION_TIME);
        let deleted = self.deleted.keys().map(|subject| (*subject, None));
        let works = (self.works.iter()).map(|(work, subject)| (*subject, Some(work.clone())));
        deleted.chain(works).collect()
    }
}
