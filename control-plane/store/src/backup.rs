//! The backup file: the sealed values of a store as one stream, so that it is sent without a copy on the way.
//!
//! It starts with [`MAGIC`], the format (u32), the revision and the number of objects (u64 each), and the ID of its key (16 bytes). Each
//! entry is a byte for its table, and then its name and its value, each after its length (u32). A zero byte ends the entries, and the
//! SHA-256 of all before it ends the file. So a restore finds any damage without the key. Numbers are little-endian.

use std::{
    fs::File,
    io::{self, BufReader, Read, Write},
    path::Path,
    sync::Arc,
};

use sha2::{Digest as _, Sha256};

use crate::{
    FORMAT, Keyring, OpenError, Revision, Snapshot,
    engine::embedded::{
        damaged_error, io_error,
        rewrite::{self, Entry},
    },
};

const MAGIC: &[u8; 16] = b"evenkeel backup\n";
const END: u8 = 0;
const LOG: u8 = 1;
const STATE: u8 = 2;

/// What a backup holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupSummary {
    pub revision: Revision,
    pub objects: u64,
    pub key_id: Arc<str>,
}

/// A stream, and the checksum of all that has passed through it.
struct Checked<T> {
    stream: T,
    checksum: Sha256,
}

impl<T> Checked<T> {
    fn new(stream: T) -> Self {
        Self {
            stream,
            checksum: Sha256::new(),
        }
    }
}

impl<T: Write> Checked<T> {
    fn put(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.checksum.update(bytes);
        self.stream.write_all(bytes)
    }

    fn put_with_length(&mut self, bytes: &[u8]) -> io::Result<()> {
        let length = u32::try_from(bytes.len()).map_err(io::Error::other)?;
        self.put(&length.to_le_bytes())?;
        self.put(bytes)
    }
}

impl<T: Read> Checked<T> {
    fn take<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.stream.read_exact(&mut bytes)?;
        self.checksum.update(bytes);
        Ok(bytes)
    }

    fn take_with_length(&mut self) -> io::Result<Vec<u8>> {
        let length = u64::from(u32::from_le_bytes(self.take()?));
        // A damaged length must not decide how much is allocated.
        let mut bytes = Vec::new();
        if self.stream.by_ref().take(length).read_to_end(&mut bytes)? as u64 != length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.checksum.update(&bytes);
        Ok(bytes)
    }
}

/// Writes a backup, without the deleted objects. Each value is decrypted again before it is written.
///
/// It has the key of its store. That of an earlier format, which had none, has the preferred one.
pub fn write(mut snapshot: Snapshot, keyring: &Keyring, to: impl Write) -> io::Result<()> {
    let key = match &snapshot.key_id {
        Some(id) => keyring.find(id.as_bytes()).map_err(io::Error::other)?,
        None => keyring
            .preferred_key()
            .ok_or_else(|| io::Error::other("there is no key to encrypt it with"))?,
    };
    snapshot.deletions.clear();
    let mut out = Checked::new(to);
    out.put(MAGIC)?;
    out.put(&FORMAT.to_le_bytes())?;
    out.put(&snapshot.revision.0.to_le_bytes())?;
    out.put(&(snapshot.count() as u64).to_le_bytes())?;
    out.put(key.id.as_bytes())?;
    rewrite::entries(snapshot, &key, |entry, value| {
        match entry {
            Entry::Log(position) => {
                out.put(&[LOG])?;
                out.put_with_length(&position.to_le_bytes())?;
            }
            Entry::State(name) => {
                out.put(&[STATE])?;
                out.put_with_length(name.as_bytes())?;
            }
            Entry::Deletion(_) => unreachable!("the deletions have been cleared"),
        }
        out.put_with_length(value)
    })?;
    out.put(&[END])?;
    out.stream.write_all(&out.checksum.finalize())?;
    out.stream.flush()
}

pub(crate) fn is_backup(path: &Path) -> bool {
    let start = File::open(path).and_then(|file| Checked::new(file).take());
    start.is_ok_and(|start| start == *MAGIC)
}

/// Reads a whole backup, and fails if a byte of it has changed.
pub fn verify(path: &Path) -> Result<BackupSummary, OpenError> {
    read(path, |_, _| Ok(()))
}

/// Gives `visit` each entry of a backup. They count only if the call succeeds.
pub(crate) fn read(
    path: &Path,
    mut visit: impl FnMut(&Entry<'_>, &[u8]) -> Result<(), OpenError>,
) -> Result<BackupSummary, OpenError> {
    let failed = |error| io_error(path, error);
    let changed = || damaged_error(path, "it does not have its checksum");
    let mut input = Checked::new(BufReader::new(File::open(path).map_err(failed)?));
    if input.take().map_err(failed)? != *MAGIC {
        return Err(changed());
    }
    let found = u32::from_le_bytes(input.take().map_err(failed)?);
    if found != FORMAT {
        return Err(OpenError::Format {
            path: path.to_owned(),
            found,
            expected: FORMAT,
        });
    }
    let summary = BackupSummary {
        revision: Revision(u64::from_le_bytes(input.take().map_err(failed)?)),
        objects: u64::from_le_bytes(input.take().map_err(failed)?),
        key_id: String::from_utf8_lossy(&input.take::<16>().map_err(failed)?).into(),
    };
    loop {
        let [table] = input.take().map_err(failed)?;
        if table == END {
            break;
        }
        let name = input.take_with_length().map_err(failed)?;
        let entry = match table {
            LOG => Entry::Log(u64::from_le_bytes(
                name[..].try_into().map_err(|_| changed())?,
            )),
            STATE => Entry::State(str::from_utf8(&name).map_err(|_| changed())?),
            _ => return Err(changed()),
        };
        visit(&entry, &input.take_with_length().map_err(failed)?)?;
    }
    let expected = input.checksum.clone().finalize();
    if input.take::<32>().map_err(failed)? != expected[..] {
        return Err(changed());
    }
    Ok(summary)
}
