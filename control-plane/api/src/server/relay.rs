//! Requests that another server answers. This server authenticates, authorizes and audits them, and streams the response.
//!
//! A [`Relay`] sees an upgrade as a request with [`UPGRADE_HEADER`] whose body is the client's bytes.

use std::{
    future::ready,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use evenkeel_shared::proxy::{HOP_HEADERS, UPGRADE_HEADER};
use futures::{StreamExt as _, future::BoxFuture};
use http::{
    HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Uri, header, request::Parts,
};
use http_body::{Body as _, Frame};
use http_body_util::{BodyExt as _, Full, StreamBody, combinators::UnsyncBoxBody};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use tokio::{
    io::{AsyncWriteExt as _, ReadHalf},
    sync::oneshot,
};
use tokio_util::{
    io::ReaderStream,
    sync::{CancellationToken, DropGuard, WaitForCancellationFutureOwned},
};

use super::{Server, body::Body, gate, handle::RequestInfo, watch_access::WatchAccess};
use crate::{
    auth::{Attributes, UserInfo},
    request::{path, path::Route, query::Query},
    status::StatusError,
};

/// The most that is read from an upgraded connection at a time.
const READ_BYTES: usize = 64 << 10;

/// The body of a relayed request or response.
pub type RelayBody = UnsyncBoxBody<Bytes, std::io::Error>;

/// An authorized request.
pub struct RelayRequest {
    /// The effective user.
    pub user: Arc<UserInfo>,
    /// What the user was authorized for.
    pub attributes: Attributes,
    /// Whether the path began with [`Relay::alias`], which has been removed.
    pub is_aliased: bool,
    /// The request, without its credentials.
    pub request: Request<RelayBody>,
}

/// An extension of a response: the cluster that answered, for the audit log.
#[derive(Clone, Debug)]
pub struct AnsweredBy(pub String);

/// Answers some resource requests in place of the store.
pub trait Relay: Send + Sync {
    /// Returns a path below which the whole API is served again.
    fn alias(&self) -> &str;

    /// Returns further kinds that discovery lists below the alias, each in a group of its own.
    fn read_only_kinds(&self) -> Vec<crate::kind::Kind> {
        Vec::new()
    }

    /// Returns the error for an authorized request outside its alias that the store must not answer.
    fn rejects(&self, _attributes: &Attributes, _headers: &HeaderMap) -> Option<StatusError> {
        None
    }

    /// Returns whether this relay answers a request. It is asked before authorization, and so must be cheap.
    fn claims(&self, attributes: &Attributes, is_aliased: bool, headers: &HeaderMap) -> bool;

    /// Answers a request that it has claimed.
    fn relay(
        self: Arc<Self>,
        server: Arc<Server>,
        request: RelayRequest,
    ) -> BoxFuture<'static, Result<Response<RelayBody>, StatusError>>;
}

/// Removes the relay's alias from a request's path, and returns the original URI if it had the alias.
pub(super) fn remove_alias(server: &Server, parts: &mut Parts) -> Option<Uri> {
    let rest = parts
        .uri
        .path_and_query()?
        .as_str()
        .strip_prefix(server.relay.as_ref()?.alias())?;
    let inner = match rest.bytes().next() {
        Some(b'/') => rest.parse(),
        None | Some(b'?') => format!("/{rest}").parse(),
        Some(_) => return None,
    };
    Some(std::mem::replace(&mut parts.uri, inner.ok()?))
}

pub(super) fn is_upgrade(parts: &Parts) -> bool {
    parts.headers.contains_key(header::UPGRADE)
}

/// Returns the attributes of the request that follows `clusters/NAME/proxy` in a path.
pub(super) fn inner_attributes(method: &Method, outer: &str, query: &Query) -> Option<Attributes> {
    let inner = format!("/{}", outer.splitn(8, '/').nth(7).unwrap_or_default());
    Some(match path::parse(&inner)? {
        Route::Resource(resource) => gate::attributes(
            path::verb(method, &resource, query.flag("watch"))?,
            &resource,
            query,
        ),
        _ => Attributes {
            verb: method.as_str().to_lowercase(),
            path: inner,
            ..Attributes::default()
        },
    })
}

/// Returns the headers that may leave this server.
fn without_credentials(headers: &HeaderMap) -> HeaderMap {
    let mut kept = HeaderMap::new();
    for (name, value) in headers {
        let text = name.as_str();
        let is_dropped = HOP_HEADERS.contains(&text)
            || [
                "authorization",
                "cookie",
                "host",
                "content-length",
                "expect",
            ]
            .contains(&text)
            || ["impersonate-", "x-remote-", "evenkeel-"]
                .iter()
                .any(|prefix| text.starts_with(prefix));
        if name == header::SEC_WEBSOCKET_PROTOCOL {
            // A browser sends its token as a subprotocol.
            let protocols = value.to_str().unwrap_or_default().split(',').map(str::trim);
            let protocols: Vec<_> = protocols
                .filter(|protocol| !protocol.starts_with("base64url.bearer."))
                .collect();
            if let Ok(value) = HeaderValue::from_str(&protocols.join(", ")) {
                kept.append(name, value);
            }
        } else if !is_dropped {
            kept.append(name, value.clone());
        }
    }
    kept
}

/// A client's connection that is upgraded once the other server agrees.
pub(super) struct PendingUpgrade {
    connection: OnUpgrade,
    reader: oneshot::Sender<ReadHalf<TokioIo<Upgraded>>>,
    /// Ends the request's body when it is dropped.
    reading: DropGuard,
}

impl PendingUpgrade {
    /// Also returns the bytes that the client will send.
    fn new(connection: OnUpgrade) -> (Self, RelayBody) {
        let ((reader, upgraded), ended) = (oneshot::channel(), CancellationToken::new());
        let readers = futures::stream::once(upgraded).filter_map(|reader| ready(reader.ok()));
        let chunks = readers.flat_map(|reader| ReaderStream::with_capacity(reader, READ_BYTES));
        let frames = chunks
            .scan((), |(), chunk| ready(chunk.ok()))
            .map(|chunk| Ok(Frame::data(chunk)));
        let body =
            StreamBody::new(frames.take_until(ended.clone().cancelled_owned())).boxed_unsync();
        (
            Self {
                connection,
                reader,
                reading: ended.drop_guard(),
            },
            body,
        )
    }

    /// Takes the body of a 101 response, and writes it to the connection after the upgrade.
    pub(super) fn complete(self, server: &Arc<Server>, response: &mut Response<Body>) {
        let mut body = std::mem::replace(response.body_mut(), Body::whole(server, Bytes::new()));
        tokio::spawn(async move {
            let _reading = self.reading;
            let (reader, mut writer) = tokio::io::split(TokioIo::new(
                self.connection.await.map_err(std::io::Error::other)?,
            ));
            let _ = self.reader.send(reader);
            while let Some(Ok(frame)) = body.frame().await {
                let writing = async {
                    writer
                        .write_all(&frame.into_data().unwrap_or_default())
                        .await?;
                    writer.flush().await
                };
                // A client that does not read must not keep its input open after a revocation.
                tokio::select! {
                    biased;
                    written = writing => written?,
                    () = std::future::poll_fn(|context| body.poll_cut_off(context)) => return Ok(()),
                }
            }
            writer.shutdown().await
        });
    }
}

/// Passes an authorized request to the relay.
pub(super) async fn answer<B>(
    server: &Arc<Server>,
    relay: &Arc<dyn Relay>,
    parts: &Parts,
    query: &Query,
    body: B,
    info: &mut RequestInfo,
) -> Result<Response<Body>, StatusError>
where
    B: http_body::Body<Data = Bytes> + Send + Unpin,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let mut headers = without_credentials(&parts.headers);
    let mut size = 0;
    let (upgrade, body) = if let Some(protocol) = parts.headers.get(header::UPGRADE) {
        let connection = parts.extensions.get::<OnUpgrade>().cloned();
        let (upgrade, body) = PendingUpgrade::new(
            connection.ok_or_else(|| StatusError::bad_request("an upgrade needs HTTP/1.1"))?,
        );
        headers.insert(UPGRADE_HEADER, protocol.clone());
        (Some(upgrade), body)
    } else {
        let bytes = gate::read_body(server, parts, body).await?;
        size = bytes.len();
        (
            None,
            Full::new(bytes)
                .map_err(|never| match never {})
                .boxed_unsync(),
        )
    };
    let mut request = Request::new(body);
    (
        *request.method_mut(),
        *request.uri_mut(),
        *request.headers_mut(),
    ) = (parts.method.clone(), parts.uri.clone(), headers);
    let request = RelayRequest {
        user: Arc::clone(&info.user),
        attributes: info.attributes.clone(),
        is_aliased: info.is_aliased,
        request,
    };
    let answering = pin!(Arc::clone(relay).relay(Arc::clone(server), request));
    let response = server.compute((&info.user, info.priority_level), size, answering);
    let (mut head, body) = response.await?.into_parts();
    head.version = http::Version::default();
    if let Some((record, AnsweredBy(cluster))) =
        info.audit_context.as_mut().zip(head.extensions.remove())
    {
        record.answered_by = Some(cluster);
    }
    if let Some((protocol, upgrade)) = head.headers.remove(UPGRADE_HEADER).zip(upgrade) {
        head.status = StatusCode::SWITCHING_PROTOCOLS;
        head.headers
            .insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
        head.headers.insert(header::UPGRADE, protocol);
        info.upgrade = Some(upgrade);
    }
    let is_stream = info.upgrade.is_some()
        || info.verb == "watch"
        || query.flag("watch")
        || query.flag("follow");
    let relayed = Relayed::new(server, body, is_stream && head.status.as_u16() < 300);
    Ok(Response::from_parts(head, Body::relayed(server, relayed)))
}

