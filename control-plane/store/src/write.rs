//! Conditional transactions.

use std::sync::Arc;

use crate::{Body, Key, Object, Revision};

/// The condition that an object must meet for a write to apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Precondition {
    /// The object does not exist.
    Absent,
    /// The object exists and has this revision.
    At(Revision),
}

/// The operation that a write performs.
#[derive(Clone, Debug)]
pub enum Change {
    Put(Body),
    Delete,
}

/// One write in a transaction. Writing the same key twice in one transaction is a conflict.
#[derive(Clone, Debug)]
pub struct Write {
    pub key: Key,
    pub precondition: Precondition,
    pub change: Change,
}

impl Write {
    /// Returns whether the precondition holds for the object's current revision (`None` if it does not exist). Deleting a missing
    /// object never succeeds.
    pub(crate) fn precondition_holds(&self, current: Option<Revision>) -> bool {
        match (self.precondition, &self.change) {
            (Precondition::Absent, Change::Delete) => false,
            (Precondition::Absent, Change::Put(_)) => current.is_none(),
            (Precondition::At(revision), _) => current == Some(revision),
        }
    }

    /// Returns whether any state can satisfy the precondition.
    #[cfg(feature = "etcd")]
    pub(crate) fn is_satisfiable(&self) -> bool {
        !matches!(
            (self.precondition, &self.change),
            (Precondition::Absent, Change::Delete)
        )
    }

    pub(crate) fn is_valid(&self) -> bool {
        match &self.change {
            Change::Put(body) => body.is_valid(),
            Change::Delete => true,
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        match &self.change {
            Change::Put(body) => body.json.len(),
            Change::Delete => 0,
        }
    }
}

/// The reason why a transaction failed. A transaction is never applied partially.
#[derive(Debug, thiserror::Error)]
pub enum CommitError {
    /// A precondition failed. `current` is the stored object, if any.
    #[error("precondition failed for {key:?}")]
    Conflict {
        key: Key,
        current: Option<Arc<Object>>,
    },
    /// The write queue is full.
    #[error("too many pending writes")]
    Busy,
    /// The transaction exceeds the engine's size limit, so a retry fails too.
    #[error("the object is too large to be stored: {0}")]
    TooLarge(String),
    /// The store is closing or its engine failed. The transaction may or may not have been committed.
    #[error("the store is not available: {0}")]
    Unavailable(String),
}
