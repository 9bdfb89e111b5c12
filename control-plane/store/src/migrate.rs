//! Migration of all data from one store to another, across storage engines.

use std::{fmt::Write as _, path::Path};

use sha2::{Digest as _, Sha256};

pub use crate::compat::migrate::*;
use crate::{
    Body, Change, CommitError, Key, OpenError, Precondition, Store, StoreOptions, Write,
    engine::{EngineError, RangeQuery, embedded::FILE_NAME},
    restore,
};

/// The maximum number of writes per transaction. etcd allows 128 by default.
const MAX_TXN_WRITES: usize = 100;
/// The maximum bytes per transaction, unless a single object is larger. etcd allows 1.5 MiB by default.
const MAX_TXN_BYTES: usize = 512 << 10;
/// The number of objects read per page.
const PAGE_SIZE: usize = 1_000;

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
    #[error("{0}")]
    Read(#[from] EngineError),
    #[error("{0}")]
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
/// A failure can leave a partial copy in the destination; the content of the source is never changed.
pub async fn migrate(from: &Store, to: &Store) -> Result<ContentSummary, MigrateError> {
    let existing = content(to).await?;
    if existing.objects > 0 {
        return Err(MigrateError::NotEmpty(existing.objects));
    }
    from.checkpoint().await?;
    let mut writes = Vec::new();
    let mut bytes = 0;
    let mut hash = ContentHasher::default();
    let mut pages = ObjectPager::new(from);
    while let Some((key, body)) = pages.next().await? {
        hash.add(&key, &body);
        let size = body.json.len();
        if writes.len() == MAX_TXN_WRITES || (bytes > 0 && bytes + size > MAX_TXN_BYTES) {
            to.commit(std::mem::take(&mut writes)).await?;
            bytes = 0;
        }
        bytes += size;
        writes.push(Write {
            key,
            precondition: Precondition::Absent,
            change: Change::Put(body),
        });
    }
    to.commit(writes).await?;
    for (name, value) in from.states() {
        to.set_state(&name, value).await?;
    }
    let (sent, arrived) = (hash.finish(), content(to).await?);
    if sent == arrived {
        Ok(sent)
    } else {
        Err(MigrateError::Different { sent, arrived })
    }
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
    let store = Store::open(&staging_dir, StoreOptions::without_attributes()).await?;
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
    let mut pages = ObjectPager::new(store);
    while let Some((key, body)) = pages.next().await? {
        hash.add(&key, &body);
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
        let mut checksum = String::new();
        for byte in self.digests {
            // Writing to a `String` cannot fail.
            let _ = write!(checksum, "{byte:02x}");
        }
        ContentSummary {
            objects: self.objects,
            checksum,
        }
    }
}

/// An async iterator over all objects of an engine, which reads them page by page.
struct ObjectPager<'a> {
    store: &'a Store,
    query: Option<RangeQuery>,
    buffered: std::vec::IntoIter<(Key, Body)>,
}

impl<'a> ObjectPager<'a> {
    fn new(store: &'a Store) -> Self {
        Self {
            store,
            query: Some(RangeQuery {
                limit: PAGE_SIZE,
                ..RangeQuery::default()
            }),
            buffered: Vec::new().into_iter(),
        }
    }

    async fn next(&mut self) -> Result<Option<(Key, Body)>, EngineError> {
        loop {
            if let Some(next) = self.buffered.next() {
                return Ok(Some(next));
            }
            let Some(mut query) = self.query.take() else {
                return Ok(None);
            };
            let page = self.store.engine().range(query.clone()).await?;
            let objects: Vec<_> = page
                .objects
                .iter()
                .map(|object| (object.key.clone(), object.without_revision()))
                .collect();
            if page.more {
                query.after = objects.last().map(|(key, _)| key.clone());
                query.at = Some(page.revision);
                self.query = Some(query);
            }
            self.buffered = objects.into_iter();
        }
    }
}
