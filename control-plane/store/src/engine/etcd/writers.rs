//! Matches watch events to pending transactions. The watch can deliver a change before etcd's response reveals the revision of
//! the transaction, so all changes since the start of the oldest pending transaction are buffered.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use parking_lot::Mutex;

use crate::{Object, Revision};

/// The maximum number of buffered changes, including those of other replicas.
const MAX_CHANGES: usize = 16_384;

/// The pending transactions of this process, and the changes buffered for them.
#[derive(Default)]
pub(crate) struct PendingWriters(Mutex<State>);

#[derive(Default)]
struct State {
    /// The revision of the latest change when each writer registered, keyed by its sequence number.
    writers: BTreeMap<u64, Revision>,
    next: u64,
    newest: Revision,
    /// The buffered changes in revision order.
    changes: VecDeque<Arc<Object>>,
}

/// The registration of one pending transaction. Dropping it unregisters the transaction.
pub(crate) struct WriterGuard<'a> {
    writers: &'a PendingWriters,
    number: u64,
}

impl PendingWriters {
    /// Registers a writer. Returns `None` if `limit` writers are already pending.
    pub(super) fn register(&self, limit: usize) -> Option<WriterGuard<'_>> {
        let state = &mut *self.0.lock();
        (state.writers.len() < limit).then(|| {
            state.next += 1;
            state.writers.insert(state.next, state.newest);
            WriterGuard {
                writers: self,
                number: state.next,
            }
        })
    }

    pub(super) fn count(&self) -> usize {
        self.0.lock().writers.len()
    }

    /// Buffers changes that the watch delivered.
    pub(crate) fn buffer_changes(&self, changes: Vec<Arc<Object>>) {
        let mut state = self.0.lock();
        if let Some(last) = changes.last() {
            state.newest = last.revision;
        }
        state.changes.extend(changes);
        state.prune();
    }
}

impl State {
    /// Drops changes that no pending writer can own, and the oldest transactions beyond [`MAX_CHANGES`].
    fn prune(&mut self) {
        let oldest = self.writers.values().next().copied();
        let mut cutoff = oldest.unwrap_or(self.newest);
        if let Some(beyond) = self.changes.len().checked_sub(MAX_CHANGES + 1) {
            cutoff = cutoff.max(self.changes[beyond].revision);
        }
        let count = self
            .changes
            .partition_point(|change| change.revision <= cutoff);
        self.changes.drain(..count);
    }
}

impl WriterGuard<'_> {
    /// Returns the objects of the transaction committed at `revision`, or `None` if they were evicted from the buffer.
    pub(crate) fn committed_objects(self, revision: Revision) -> Option<Vec<Arc<Object>>> {
        let changes = &self.writers.0.lock().changes;
        let from = changes.partition_point(|change| change.revision < revision);
        let to = changes.partition_point(|change| change.revision <= revision);
        (from < to).then(|| changes.range(from..to).cloned().collect())
    }
}

impl Drop for WriterGuard<'_> {
    fn drop(&mut self) {
        let mut state = self.writers.0.lock();
        state.writers.remove(&self.number);
        state.prune();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Attributes, Body, Key, Resource};

    fn change(revision: u64) -> Arc<Object> {
        let key = Key::new(Resource::new("", "things"), None, "a");
        let body = Body {
            json: br#"{"metadata":{}}"#.to_vec(),
            version_at: 13,
            attributes: Attributes::default(),
        };
        Arc::new(Object::assemble(key, body, Revision(revision), Revision(1)))
    }

    /// A replica that always has a pending writer must not accumulate 16,384 writes of other replicas.
    #[test]
    fn overlapping_writers_buffer_only_changes_they_may_own() {
        let writers = PendingWriters::default();
        let mut earlier = writers.register(2).unwrap();
        for own in (2..100).step_by(2) {
            let later = writers.register(2).unwrap();
            assert!(writers.register(2).is_none());
            writers.buffer_changes(vec![change(own), change(own), change(own + 1)]);
            assert_eq!(
                earlier
                    .committed_objects(Revision(own))
                    .map(|all| all.len()),
                Some(2)
            );
            assert_eq!(writers.0.lock().changes.len(), 3);
            earlier = later;
        }
        drop(earlier);
        assert!(writers.0.lock().changes.is_empty());
    }

    #[test]
    fn overflow_evicts_whole_transactions() {
        let writers = PendingWriters::default();
        let [first, second] = [(); 2].map(|()| writers.register(2).unwrap());
        writers.buffer_changes(vec![change(2), change(2)]);
        writers.buffer_changes((3..).take(MAX_CHANGES - 1).map(change).collect());
        assert!(first.committed_objects(Revision(2)).is_none());
        assert!(second.committed_objects(Revision(3)).is_some());
    }
}
