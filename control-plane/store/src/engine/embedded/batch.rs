//! Group commit batches: their transactions, the resulting changes and the replies.

use std::sync::Arc;

use bytes::Bytes;
use redb::Table;

use super::{
    layout::{self, Record},
    log::Log,
    upkeep::Upkeep,
    writer::Reply,
};
use crate::{
    Change, Object, Revision, Write,
    engine::{Applied, EngineError, TransactError},
};

/// The transactions and state blobs that share one commit.
#[derive(Default)]
pub(super) struct Batch {
    pub transactions: Vec<Transaction>,
    pub states: Vec<(String, Bytes, Reply<(), EngineError>)>,
    pub bytes: usize,
    /// What is done after the commit.
    pub upkeep: Vec<(Upkeep, Reply<bool, EngineError>)>,
}

pub(super) struct Transaction {
    pub writes: Vec<Write>,
    pub reply: Reply<Vec<Arc<Object>>, TransactError>,
    /// The number of changes applied, or the key whose precondition failed.
    pub outcome: Result<usize, crate::Key>,
}

/// The changes of one commit, with the resulting revision and deletion floor.
pub(super) struct ChangeSet {
    pub changes: Vec<Applied>,
    pub revision: Revision,
    pub floor: u64,
    pub checkpointed: u64,
}

impl Batch {
    pub(crate) fn committed_count(&self) -> u64 {
        self.transactions
            .iter()
            .filter(|transaction| transaction.outcome.is_ok())
            .count() as u64
    }

    /// Replies to every request in the batch. `objects` is the concatenation of the results of all transactions.
    pub(crate) fn send_replies(self, objects: Vec<Arc<Object>>) {
        let mut objects = objects.into_iter();
        for transaction in self.transactions {
            let response = match transaction.outcome {
                Ok(count) => Ok(objects.by_ref().take(count).collect()),
                Err(key) => Err(TransactError::Conflict(key)),
            };
            let _ = transaction.reply.send(response);
        }
        for (_, _, reply) in self.states {
            let _ = reply.send(Ok(()));
        }
    }

    pub(super) fn fail(self, error: &EngineError) {
        for transaction in self.transactions {
            let _ = transaction.reply.send(Err(error.clone().into()));
        }
        for (_, _, reply) in self.states {
            let _ = reply.send(Err(error.clone()));
        }
    }
}

/// Applies one transaction to the tables. Returns the number of changes, or the key whose precondition failed.
pub(super) fn apply(
    log: &mut Log<'_>,
    deletions: &mut Table<'_, u64, &'static [u8]>,
    writes: Vec<Write>,
    change_set: &mut ChangeSet,
) -> Result<Result<usize, crate::Key>, redb::Error> {
    let mut heads = Vec::with_capacity(writes.len());
    for write in &writes {
        let key = layout::encode_key(&write.key);
        let head = log.head(&key)?;
        if !write.precondition_holds(head.map(|head| head.revision)) {
            return Ok(Err(write.key.clone()));
        }
        heads.push((key, head));
    }
    let count = writes.len();
    for (write, (key, head)) in writes.into_iter().zip(heads) {
        change_set.revision = change_set.revision.next();
        let revision = change_set.revision;
        let change = match write.change {
            Change::Put(body) => {
                let created = head.map_or(revision, |head| head.created);
                let record = Record {
                    key: &key,
                    created,
                    revision,
                    version_at: layout::length(body.version_at),
                    content: &body.json,
                };
                log.put(record, head)?;
                Applied::Put(Arc::new(Object::assemble(
                    write.key, body, revision, created,
                )))
            }
            Change::Delete => {
                if let Some(head) = head {
                    deletions.insert(revision.0, log.delete(head, revision)?.as_slice())?;
                }
                Applied::Delete {
                    key: write.key,
                    revision,
                }
            }
        };
        change_set.changes.push(change);
    }
    Ok(Ok(count))
}

/// Writes a volatile object. Returns `false` if it has had a durable write since its renewal, because the stored state is newer then.
pub(super) fn checkpoint(log: &mut Log<'_>, object: &Object) -> Result<bool, redb::Error> {
    let key = layout::encode_key(&object.key);
    let head = log.head(&key)?;
    if head.is_none_or(|head| head.revision != object.revision) {
        return Ok(false);
    }
    let record = Record {
        key: &key,
        created: object.created,
        revision: object.revision,
        version_at: layout::length(object.version_at),
        content: &object.body().concat(),
    };
    log.put(record, head).map(|()| true)
}
