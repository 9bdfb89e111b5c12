//! Store configuration: limits and intervals.

use std::{sync::Arc, time::Duration};

use crate::{Attributes, Resource};

/// A function that extracts labels and selectable fields from an object's JSON. It is called for objects read from an engine.
pub type AttributeExtractor = Arc<dyn Fn(&Resource, &[u8]) -> Attributes + Send + Sync>;

/// The limits on history, queues and batches of a store.
#[derive(Clone)]
pub struct StoreOptions {
    pub attributes: AttributeExtractor,
    /// The maximum bytes of objects in the ring buffer of recent events, which bounds how old the revision of a list can be.
    /// Default 16 MiB.
    pub ring_bytes: usize,
    /// The maximum number of events in the ring buffer. Default 16,384.
    pub ring_events: usize,
    /// The maximum number of deletions retained in memory and on disk. It bounds how far back a watch can start. Default 8,192.
    pub deletions: usize,
    /// The maximum bytes of the retained deleted objects. Default 8 MiB.
    pub deletion_bytes: usize,
    /// The maximum number of events queued for one watcher before it gets [`Lagged`](crate::Lagged). Default 8,192.
    pub watcher_events: usize,
    /// The maximum number of queued transactions. Further ones fail with [`Busy`](crate::CommitError::Busy). Default 4,096.
    pub max_pending_writes: usize,
    /// The maximum bytes of objects queued for the writer. Default 64 MiB.
    pub max_pending_bytes: usize,
    /// The maximum number of transactions per fsync. Default 1,024.
    pub max_batch_writes: usize,
    /// The bytes of objects at which a batch (one fsync) accepts no further transaction. Default 8 MiB.
    pub max_batch_bytes: usize,
    /// The interval at which volatile writes are flushed to disk. A crash loses at most one interval of them. Default 30 s.
    pub checkpoint_interval: Duration,
    /// The maximum number of volatile objects flushed per commit, so that a checkpoint does not stall other writes.
    /// Default 500.
    pub checkpoint_chunk: usize,
    /// The size of the embedded engine's page cache in bytes. Only the writer benefits, because reads come from the watch cache.
    /// Default 8 MiB.
    pub engine_cache_bytes: usize,
}

impl StoreOptions {
    /// Returns the default options.
    pub fn new(attributes: AttributeExtractor) -> Self {
        Self {
            attributes,
            ring_bytes: 16 << 20,
            ring_events: 16_384,
            deletions: 8_192,
            deletion_bytes: 8 << 20,
            watcher_events: 8_192,
            max_pending_writes: 4_096,
            max_pending_bytes: 64 << 20,
            max_batch_writes: 1_024,
            max_batch_bytes: 8 << 20,
            checkpoint_interval: Duration::from_secs(30),
            checkpoint_chunk: 500,
            engine_cache_bytes: 8 << 20,
        }
    }

    /// Returns the default options with an extractor that yields no labels or fields.
    pub fn without_attributes() -> Self {
        Self::new(Arc::new(|_, _| Attributes::default()))
    }
}
