//! Tracks the Works whose workloads can be preempted.

use std::{collections::HashMap, time::Duration};

use evenkeel_shared::{capacity::PREEMPTIBLE_ANNOTATION, work::Work};
use tokio::time::Instant;

use crate::{
    status::{items::WorkloadId, pod_locations::subject_of},
    watcher::Event,
};

/// For this long after its Work is gone, the pods of a workload count as leaving. The garbage collector deletes them meanwhile.
const COLLECTION_TIME: Duration = Duration::from_mins(1);

#[derive(Debug, Default)]
pub(in crate::status) struct PreemptibleWorks {
    works: HashMap<String, WorkloadId>,
    deleted: HashMap<WorkloadId, Instant>,
}

impl PreemptibleWorks {
    pub(crate) fn see(&mut self, event: &Event<Work>) {
        match event {
            Event::Restart => {
                for (_, subject) in self.works.drain() {
                    self.deleted.insert(subject, Instant::now());
                }
            }
            Event::Synced => {}
            Event::Deleted(work) => {
                if let Some(subject) = self.works.remove(work.name()) {
                    self.deleted.insert(subject, Instant::now());
                }
            }
            Event::Listed(work) | Event::Changed(work) => {
                let is_preemptible = (work.metadata.annotations.as_ref())
                    .is_some_and(|all| all.contains_key(PREEMPTIBLE_ANNOTATION));
                let subject = subject_of(work);
                if let Some(subject) = &subject {
                    self.deleted.remove(subject);
                }
                match subject.filter(|_| is_preemptible) {
                    Some(subject) => self.works.insert(work.name().to_owned(), subject),
                    None => self.works.remove(work.name()),
                };
            }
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
