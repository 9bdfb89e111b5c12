//! The encrypted file in which the agent keeps its Works. Its key is beside the agent's identity.
//!
//! The file is only a copy. If it is damaged, or its key is lost, it is replaced, and the Works are downloaded again.

use std::{
    fs::OpenOptions,
    os::unix::fs::OpenOptionsExt as _,
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
    sync::Arc,
};

use aws_lc_rs::aead::{AES_256_GCM_SIV, Aad, NONCE_LEN, Nonce, RandomizedNonceKey};
use bytes::Bytes;
use evenkeel_member::deliver::store::{Change, Disk, DiskError, WorkStore};
use futures::future::BoxFuture;
use redb::{
    Database, DatabaseError, ReadableDatabase as _, ReadableTable as _, TableDefinition,
    backends::FileBackend,
};
use tokio::sync::OnceCell;

use crate::identity::IdentityStore;

const FILE_NAME: &str = "works.redb";
const RECORDS: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("records");
/// The operating system caches the file too, and gives that memory back when it is needed.
const CACHE_BYTES: usize = 1 << 20;

/// The Works of this replica. The file is opened when they are first needed, and stays open.
pub(crate) struct LocalWorks {
    path: PathBuf,
    identity: IdentityStore,
    store: OnceCell<WorkStore>,
}

impl LocalWorks {
    pub(crate) fn new(directory: &Path, identity: IdentityStore) -> Self {
        Self {
            path: directory.join(FILE_NAME),
            identity,
            store: OnceCell::new(),
        }
    }

    /// Returns the store. Without a file that can be written, it is in memory.
    pub(crate) async fn store(&self) -> &WorkStore {
        let open = async || match self.open_file().await {
            Ok(file) => WorkStore::on(Arc::new(file)),
            Err(error) => {
                tracing::warn!(path = %self.path.display(), %error, "failed to open the file for the Works, so they are kept in memory and a restart needs the control plane; check --state-dir");
                WorkStore::default()
            }
        };
        self.store.get_or_init(open).await
    }

    async fn open_file(&self) -> Result<WorkFile, DiskError> {
        let key = self.identity.work_key().await?;
        let path = self.path.clone();
        tokio::task::spawn_blocking(move || WorkFile::open_or_replace(path, &key)).await?
    }

    /// Returns whether this replica, which stands by, could enforce the Works without the control plane.
    pub(crate) async fn could_enforce(&self) -> bool {
        // Only a leader creates the file and its key.
        if !self.path.exists() {
            return false;
        }
        let store = self.store().await;
        store.compare_with(&self.identity.load_memory().await);
        store.is_current()
    }

    /// Returns whether this replica, which leads, has current Works.
    pub(crate) fn is_current(&self) -> bool {
        self.store.get().is_some_and(WorkStore::is_current)
    }
}

/// Turns a panic into an error. redb panics on some damaged pages.
fn guarded<T>(access: impl FnOnce() -> Result<T, DiskError>) -> Result<T, DiskError> {
    catch_unwind(AssertUnwindSafe(access)).unwrap_or_else(|_| Err("the file is damaged".into()))
}

#[derive(Clone)]
struct WorkFile {
    path: PathBuf,
    database: Arc<Database>,
    key: Arc<RandomizedNonceKey>,
}

impl WorkFile {
    fn open_or_replace(path: PathBuf, key: &[u8]) -> Result<Self, DiskError> {
        let error = match guarded(|| Self::open(path.clone(), key)) {
            Ok(file) => return Ok(file),
            Err(error) => error,
        };
        let is_in_use = matches!(
            error.downcast_ref(),
            Some(DatabaseError::DatabaseAlreadyOpen)
        );
        if is_in_use || !path.exists() {
            return Err(error);
        }
        tracing::warn!(path = %path.display(), %error, "failed to read the stored Works, replacing their file");
        std::fs::remove_file(&path)?;
        Self::open(path, key)
    }

    fn open(path: PathBuf, key: &[u8]) -> Result<Self, DiskError> {
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(&path)?;
        let database = Database::builder()
            .set_cache_size(CACHE_BYTES)
            .set_check_integrity_on_open(true)
            .create_with_backend(FileBackend::new(file))?;
        let opened = Self {
            path,
            database: Arc::new(database),
            key: Arc::new(RandomizedNonceKey::new(&AES_256_GCM_SIV, key)?),
        };
        // That creates the table, and any record shows whether the key fits.
        opened.commit(Vec::new())?;
        if let Some(first) = opened.keys()?.first() {
            opened.read(first)?;
        }
        Ok(opened)
    }

