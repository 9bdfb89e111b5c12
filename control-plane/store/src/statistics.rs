//! Store statistics for metrics and tests.

/// The counters of a store since it was opened, and its current size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Statistics {
    /// The number of committed durable transactions.
    pub writes: u64,
    /// The number of group commits. `writes / commits` is the average batch size.
    pub commits: u64,
    /// The number of fsync calls.
    pub fsyncs: u64,
    /// The bytes written to the store file.
    pub written_bytes: u64,
    /// The number of transactions queued for the writer.
    pub pending_writes: u64,
    /// The number of fenced writes that were rejected because this process had lost leadership.
    pub late_writes: u64,
    /// The number of volatile writes (renewals), which stay in memory until the next checkpoint.
    pub volatile_writes: u64,
    /// The number of renewed objects that checkpoints flushed to disk.
    pub checkpointed: u64,
    /// The number of durable changes published to watchers.
    pub events: u64,
    pub objects: usize,
    /// The total JSON size of all current objects.
    pub bytes: usize,
    pub ring_events: usize,
    /// The bytes of the objects that the ring buffer of recent events may keep alive.
    pub ring_bytes: usize,
    pub watchers: usize,
}
