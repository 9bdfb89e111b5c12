//! The endpoint that backs up the running server. It sends from memory, so it needs neither the disk nor any space on it.

use std::{
    io::{self, BufWriter, Write},
    sync::Arc,
};

use bytes::Bytes;
use evenkeel_api::{
    auth::UserInfo,
    server::{Download, relay::RelayBody},
    status::StatusError,
};
use evenkeel_control_plane_common::admin_route::{internal, require_masters};
use evenkeel_member::proxy::stream;
use evenkeel_store::{Store, backup};
use futures::{TryStreamExt as _, future::BoxFuture};
use http::{Response, header};
use http_body_util::StreamBody;
use hyper::body::Frame;
use tokio::sync::mpsc;

pub const DOWNLOAD_PATH: &str = "/evenkeel/backup.redb";
const CHUNK_BYTES: usize = 256 << 10;

/// Streams a backup to the client.
pub(crate) struct BackupDownload {
    pub store: Store,
}

/// Hands what is written to the response, and waits for the client.
struct ResponseWriter(mpsc::Sender<io::Result<Bytes>>);

impl Write for ResponseWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = self.0.blocking_send(Ok(Bytes::copy_from_slice(bytes)));
        sent.map_err(|_| io::Error::other("the client has left"))?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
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
            tracing::info!(user = user.name, "sending a backup");
            let (sender, mut receiver) = mpsc::channel(2);
            let store = self.store.clone();
            tokio::task::spawn_blocking(move || {
                let response =
                    BufWriter::with_capacity(CHUNK_BYTES, ResponseWriter(sender.clone()));
                if let Err(error) = backup::write(store.snapshot(), store.keyring(), response) {
                    tracing::warn!(%error, "failed to send a backup");
                    // This breaks the response off. The backup has no checksum then, so no restore takes it.
                    let _ = sender.blocking_send(Err(error));
                }
            });
            let chunks = futures::stream::poll_fn(move |context| receiver.poll_recv(context));
            Response::builder()
                .header(header::CONTENT_TYPE, "application/octet-stream")
                .body(stream::boxed(StreamBody::new(chunks.map_ok(Frame::data))))
                .map_err(internal)
        })
    }
}
