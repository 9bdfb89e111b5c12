//! Persists the identity, the agent's [`Memory`] and the key of its stored Works, in files that only the agent's user can read or in a Secret in the member.

use std::{
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use evenkeel_member::{client::ApiClient, deliver::store::WorkStore};
use evenkeel_shared::witness::Memory;
use serde_json::{Value, json};
use tokio::sync::watch;

use super::{Identity, IdentityError};

/// The file or Secret key for the control plane's CA.
const CA_FILE: &str = "ca.crt";
/// The file or Secret key for both the private key and the certificate, so that they are replaced atomically.
const CLIENT_FILE: &str = "client.pem";
/// The file or Secret key for the [`Memory`].
const MEMORY_FILE: &str = "memory.json";
/// The file or Secret key for the key that encrypts the stored Works.
const WORK_KEY_FILE: &str = "works.key";
/// The least time between two writes of the memory. The member's objects have the revisions of what was applied in between.
const MEMORY_PERIOD: Duration = Duration::from_secs(5);

/// The storage backend for the identity.
#[derive(Clone)]
pub(crate) enum IdentityStore {
    Directory(PathBuf),
    Secret {
        member: ApiClient,
        namespace: String,
        name: String,
    },
}

impl IdentityStore {
    fn location(&self) -> String {
        match self {
            Self::Directory(directory) => directory.display().to_string(),
            Self::Secret {
                namespace, name, ..
            } => format!("Secret {namespace}/{name}"),
        }
    }

    fn failed(&self, cause: &dyn std::fmt::Display) -> IdentityError {
        IdentityError::Store {
            place: self.location(),
            cause: cause.to_string(),
        }
    }

    /// Loads the identity, or returns `None` if none is stored.
    pub(crate) async fn load(&self, cluster: &str) -> Result<Option<Identity>, IdentityError> {
        let parts = match self {
            Self::Directory(directory) => {
                let read = |name: &str| read_if_exists(directory.join(name));
                let (ca_pem, client) = tokio::try_join!(read(CA_FILE), read(CLIENT_FILE))
                    .map_err(|error| self.failed(&error))?;
                ca_pem.zip(client)
            }
            Self::Secret {
                member,
                namespace,
                name,
            } => {
                let path = format!("/api/v1/namespaces/{namespace}/secrets/{name}");
                let secret: Option<Value> = member
                    .find(&path)
                    .await
                    .map_err(|failure| self.failed(&failure))?;
                secret
                    .and_then(|secret| text_of(&secret, CA_FILE).zip(text_of(&secret, CLIENT_FILE)))
            }
        };
        parts
            .map(|(ca_pem, client)| Identity::new(ca_pem, client, cluster))
            .transpose()
    }

    /// Saves the identity. Each file is replaced atomically.
    pub(crate) async fn save(&self, identity: &Identity) -> Result<(), IdentityError> {
        match self {
            Self::Directory(directory) => {
                let directory = directory.clone();
                let identity = identity.clone();
                let write = tokio::task::spawn_blocking(move || {
                    create_private(&directory)?;
                    replace_atomically(&directory.join(CA_FILE), identity.ca_pem.as_bytes())?;
                    replace_atomically(&directory.join(CLIENT_FILE), identity.client.as_bytes())
                });
                match write.await {
                    Ok(written) => written.map_err(|error| self.failed(&error)),
                    Err(error) => Err(self.failed(&error)),
                }
            }
            Self::Secret {
                member,
                namespace,
                name,
            } => {
                let path = format!("/api/v1/namespaces/{namespace}/secrets");
                let data = json!({
                    CA_FILE: STANDARD.encode(&identity.ca_pem),
                    CLIENT_FILE: STANDARD.encode(&identity.client),
                });
                let patch = json!({ "data": data });
                let secret = json!({
                    "apiVersion": "v1",
                    "kind": "Secret",
                    "metadata": { "name": name },
                    "type": "Opaque",
                    "data": data,
                });
                let own = format!("{path}/{name}");
                let written = match member.merge::<_, Value>(&own, &patch).await {
                    Err(failure) if failure.is_not_found() => {
                        member.create::<_, Value>(&path, &secret).await
                    }
                    written => written,
                };
                written.map(drop).map_err(|failure| self.failed(&failure))
            }
        }
    }
}

impl IdentityStore {
    /// Reads one file, or one key of the Secret.
    async fn read(&self, part: &str) -> Result<Option<String>, IdentityError> {
        match self {
            Self::Directory(directory) => match read_if_exists(directory.join(part)).await {
                Err(error) if error.kind() == io::ErrorKind::InvalidData => Ok(None),
                read => read.map_err(|error| self.failed(&error)),
            },
            Self::Secret {
                member,
                namespace,
                name,
            } => {
                let path = format!("/api/v1/namespaces/{namespace}/secrets/{name}");
                let secret = member
                    .get(&path)
                    .await
                    .map_err(|failure| self.failed(&failure))?;
                Ok(text_of(&secret, part))
            }
        }
    }

    async fn write(&self, part: &str, text: String) -> Result<(), IdentityError> {
        match self {
            Self::Directory(directory) => {
                let path = directory.join(part);
                let write =
                    tokio::task::spawn_blocking(move || replace_atomically(&path, text.as_bytes()));
                let written = write.await.map_err(|error| self.failed(&error))?;
                written.map_err(|error| self.failed(&error))
            }
            Self::Secret {
                member,
                namespace,
                name,
            } => {
                let path = format!("/api/v1/namespaces/{namespace}/secrets/{name}");
                let patch = json!({"data": {part: STANDARD.encode(text)}});
                let written = member.merge::<_, Value>(&path, &patch).await;
                written.map(drop).map_err(|failure| self.failed(&failure))
            }
        }
    }

    /// Returns the key of the stored Works, and makes one if there is none.
    pub(crate) async fn work_key(&self) -> Result<[u8; 32], IdentityError> {
        let mut key = [0; 32];
        let stored = self.read(WORK_KEY_FILE).await?.unwrap_or_default();
        if hex::decode_to_slice(stored, &mut key).is_err() {
            key = rand::random();
            self.write(WORK_KEY_FILE, hex::encode(key)).await?;
        }
        Ok(key)
    }

    /// Returns the stored memory. Without one, the agent reads the revisions on the member's objects before it changes any.
    pub(crate) async fn load_memory(&self) -> Memory {
        let json = self
            .read(MEMORY_FILE)
            .await
            .ok()
            .flatten()
            .unwrap_or_default();
        serde_json::from_str(&json).unwrap_or_default()
    }

    /// Saves the memory whenever it changes, until the task is aborted.
    pub(crate) async fn keep_memory(self, mut memory: watch::Receiver<Memory>, works: WorkStore) {
        let mut has_failed = false;
        while memory.changed().await.is_ok() {
            let latest = memory.borrow_and_update().clone();
            works.remember(&latest);
            works.flush().await;
            let saved = self.write(MEMORY_FILE, json!(latest).to_string()).await;
            if let Err(error) = &saved {
                if !has_failed {
                    tracing::warn!(%error, "failed to save what the agent has seen of the control plane, retrying");
                }
                memory.mark_changed();
            }
            has_failed = saved.is_err();
            tokio::time::sleep(MEMORY_PERIOD).await;
        }
    }
}

/// Returns the text under a key of a Secret, unless it is missing or empty.
fn text_of(secret: &Value, key: &str) -> Option<String> {
    let bytes = STANDARD.decode(secret["data"][key].as_str()?).ok()?;
    String::from_utf8(bytes)
        .ok()
        .filter(|text| !text.is_empty())
}

async fn read_if_exists(path: PathBuf) -> io::Result<Option<String>> {
    match tokio::fs::read_to_string(&path).await {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

fn create_private(directory: &Path) -> io::Result<()> {
    use std::os::unix::fs::DirBuilderExt;
    std::fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(directory)
}

/// Writes a temporary file and renames it, so that a reader sees either the old or the new content.
fn replace_atomically(path: &Path, text: &[u8]) -> io::Result<()> {
    use std::{io::Write, os::unix::fs::OpenOptionsExt};
    let temporary = path.with_extension("new");
    // A temporary file that a crash left behind may have other permissions.
    match std::fs::remove_file(&temporary) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut file = std::fs::OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&temporary)?;
    file.write_all(text)?;
    file.sync_all()?;
    std::fs::rename(&temporary, path)?;
    if let Some(directory) = path.parent() {
        std::fs::File::open(directory)?.sync_all()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[tokio::test]
    async fn identity_files_are_private_and_replaced() {
        let home = tempfile::tempdir().unwrap();
        let directory = home.path().join("a/b");
        let store = IdentityStore::Directory(directory.clone());
        assert_eq!(store.load("m1").await.unwrap(), None);
        let first = super::super::tests::identity("m1", 1, 2).unwrap();
        let second = super::super::tests::identity("m1", 3, 4).unwrap();
        store.save(&first).await.unwrap();
        assert_eq!(store.load("m1").await.unwrap(), Some(first));
        std::fs::write(directory.join("client.new"), "left behind").unwrap();
        store.save(&second).await.unwrap();
        assert_eq!(store.load("m1").await.unwrap(), Some(second));
        let mode = |path: &Path| std::fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!(mode(&directory.join(CLIENT_FILE)), 0o600);
        assert_eq!(mode(&directory.join(CA_FILE)), 0o600);
        assert_eq!(mode(&directory), 0o700);
        assert_eq!(std::fs::read_dir(&directory).unwrap().count(), 2);
    }
}
