//! The `/openapi/v2` and `/openapi/v3` endpoints.

use std::sync::Arc;

use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, header, request::Parts};

use super::{
    Server,
    body::Body,
    handle::{JSON, TEXT, header_text},
    non_resource::page_not_found,
};
use crate::{
    openapi::cache::{BuildLock, Document},
    request::query::Query,
    status::StatusError,
};

/// The prefix of the Accept header that requests protobuf, and the Content-Type of that response.
const PROTOBUF_ACCEPT: &str = "application/com.github.proto-openapi.spec.v2";
const PROTOBUF_CONTENT_TYPE: HeaderValue =
    HeaderValue::from_static("application/com.github.proto-openapi.spec.v2.v1.0+protobuf");

/// Runs `work` on a blocking thread, one request at a time. Waiting requests hold no thread. The lock moves into the blocking
/// task, because that task outlives a cancelled request.
async fn run_serialized<T: Send + 'static>(
    server: &Arc<Server>,
    lock: &BuildLock,
    work: impl FnOnce(&Server) -> T + Send + 'static,
) -> Result<T, StatusError> {
    let lock = Arc::clone(lock).lock_owned().await;
    let server = Arc::clone(server);
    let done = tokio::task::spawn_blocking(move || {
        let output = work(&server);
        drop(lock);
        output
    });
    done.await
        .map_err(|error| StatusError::internal(error.to_string()))
}

fn title(server: &Server) -> (&str, &str) {
    ("Evenkeel", server.version.git_version.as_str())
}

/// Serves the index of OpenAPI v3 documents. kube-apiserver sends it as plain text.
pub(super) async fn index(server: &Arc<Server>) -> Result<Response<Body>, StatusError> {
    let build = |server: &Server| server.openapi.index(&server.registry.table());
    let body = run_serialized(server, &server.openapi.v3_lock, build).await?;
    let mut response = Response::new(Body::whole(server, body));
    response.headers_mut().insert(header::CONTENT_TYPE, TEXT);
    Ok(response)
}

/// Serves an OpenAPI v3 document. With the current hash in the query, the response is cacheable forever. A stale hash is
/// redirected to the current one.
pub(super) async fn document(
    server: &Arc<Server>,
    parts: &Parts,
    query: &Query,
    path: &str,
) -> Result<Response<Body>, StatusError> {
    let named = path
        .strip_prefix("/openapi/v3/")
        .map(|path| path.trim_end_matches('/'))
        .and_then(
            |path| match path.split('/').collect::<Vec<_>>().as_slice() {
                ["api", version] => Some(("", *version)),
                ["apis", group, version] => Some((*group, *version)),
                _ => None,
            },
        );
    let Some((group, version)) = named else {
        return Ok(page_not_found(server));
    };
    let (group, version) = (group.to_owned(), version.to_owned());
    let build = move |server: &Server| {
        let table = server.registry.table();
        server
            .openapi
            .document(&table, &group, &version, title(server))
    };
    let Some(document) = run_serialized(server, &server.openapi.v3_lock, build).await? else {
        return Ok(page_not_found(server));
    };
    let requested_hash = query.text("hash");
    if !requested_hash.is_empty() && requested_hash != document.hash {
        let mut response = Response::new(Body::whole(server, Bytes::new()));
        *response.status_mut() = StatusCode::MOVED_PERMANENTLY;
        if let Ok(location) = HeaderValue::from_str(&format!("{path}?hash={}", document.hash)) {
            response.headers_mut().insert(header::LOCATION, location);
        }
        return Ok(response);
    }
    let mut response = send(server, parts, &document, JSON);
    let cache_control = if requested_hash.is_empty() {
        "no-cache, private"
    } else {
        "public, immutable, max-age=31536000"
    };
    response.headers_mut().insert(
        header::CACHE_CONTROL,
        HeaderValue::from_static(cache_control),
    );
    Ok(response)
}

/// Serves the OpenAPI v2 document as protobuf or JSON.
pub(super) async fn v2_document(
    server: &Arc<Server>,
    parts: &Parts,
) -> Result<Response<Body>, StatusError> {
    let protobuf = header_text(&parts.headers, &header::ACCEPT)
        .split(',')
        .next()
        .is_some_and(|first| first.trim().starts_with(PROTOBUF_ACCEPT));
    let build = move |server: &Server| {
        let table = server.registry.table();
        server.openapi.v2_document(&table, title(server), protobuf)
    };
    let document = run_serialized(server, &server.openapi.v2_lock, build).await?;
    let content_type = if protobuf {
        PROTOBUF_CONTENT_TYPE
    } else {
        JSON
    };
    let mut response = send(server, parts, &document, content_type);
    response.headers_mut().insert(
        header::VARY,
        HeaderValue::from_static("Accept, Accept-Encoding"),
    );
    Ok(response)
}

/// Sends a document, with gzip if the client accepts it. Sends 304 if the client's ETag matches.
fn send(
    server: &Arc<Server>,
    parts: &Parts,
    document: &Document,
    content_type: HeaderValue,
) -> Response<Body> {
    let etag = format!("\"{}\"", document.hash);
    let not_modified = header_text(&parts.headers, &header::IF_NONE_MATCH)
        .split(',')
        .any(|tag| tag.trim() == etag);
    let zipped = super::transfer::accepts_gzip(&parts.headers);
    let body = match (not_modified, zipped) {
        (true, _) => Bytes::new(),
        (false, true) => Bytes::copy_from_slice(document.body.bytes()),
        (false, false) => document.body.unpacked().into(),
    };
    let mut response = Response::new(Body::whole(server, body));
    if not_modified {
        *response.status_mut() = StatusCode::NOT_MODIFIED;
    }
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, content_type);
    headers.insert(header::VARY, HeaderValue::from_static("Accept-Encoding"));
    if zipped && !not_modified {
        headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    if let Ok(etag) = HeaderValue::from_str(&etag) {
        headers.insert(header::ETAG, etag);
    }
    response
}