/// The body of a relay's response. It ends when the server drains, or when the access with which it was opened is revoked.
pub(super) struct Relayed {
    body: RelayBody,
    drain: Pin<Box<WaitForCancellationFutureOwned>>,
    pub access: Option<WatchAccess>,
    pub is_long_running: bool,
    /// Whether the body ended early. The client must not take that for its end.
    pub is_broken: bool,
}

impl Relayed {
    pub(super) fn new(server: &Server, body: RelayBody, is_long_running: bool) -> Self {
        Self {
            body,
            drain: Box::pin(server.drain_token().cancelled_owned()),
            access: None,
            is_long_running,
            is_broken: false,
        }
    }

    /// Returns whether the body must end now, and otherwise arranges for the task to be woken for the next check.
    pub(super) fn is_cut_off(&mut self, server: &Server, context: &mut Context<'_>) -> bool {
        (self.is_long_running && self.drain.as_mut().poll(context).is_ready())
            || self
                .access
                .as_mut()
                .is_some_and(|access| !access.allows_chunk(server, context))
    }

    pub(crate) fn poll_chunk(
        &mut self,
        server: &Server,
        context: &mut Context<'_>,
    ) -> Poll<Option<Bytes>> {
        if !self.is_cut_off(server, context) {
            match std::task::ready!(Pin::new(&mut self.body).poll_frame(context)) {
                None => return Poll::Ready(None),
                Some(Ok(frame)) => return Poll::Ready(Some(frame.into_data().unwrap_or_default())),
                Some(Err(error)) => tracing::debug!(%error, "a relayed response broke off"),
            }
        }
        self.is_broken = true;
        Poll::Ready(None)
    }
}
