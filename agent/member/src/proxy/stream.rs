//! Turns an upgraded connection into a pair of bodies, so that it can pass through HTTP/2.

use std::future::ready;

use bytes::Bytes;
use evenkeel_shared::proxy::{HOP_HEADERS, UPGRADE_HEADER};
use futures::StreamExt as _;
use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Full, combinators::UnsyncBoxBody};
use hyper::body::Frame;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio_util::{io::ReaderStream, task::AbortOnDropHandle};

pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The body of a proxied request or response.
pub type ProxyBody = UnsyncBoxBody<Bytes, std::io::Error>;

/// The most that is read from a connection at a time.
pub const CHUNK_BYTES: usize = 64 << 10;

/// Returns any body as a [`ProxyBody`].
pub fn boxed<B>(body: B) -> ProxyBody
where
    B: hyper::body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
{
    body.map_err(std::io::Error::other).boxed_unsync()
}

/// Returns a body of these bytes.
pub fn whole(bytes: impl Into<Bytes>) -> ProxyBody {
    boxed(Full::new(bytes.into()))
}

/// Returns a body that keeps `guard` until it is dropped.
pub fn holding(body: ProxyBody, guard: impl Send + 'static) -> ProxyBody {
    boxed(body.map_err(move |error| {
        let _ = &guard;
        error
    }))
}

/// Writes `outgoing` to a connection, and returns what is read from it. Dropping the result closes the connection.
pub(crate) fn splice(
    connection: impl AsyncRead + AsyncWrite + Send + 'static,
    mut outgoing: ProxyBody,
) -> ProxyBody {
    let (reader, mut writer) = tokio::io::split(connection);
    let writing = tokio::spawn(async move {
        while let Some(Ok(frame)) = outgoing.frame().await {
            writer
                .write_all(&frame.into_data().unwrap_or_default())
                .await?;
            writer.flush().await?;
        }
        writer.shutdown().await
    });
    holding(read_from(reader), AbortOnDropHandle::new(writing))
}

/// Returns what is read from a connection.
pub fn read_from(reader: impl AsyncRead + Send + 'static) -> ProxyBody {
    // A read error ends the body normally, because a reset would discard the bytes that HTTP/2 has not sent yet.
    let chunks =
        ReaderStream::with_capacity(reader, CHUNK_BYTES).scan((), |(), chunk| ready(chunk.ok()));
    let frames = chunks.map(|chunk| Ok::<_, std::io::Error>(Frame::data(chunk)));
    boxed(http_body_util::StreamBody::new(frames))
}

/// Makes an HTTP/1.1 request ask for an upgrade.
pub fn ask_for_upgrade<B>(request: &mut Request<B>, protocol: HeaderValue) {
    let headers = request.headers_mut();
    headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(header::UPGRADE, protocol);
}

/// Converts an HTTP/1.1 response for the next hop. If the request asked for an upgrade, `outgoing` has the client's bytes.
pub async fn relayed(
    mut response: Response<ProxyBody>,
    outgoing: Option<ProxyBody>,
) -> Result<Response<ProxyBody>, BoxError> {
    let protocol = response.headers_mut().remove(header::UPGRADE);
    for name in HOP_HEADERS.into_iter().chain([UPGRADE_HEADER]) {
        response.headers_mut().remove(name);
    }
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        let (protocol, outgoing) = protocol
            .zip(outgoing)
            .ok_or("the server switched protocols without being asked")?;
        let connection = TokioIo::new(hyper::upgrade::on(&mut response).await?);
        *response.body_mut() = splice(connection, outgoing);
        *response.status_mut() = StatusCode::OK;
        response.headers_mut().remove(header::CONTENT_LENGTH);
        response.headers_mut().insert(UPGRADE_HEADER, protocol);
    }
    Ok(response)
}
