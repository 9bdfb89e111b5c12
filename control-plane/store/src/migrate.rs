//! Migration of all data from one store to another, across storage engines.

use std::path::Path;

use bytes::Bytes;
use futures::TryStreamExt as _;
use sha2::{Digest as _, Sha256};

use crate::{
    Body, Change, CommitError, Handle, Key, OpenError, Precondition, Store, StoreOptions, Write,
    batches::batches,
    encryption::cipher::PLAIN_STATES,
    engine::{
        EngineError,
        embedded::{FILE_NAME, io_error, sync_dir},
    },
    timeline::next_start,
};

/// The state blob that is not empty while a migration into the store is unfinished.
const UNFINISHED: &str = "migration/unfinished";

impl Store {
    /// Returns whether a migration into this store failed or is still running. Such a store must not be served.
    pub fn has_unfinished_migration(&self) -> bool {
        self.state(UNFINISHED).is_some_and(|mark| !mark.is_empty())
    }
}

/// The object count and checksum of a store, used to compare two stores.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContentSummary {
    pub objects: u64,
    /// The XOR of the SHA-256 digests of each key and its object (without revision), in hex. XOR makes the checksum independent
    /// of the key order, which differs between engines.
    pub checksum: String,
}

/// The reason why a migration failed or is incomplete.
#[derive(Debug, thiserror::Error)]
pub enum MigrateError {
    #[error("the destination store is not empty: it contains {0} objects")]
    NotEmpty(u64),
    #[error("the source store is empty")]
    Empty,
    #[error("failed to read a store during the migration: {0}")]
    Read(#[from] EngineError),
    #[error(
        "failed to write to the destination, which is not served until a migration succeeds: {0}"
    )]
    Write(#[from] CommitError),
    #[error("{0}")]
    Open(#[from] OpenError),
    #[error(
        "failed to verify the migration: the source has {sent:?}, the destination has {arrived:?}"
    )]
    Different {
        sent: ContentSummary,
        arrived: ContentSummary,
    },
}

/// Copies all objects and state blobs into an empty store, then reads the objects back to verify the checksum.
///
/// Objects get new revisions in the order of their old ones, and above those of the source. The destination continues the source's
/// timeline, so the agents notice a source that had gone back. After a failure the destination is marked as
/// [unfinished](Store::has_unfinished_migration), and the next migration starts it over. The content of the source is never changed.
pub async fn migrate(
    from: &Store,
    to: &Store,
    now_micros: u64,
) -> Result<ContentSummary, MigrateError> {
    if from.has_unfinished_migration() {
        return Err(EngineError::failed(
            "the source is itself the destination of an unfinished migration",
        )
        .into());
    }
    let existing = to.statistics().objects;
    if existing > 0 && !to.has_unfinished_migration() {
        return Err(MigrateError::NotEmpty(existing as u64));
    }
    to.raise_format().await?;
    to.settle_key().await?;
    to.set_state(UNFINISHED, Bytes::from_static(b"true"))
        .await?;
    clear(to).await?;

    let snapshot = from.snapshot();
    let first = next_start(snapshot.revision.max(to.revision()), now_micros);
    let timeline = from.timeline_for_copy(&snapshot, first);
    if !to
        .engine()
        .begin_epoch(to.timeline().start(), timeline)
        .await?
    {
        return Err(EngineError::failed("a control plane is using the destination").into());
    }
    // The deletions are not copied, so no watch may resume from a revision of the source.
    to.engine().compact(first);
    let mut hash = ContentHasher::default();
    for batch in batches(snapshot.objects) {
        let mut writes = Vec::new();
        for handle in batch {
            let body = handle.object().without_revision();
            hash.add(handle.key(), &body);
            writes.push(Write {
                key: handle.key().clone(),
                precondition: Precondition::Absent,
                change: Change::Put(body),
            });
        }
        commit(to, writes).await?;
    }
    for (name, value) in snapshot.states {
        if &*name != UNFINISHED && !PLAIN_STATES.contains(&&*name) {
            to.set_state(&name, value).await?;
        }
    }
    let (sent, arrived) = (hash.finish(), content(to).await?);
    if sent != arrived {
        return Err(MigrateError::Different { sent, arrived });
    }
    to.set_state(UNFINISHED, Bytes::new()).await?;
    Ok(sent)
}

/// Commits a batch. If it is too large, the error names its largest object.
async fn commit(to: &Store, writes: Vec<Write>) -> Result<(), CommitError> {
    let largest = writes.iter().max_by_key(|write| write.bytes());
    let largest = largest.map(|write| (write.key.clone(), write.bytes()));
    match (to.commit(writes).await, largest) {
        (Err(CommitError::TooLarge(why)), Some((key, bytes))) => {
            Err(CommitError::TooLarge(format!(
                "{} {} has {bytes} bytes ({why}); delete it, or raise etcd's --max-request-bytes",
                key.resource.plural(),
                key.path
            )))
        }
        (outcome, _) => outcome.map(drop),
    }
}

/// Deletes the objects that an unfinished migration has copied.
async fn clear(store: &Store) -> Result<(), MigrateError> {
    let deletion = |object: &Handle| Write {
        key: object.key().clone(),
        precondition: Precondition::At(object.revision()),
        change: Change::Delete,
    };
    for batch in batches(store.snapshot().objects) {
        store.commit(batch.iter().map(deletion).collect()).await?;
    }
    Ok(())
}

/// Migrates into a data directory that has no store yet.
pub async fn migrate_into(
    from: &Store,
    dir: &Path,
    now_micros: u64,
) -> Result<ContentSummary, MigrateError> {
    let staging_dir = dir.join("migrating");
    let failed = |source| MigrateError::Open(io_error(&staging_dir, source));
    // Remove the leftovers of an interrupted migration.
    match std::fs::remove_dir_all(&staging_dir) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(failed(error)),
        _ => {}
    }
    let options = StoreOptions::without_attributes();
    let store = Store::open(&staging_dir, options, from.keyring().clone()).await?;
    let content = migrate(from, &store, now_micros).await?;
    store.close().await?;
    std::fs::rename(staging_dir.join(FILE_NAME), dir.join(FILE_NAME)).map_err(failed)?;
    std::fs::remove_dir_all(&staging_dir).map_err(failed)?;
    sync_dir(dir)?;
    Ok(content)
}

/// Reads and decrypts all objects from the engine, and not from the cache.
async fn content(store: &Store) -> Result<ContentSummary, EngineError> {
    let mut hash = ContentHasher::default();
    let mut pages = store.engine().load();
    while let Some(page) = pages.try_next().await? {
        for object in page.objects {
            hash.add(&object.key, &object.without_revision());
        }
    }
    Ok(hash.finish())
}

#[derive(Default)]
struct ContentHasher {
    objects: u64,
    digests: [u8; 32],
}

impl ContentHasher {
    fn add(&mut self, key: &Key, body: &Body) {
        let (group, plural) = (key.resource.group(), key.resource.plural());
        self.objects += 1;
        let mut digest = Sha256::new();
        digest.update(format!("{group}/{plural}/{}\n", key.path));
        digest.update(&body.json);
        for (all, one) in self.digests.iter_mut().zip(digest.finalize()) {
            *all ^= one;
        }
    }

    fn finish(self) -> ContentSummary {
        ContentSummary {
            objects: self.objects,
            checksum: hex::encode(self.digests),
        }
    }
}
