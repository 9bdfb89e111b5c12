//! Migration of all data from one store to another, across storage engines.

use std::{path::Path, pin::pin, sync::Arc};

use bytes::Bytes;
use futures::{Stream, TryStreamExt as _, stream};
use sha2::{Digest as _, Sha256};

use crate::{
    Body, Change, CommitError, Key, Object, OpenError, Precondition, Store, StoreOptions, Write,
    encryption::ACTIVE_KEY,
    engine::{EngineError, embedded::FILE_NAME},
    restore,
};

/// The maximum number of writes per transaction. etcd allows 128 by default.
const MAX_TXN_WRITES: usize = 100;
/// The maximum bytes per transaction, unless a single object is larger. etcd allows 1.5 MiB by default.
const MAX_TXN_BYTES: usize = 512 << 10;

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
/// Objects get new revisions from the destination. Clients that resume from an old revision get an Expired error and relist.
/// After a failure the destination is marked as [unfinished](Store::has_unfinished_migration), and the next migration starts it
/// over. The content of the source is never changed. If the source is encrypted, the destination needs the same keys.
pub async fn migrate(from: &Store, to: &Store) -> Result<ContentSummary, MigrateError> {
    if from.has_unfinished_migration() {
        return Err(EngineError::failed(
            "the source is itself the destination of an unfinished migration",
        )
        .into());
    }
    if to.has_unfinished_migration() {
        // An earlier release may have begun it, and only the current format takes writes.
        to.raise_format().await?;
        clear(to).await?;
    }
    let existing = content(to).await?;
    if existing.objects > 0 {
        return Err(MigrateError::NotEmpty(existing.objects));
    }
    from.checkpoint().await?;
    to.raise_format().await?;
    to.set_state(UNFINISHED, Bytes::from_static(b"true"))
        .await?;
    // The active key comes first, so that no Secret is ever written in plain text.
    if let Some(id) = from.state(ACTIVE_KEY) {
        to.set_state(ACTIVE_KEY, id).await?;
    }
    let mut writes = Vec::new();
    let mut bytes = 0;
    let mut hash = ContentHasher::default();
    let mut objects = pin!(objects(from));
    while let Some(object) = objects.try_next().await? {
        let (key, body) = (object.key.clone(), object.without_revision());
        hash.add(&key, &body);
        let size = body.json.len();
        if writes.len() == MAX_TXN_WRITES || (bytes > 0 && bytes + size > MAX_TXN_BYTES) {
            commit(to, std::mem::take(&mut writes)).await?;
            bytes = 0;
        }
        bytes += size;
        writes.push(Write {
            key,
            precondition: Precondition::Absent,
            change: Change::Put(body),
        });
    }
    commit(to, writes).await?;
    for (name, value) in from
        .states()
        .into_iter()
        .filter(|(name, _)| &**name != UNFINISHED)
    {
        to.set_state(&name, value).await?;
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
    let deletion = |object: Arc<Object>| Write {
        key: object.key.clone(),
        precondition: Precondition::At(object.revision),
        change: Change::Delete,
    };
    // All pages are of one revision, which a deletion in between could make unreadable.
    let deletions: Vec<_> = objects(store).map_ok(deletion).try_collect().await?;
    for deletions in deletions.chunks(MAX_TXN_WRITES) {
        store.commit(deletions.to_vec()).await?;
    }
    Ok(())
}

/// Migrates into a data directory that has no store yet. Revisions start far ahead, as they do after a restore.
pub async fn migrate_into(from: &Store, dir: &Path) -> Result<ContentSummary, MigrateError> {
    let staging_dir = dir.join("migrating");
    let failed =
        |source| MigrateError::Open(crate::engine::embedded::io_error(&staging_dir, source));
    // Remove the leftovers of an interrupted migration.
    match std::fs::remove_dir_all(&staging_dir) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(failed(error)),
        _ => {}
    }
    std::fs::create_dir_all(&staging_dir).map_err(failed)?;
    let store = Store::open_with_keys(
        &staging_dir,
        StoreOptions::without_attributes(),
        from.keyring().clone(),
    )
    .await?;
    let content = migrate(from, &store).await?;
    store.close().await?;
    let into = staging_dir.join("restored");
    restore(&staging_dir.join(FILE_NAME), &into)?;
    std::fs::rename(into.join(FILE_NAME), dir.join(FILE_NAME)).map_err(failed)?;
    std::fs::remove_dir_all(&staging_dir).map_err(failed)?;
    Ok(content)
}

async fn content(store: &Store) -> Result<ContentSummary, EngineError> {
    let mut hash = ContentHasher::default();
    let mut objects = pin!(objects(store));
    while let Some(object) = objects.try_next().await? {
        hash.add(&object.key, &object.without_revision());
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

/// Reads all objects from the engine, and not from the cache.
fn objects(store: &Store) -> impl Stream<Item = Result<Arc<Object>, EngineError>> {
    let pages = store.engine().load();
    pages
        .map_ok(|page| stream::iter(page.objects.into_iter().map(Ok)))
        .try_flatten()
}