    /// Encrypts a value. It opens only under its own name, so no record can pass for another.
    fn seal(&self, name: &str, value: &[u8]) -> Result<Vec<u8>, DiskError> {
        let mut sealed = value.to_vec();
        let nonce = self
            .key
            .seal_in_place_append_tag(Aad::from(name), &mut sealed)?;
        sealed.extend_from_slice(nonce.as_ref());
        Ok(sealed)
    }

    fn unseal(&self, name: &str, sealed: &[u8]) -> Option<Bytes> {
        let (ciphertext, nonce) = sealed.split_last_chunk::<NONCE_LEN>()?;
        let mut value = ciphertext.to_vec();
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let length = self
            .key
            .open_in_place(nonce, Aad::from(name), &mut value)
            .ok()?
            .len();
        value.truncate(length);
        Some(value.into())
    }

    fn commit(&self, changes: Vec<Change>) -> Result<(), DiskError> {
        let transaction = self.database.begin_write()?;
        let mut table = transaction.open_table(RECORDS)?;
        for (name, value) in changes {
            match value {
                Some(value) => table.insert(name.as_str(), self.seal(&name, &value)?.as_slice())?,
                None => table.remove(name.as_str())?,
            };
        }
        drop(table);
        Ok(transaction.commit()?)
    }
}

impl Disk for WorkFile {
    fn read(&self, name: &str) -> Result<Option<Bytes>, DiskError> {
        guarded(|| {
            let table = self.database.begin_read()?.open_table(RECORDS)?;
            let Some(sealed) = table.get(name)? else {
                return Ok(None);
            };
            let value = self.unseal(name, sealed.value());
            Ok(Some(
                value.ok_or("a record is damaged, or has another key")?,
            ))
        })
    }

    fn keys(&self) -> Result<Vec<String>, DiskError> {
        guarded(|| {
            let table = self.database.begin_read()?.open_table(RECORDS)?;
            let records = table.iter()?;
            records
                .map(|record| Ok(record?.0.value().to_owned()))
                .collect()
        })
    }

    fn write(&self, changes: Vec<Change>) -> BoxFuture<'static, Result<(), DiskError>> {
        let file = self.clone();
        // Flash storage can take seconds for a sync, and the heartbeat shares the agent's one thread.
        Box::pin(async { tokio::task::spawn_blocking(move || file.commit(changes)).await? })
    }

    fn discard(&self) {
        // A file that stays is no longer current as soon as the agent acts on a change.
        if let Err(error) = std::fs::remove_file(&self.path) {
            tracing::warn!(path = %self.path.display(), %error, "failed to delete the stored Works");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: [u8; 32] = [1; 32];
    const SECRET: &[u8] = b"a password that must not be found";

    fn written(folder: &tempfile::TempDir) -> PathBuf {
        let path = folder.path().join(FILE_NAME);
        let file = WorkFile::open_or_replace(path.clone(), &KEY).unwrap();
        let value = Bytes::from(SECRET.repeat(1000));
        file.commit(vec![("a".to_owned(), Some(value))]).unwrap();
        path
    }

    #[test]
    fn records_are_encrypted_and_outlive_the_process() {
        let folder = tempfile::tempdir().unwrap();
        let path = written(&folder);
        let bytes = std::fs::read(&path).unwrap();
        assert!(!bytes.windows(SECRET.len()).any(|window| window == SECRET));
        let file = WorkFile::open_or_replace(path.clone(), &KEY).unwrap();
        assert_eq!(file.read("a").unwrap().unwrap(), SECRET.repeat(1000));

        assert!(WorkFile::open_or_replace(path.clone(), &KEY).is_err());
        assert!(path.exists(), "the file of a running agent was deleted");
    }

    #[test]
    fn a_damaged_file_or_another_key_gives_an_empty_one() {
        let damages: [fn(&mut Vec<u8>); 4] = [
            |_| {},
            |bytes| bytes.truncate(bytes.len() / 3),
            |bytes| bytes.fill(0x55),
            |bytes| bytes[4096..].fill(0xff),
        ];
        for (index, damage) in damages.into_iter().enumerate() {
            let folder = tempfile::tempdir().unwrap();
            let path = written(&folder);
            let mut bytes = std::fs::read(&path).unwrap();
            damage(&mut bytes);
            std::fs::write(&path, bytes).unwrap();
            let key = if index == 0 { [2; 32] } else { KEY };
            let file = WorkFile::open_or_replace(path, &key).unwrap();
            assert!(file.keys().unwrap().is_empty(), "damage {index}");
        }
    }
}
