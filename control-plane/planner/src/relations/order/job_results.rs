//! How the Jobs of a policy's last release have ended. A TTL, or Helm, deletes a Job, and what depends on it still has to know.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

/// Jobs that are created within this time of each other belong to one release. A later release supersedes it.
const RELEASE: SignedDuration = SignedDuration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct JobResult {
    pub created: Timestamp,
    pub is_complete: bool,
}

/// The results by the path of their Job, which is `namespace/name`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct JobResults(BTreeMap<String, JobResult>);

impl JobResults {
    pub(super) fn record(&mut self, path: &str, result: JobResult) {
        self.0.insert(path.to_owned(), result);
        let latest = self
            .0
            .values()
            .map(|result| result.created)
            .fold(result.created, Timestamp::max);
        self.0
            .retain(|_, result| latest.duration_since(result.created) <= RELEASE);
    }

    pub(super) fn forget(&mut self, path: &str) {
        self.0.remove(path);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the paths of the Jobs that were not complete when they were last seen.
    pub(super) fn incomplete(&self) -> impl Iterator<Item = &str> {
        self.0
            .iter()
            .filter(|(_, result)| !result.is_complete)
            .map(|(path, _)| path.as_str())
    }
}
