//! The endpoint that backs up the running server.

use std::{
    fs::File,
    io::{self, Read, Seek as _},
    path::PathBuf,
    sync::Arc,
};

use evenkeel_api::{
    auth::UserInfo,
    server::{Download, relay::RelayBody},
    status::StatusError,
};
use evenkeel_control_plane_common::admin_route::{internal, require_masters};
use evenkeel_member::proxy::stream;
use evenkeel_store::Store;
use futures::{TryStreamExt as _, future::BoxFuture};
use http::{Response, header};
use http_body_util::StreamBody;
use hyper::body::Frame;
use sha2::{Digest as _, Sha256};
use tokio_util::io::ReaderStream;

pub const DOWNLOAD_PATH: &str = "/evenkeel/backup.redb";
/// The response header with the [`checksum`] of a download.
pub const CHECKSUM_HEADER: &str = "evenkeel-sha256";
/// The prefix of the directories in the data directory that hold a copy of the store while it is written.
const SCRATCH_PREFIX: &str = ".backup-";

/// Returns the SHA-256 of a file in hex.
pub fn checksum(mut file: impl Read) -> io::Result<String> {
    let (mut hash, mut buffer) = (Sha256::new(), vec![0; 1 << 16]);
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(hex::encode(hash.finalize())),
            length => hash.update(&buffer[..length]),
        }
    }
}

/// Removes the copies of the store that a crash has left in a data directory.
pub(crate) fn remove_leftovers(data_dir: &std::path::Path) {
    for entry in std::fs::read_dir(data_dir).into_iter().flatten().flatten() {
        if entry
            .file_name()
            .to_string_lossy()
            .starts_with(SCRATCH_PREFIX)
            && let Err(error) = std::fs::remove_dir_all(entry.path())
        {
            tracing::warn!(%error, path = %entry.path().display(), "failed to remove an unfinished backup");
        }
    }
}

/// Streams a backup to the client.
pub(crate) struct BackupDownload {
    pub store: Store,
    pub data_dir: PathBuf,
}

/// Returns a copy of the store that has no name any more, and its checksum.
async fn copy(store: Store, data_dir: PathBuf) -> io::Result<(File, String)> {
    let scratch = tempfile::Builder::new()
        .prefix(SCRATCH_PREFIX)
        .permissions(std::os::unix::fs::PermissionsExt::from_mode(0o700))
        .tempdir_in(data_dir)?;
    let path = scratch.path().join("backup.redb");
    store.backup(&path).await.map_err(io::Error::other)?;
    let mut file = File::open(path)?;
    tokio::task::spawn_blocking(move || {
        let checksum = checksum(&file)?;
        file.rewind().map(|()| (file, checksum))
    })
    .await?
}

impl Download for BackupDownload {
    fn open(&self, user: Arc<UserInfo>) -> BoxFuture<'_, Result<Response<RelayBody>, StatusError>> {
        Box::pin(async move {
            require_masters(&user, "create a backup, because it holds every Secret")?;
            if self.store.is_shared() {
                return Err(StatusError::bad_request(
                    "this control plane stores its objects in etcd: back that up with `etcdctl snapshot save`",
                ));
            }
            // As a task, the copy cleans up after itself even if the client leaves.
            let copied = tokio::spawn(copy(self.store.clone(), self.data_dir.clone()))
                .await
                .map_err(internal)?;
            let (file, checksum) = copied.map_err(|error| {
                internal(format!(
                    "failed to copy the store inside the data directory: {error}"
                ))
            })?;
            tracing::info!(user = user.name, "sending a backup");
            let chunks = ReaderStream::with_capacity(tokio::fs::File::from_std(file), 1 << 16);
            let response = Response::builder()
                .header(header::CONTENT_TYPE, "application/octet-stream")
                .header(CHECKSUM_HEADER, checksum);
            response
                .body(stream::boxed(StreamBody::new(chunks.map_ok(Frame::data))))
                .map_err(internal)
        })
    }
}
