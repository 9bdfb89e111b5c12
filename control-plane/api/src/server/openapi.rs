//! The `/openapi/v2` and `/openapi/v3` endpoints.

use std::sync::Arc;

use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, header, request::Parts};

use super::{
    Server,
    body::Body,
    handle::{JSON, TEXT, header_text},
    non_resource::nothing_there,
};
use crate::{
    openapi::cache::{Document, Turn},
    request::query::Query,
    status::Failure,
};

/// The prefix of the Accept header that requests protobuf, and the Content-Type of that response.
const ASKED: &str = "application/com.github.proto-openapi.spec.v2";
const MESSAGE: HeaderValue =
    HeaderValue::from_static("application/com.github.proto-openapi.spec.v2.v1.0+protobuf");

/// Runs `work` on a blocking thread, one request at a time. Waiting requests hold no thread. The lock moves into the blocking
/// task, because that task outlives a cancelled request.
async fn in_turn<T: Send + 'static>(
    server: &Arc<Server>,
    turn: &Turn,
    work: impl FnOnce(&Server) -> T + Send + 'static,
) -> Result<T, Failure> {
    let turn = Arc::clone(turn).lock_owned().await;
    let server = Arc::clone(server);
    let done = tokio::task::spawn_blocking(move || {
        let made = work(&server);
        drop(turn);
        made
    });
    done.await
        .map_err(|error| Failure::internal(error.to_string()))
}

fn title(server: &Server) -> (&str, &str) {
    ("Evenkeel", server.version.git_version.as_str())
}

/// Serves the index of OpenAPI v3 documents. kube-apiserver sends it as plain text.
pub(super) async fn index(server: &Arc<Server>) -> Result<Response<Body>, Failure> {
    let make = |server: &Server| server.openapi.index(&server.registry.table());
    let body = in_turn(server, &server.openapi.v3_turn, make).await?;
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
) -> Result<Response<Body>, Failure> {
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
        return Ok(nothing_there(server));
    };
    let (group, version) = (group.to_owned(), version.to_owned());
    let make = move |server: &Server| {
        let table = server.registry.table();
        server
            .openapi
            .document(&table, &group, &version, title(server))
    };
    let Some(document) = in_turn(server, &server.openapi.v3_turn, make).await? else {
        return Ok(nothing_there(server));
    };
    let asked = query.text("hash");
    if !asked.is_empty() && asked != document.hash {
        let mut response = Response::new(Body::whole(server, Bytes::new()));
        *response.status_mut() = StatusCode::MOVED_PERMANENTLY;
        if let Ok(place) = HeaderValue::from_str(&format!("{path}?hash={}", document.hash)) {
            response.headers_mut().insert(header::LOCATION, place);
        }
        return Ok(response);
    }
    let mut response = send(server, parts, &document, JSON);
    let keeping = if asked.is_empty() {
        "no-cache, private"
    } else {
        "public, immutable, max-age=31536000"
    };
    response
        .headers_mut()
        .insert(header::CACHE_CONTROL, HeaderValue::from_static(keeping));
    Ok(response)
}

/// Serves the OpenAPI v2 document as protobuf or JSON.
pub(super) async fn whole(server: &Arc<Server>, parts: &Parts) -> Result<Response<Body>, Failure> {
    let protobuf = header_text(&parts.headers, &header::ACCEPT)
        .split(',')
        .next()
        .is_some_and(|first| first.trim().starts_with(ASKED));
    let make = move |server: &Server| {
        let table = server.registry.table();
        server.openapi.whole(&table, title(server), protobuf)
    };
    let document = in_turn(server, &server.openapi.v2_turn, make).await?;
    let content_type = if protobuf { MESSAGE } else { JSON };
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
    let known = header_text(&parts.headers, &header::IF_NONE_MATCH)
        .split(',')
        .any(|tag| tag.trim() == etag);
    let zipped = header_text(&parts.headers, &header::ACCEPT_ENCODING)
        .split(',')
        .any(|coding| coding.trim().starts_with("gzip"));
    let body = match (known, zipped) {
        (true, _) => Bytes::new(),
        (false, true) => Bytes::copy_from_slice(document.body.bytes()),
        (false, false) => document.body.unpacked().into(),
    };
    let mut response = Response::new(Body::whole(server, body));
    if known {
        *response.status_mut() = StatusCode::NOT_MODIFIED;
    }
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, content_type);
    headers.insert(header::VARY, HeaderValue::from_static("Accept-Encoding"));
    if zipped && !known {
        headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    if let Ok(etag) = HeaderValue::from_str(&etag) {
        headers.insert(header::ETAG, etag);
    }
    response
}
