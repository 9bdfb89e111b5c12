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
pub struct Writers(Mutex<Waiting>);

#[derive(Default)]
struct Waiting {
    /// The revision of the latest change when each writer registered, keyed by its sequence number.
    writers: BTreeMap<u64, Revision>,
    next: u64,
    newest: Revision,
    /// The buffered changes in revision order.
    changes: VecDeque<Arc<Object>>,
}

/// The registration of one pending transaction. Dropping it unregisters the transaction.
pub struct Writer<'a> {
    among: &'a Writers,
    number: u64,
}

impl Writers {
    /// Registers a writer. Returns `None` if `limit` writers are already pending.
    pub fn join(&self, most: usize) -> Option<Writer<'_>> {
        let waiting = &mut *self.0.lock();
        (waiting.writers.len() < most).then(|| {
            waiting.next += 1;
            waiting.writers.insert(waiting.next, waiting.newest);
            Writer {
                among: self,
                number: waiting.next,
            }
        })
    }

    pub fn count(&self) -> usize {
        self.0.lock().writers.len()
    }

    /// Buffers changes that the watch delivered.
    pub fn keep(&self, changes: Vec<Arc<Object>>) {
        let mut waiting = self.0.lock();
        if let Some(last) = changes.last() {
            waiting.newest = last.revision;
        }
        waiting.changes.extend(changes);
        waiting.forget();
    }
}

impl Waiting {
    /// Drops changes that no pending writer can own, and the oldest transactions beyond [`MAX_CHANGES`].
    fn forget(&mut self) {
        let oldest = self.writers.values().next().copied();
        let mut past = oldest.unwrap_or(self.newest);
        if let Some(beyond) = self.changes.len().checked_sub(MAX_CHANGES + 1) {
            past = past.max(self.changes[beyond].revision);
        }
        let count = self.changes.partition_point(|one| one.revision <= past);
        self.changes.drain(..count);
    }
}

impl Writer<'_> {
    /// Returns the objects of the transaction committed at `revision`, or `None` if they were evicted from the buffer.
    pub fn made(self, revision: Revision) -> Option<Vec<Arc<Object>>> {
        let changes = &self.among.0.lock().changes;
        let from = changes.partition_point(|one| one.revision < revision);
        let to = changes.partition_point(|one| one.revision <= revision);
        (from < to).then(|| changes.range(from..to).cloned().collect())
    }
}

impl Drop for Writer<'_> {
    fn drop(&mut self) {
        let mut waiting = self.among.0.lock();
        waiting.writers.remove(&self.number);
        waiting.forget();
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
    fn writers_that_overlap_keep_only_what_may_be_theirs() {
        let writers = Writers::default();
        let mut earlier = writers.join(2).unwrap();
        for own in (2..100).step_by(2) {
            let later = writers.join(2).unwrap();
            assert!(writers.join(2).is_none());
            writers.keep(vec![change(own), change(own), change(own + 1)]);
            assert_eq!(earlier.made(Revision(own)).map(|all| all.len()), Some(2));
            assert_eq!(writers.0.lock().changes.len(), 3);
            earlier = later;
        }
        drop(earlier);
        assert!(writers.0.lock().changes.is_empty());
    }

    #[test]
    fn of_too_many_changes_whole_transactions_are_forgotten() {
        let writers = Writers::default();
        let [first, second] = [(); 2].map(|()| writers.join(2).unwrap());
        writers.keep(vec![change(2), change(2)]);
        writers.keep((3..).take(MAX_CHANGES - 1).map(change).collect());
        assert!(first.made(Revision(2)).is_none());
        assert!(second.made(Revision(3)).is_some());
    }
}
