//! The writes of controllers that keep failing. The object that would carry a condition is often the one that cannot be written, so
//! `status` reads them from here.

use std::collections::BTreeMap;

use evenkeel_store::Key;
use jiff::{SignedDuration, Timestamp};
use parking_lot::RwLock;

use crate::{server::verb::ResourceRequest, status::StatusError};

/// A write that fails for less than this is an ordinary retry.
const LASTING: SignedDuration = SignedDuration::from_secs(15);
/// Controllers retry every 30 s, so a write that has not failed for this long is no longer wanted.
const FORGOTTEN: SignedDuration = SignedDuration::from_secs(90);
/// One cause, such as a full disk, may fail every write.
const MAX_FAILURES: usize = 1000;

/// The failures of the writes to one object, or to one of its subresources.
#[derive(Clone, Debug)]
pub struct FailedWrite {
    /// The object.
    pub key: Key,
    /// The kind of the object.
    pub kind: &'static str,
    /// The last error.
    pub message: String,
    /// The time of the first failure.
    pub since: Timestamp,
    last: Timestamp,
}

/// The failures by object and subresource.
#[derive(Default)]
pub struct FailedWrites(RwLock<BTreeMap<(Key, String), FailedWrite>>);

impl FailedWrites {
    /// Takes the result of a write. A conflict or a missing object only means that the controller has to read again.
    pub(crate) fn record(
        &self,
        request: &ResourceRequest,
        name: &str,
        failure: Option<&StatusError>,
    ) {
        let failure = failure.filter(|failure| !matches!(failure.code.as_u16(), 404 | 409));
        if failure.is_none() && self.0.read().is_empty() {
            return;
        }
        let id = (
            request.key(name),
            request.subresource.clone().unwrap_or_default(),
        );
        let mut all = self.0.write();
        let Some(failure) = failure else {
            all.remove(&id);
            return;
        };
        let now = request.now;
        all.retain(|_, failed| now.duration_since(failed.last) < FORGOTTEN);
        let since = all.get(&id).map_or(now, |failed| failed.since);
        if all.len() < MAX_FAILURES || all.contains_key(&id) {
            let failed = FailedWrite {
                key: id.0.clone(),
                kind: request.kind.kind,
                message: failure.message.clone(),
                since,
                last: now,
            };
            all.insert(id, failed);
        }
    }

    /// Returns the writes that have been failing for a while, and still do.
    pub fn lasting(&self, now: Timestamp) -> Vec<FailedWrite> {
        let all = self.0.read();
        let is_lasting = |failed: &&FailedWrite| {
            failed.last.duration_since(failed.since) >= LASTING
                && now.duration_since(failed.last) < FORGOTTEN
        };
        all.values().filter(is_lasting).cloned().collect()
    }
}
