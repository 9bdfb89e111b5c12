//! Finds the keys of a store, and creates the file of the first one.
//!
//! Without `--encryption-key-file`, that file is `pki/encryption.key`. Its first key is derived from the CA's key, so a copy of `pki/`
//! from before the file existed opens later backups too.

use std::{
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

use evenkeel_control_plane_identity::pki::{PkiError, files};
use evenkeel_store::Keyring;

/// The file in the data directory with the path of `--encryption-key-file`, for the commands that read a stopped store.
const PATH_RECORD: &str = "encryption-key-path";

/// An error in reading or writing a key file.
#[derive(Debug, thiserror::Error)]
#[error("the encryption key: {0}")]
pub struct KeyFileError(#[from] PkiError);

/// The places that may have the keys of a data directory's store.
#[derive(Clone, Debug)]
pub struct KeyFiles {
    pub data_dir: PathBuf,
    /// `--encryption-key-file`
    pub key_file: Option<PathBuf>,
    /// `--ca-key`
    pub ca_key: Option<PathBuf>,
}

/// Loads a key file into a keyring. Returns whether the file exists.
pub(super) fn load_file(path: &Path, keyring: &Keyring) -> Result<bool, KeyFileError> {
    let Some(text) = files::read_if_exists(path)? else {
        return Ok(false);
    };
    keyring.load(&text).map_err(|error| PkiError::File {
        path: path.into(),
        reason: error.to_string(),
    })?;
    Ok(true)
}

impl KeyFiles {
    /// Returns the places for a command. Without `key_file`, it is the one that the control plane last ran with.
    pub fn of_command(data_dir: &Path, key_file: Option<&Path>) -> Result<Self, KeyFileError> {
        let key_file = match key_file {
            Some(path) => {
                // A misspelt path must not pass for a missing key.
                files::read(path)?;
                Some(path.to_owned())
            }
            None => files::read_if_exists(&data_dir.join(PATH_RECORD))?.map(PathBuf::from),
        };
        Ok(Self {
            data_dir: data_dir.to_owned(),
            key_file,
            ca_key: None,
        })
    }

    fn default_path(&self) -> PathBuf {
        self.data_dir.join("pki/encryption.key")
    }

    /// Returns the file whose first key encrypts.
    pub fn path(&self) -> PathBuf {
        self.key_file.clone().unwrap_or_else(|| self.default_path())
    }

    /// Returns the key that follows from the CA's key, if that exists.
    fn derived_line(&self) -> Result<Option<String>, PkiError> {
        let generated = || self.data_dir.join("pki/ca.key");
        let path = self.ca_key.clone().unwrap_or_else(generated);
        let Some(text) = files::read_if_exists(&path)? else {
            return Ok(None);
        };
        Ok(Some(Keyring::derive_line(&files::private_key(
            &path, &text,
        )?)))
    }

    /// Adds all keys that can be found. Those of [`path`](Self::path) come first, and the others let a store change over to them.
    pub fn load(&self, keyring: &Keyring) -> Result<(), KeyFileError> {
        if let Some(line) = self.derived_line()? {
            keyring.load(&line).expect("a derived key is valid");
        }
        load_file(&self.default_path(), keyring)?;
        if let Some(path) = &self.key_file {
            load_file(path, keyring)?;
        }
        Ok(())
    }

    /// Creates the file of [`path`](Self::path) if it is missing, and loads it. Without `--encryption-key-file`, the CA must exist.
    pub fn ensure(&self, keyring: &Keyring) -> Result<(), KeyFileError> {
        let path = self.path();
        let failed = |source| PkiError::Io {
            path: path.clone(),
            source,
        };
        if !path.exists() {
            let line = if self.key_file.is_some() {
                Keyring::generate_line().map_err(failed)?
            } else {
                let no_ca = || failed(io::Error::other("there is no CA to derive it from"));
                self.derived_line()?.ok_or_else(no_ca)?
            };
            create(&path, &line)?;
        }
        self.load(keyring)
    }

    /// Records where the key is.
    pub(super) fn record_path(&self) -> Result<(), PkiError> {
        let record = self.data_dir.join(PATH_RECORD);
        let Some(path) = &self.key_file else {
            return files::remove(&record);
        };
        let path = std::path::absolute(path).unwrap_or_else(|_| path.clone());
        let path = path.to_string_lossy();
        if files::read_if_exists(&record)?.as_deref() == Some(&path) {
            return Ok(());
        }
        files::write_private(&record, path.as_bytes())
    }
}

/// Creates a key file, unless another process has just done so. The file appears complete and is durable.
fn create(path: &Path, line: &str) -> Result<(), PkiError> {
    let absolute = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let directory = absolute.parent().unwrap_or(Path::new("/"));
    files::create_private_directory(directory)?;
    let temporary = absolute.with_added_extension(format!("new-{}", std::process::id()));
    let create = || {
        let mut file = std::fs::File::options()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&temporary)?;
        file.write_all(line.as_bytes())?;
        file.sync_all()?;
        match std::fs::hard_link(&temporary, path) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
            _ => std::fs::File::open(directory)?.sync_all(),
        }
    };
    let created = create().map_err(|source| PkiError::Io {
        path: path.into(),
        source,
    });
    files::remove(&temporary)?;
    created?;
    tracing::info!(path = %path.display(), "encryption key created; back it up, because the store and its backups cannot be read without it");
    Ok(())
}
