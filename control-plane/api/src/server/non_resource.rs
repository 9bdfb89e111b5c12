//! Non-resource requests: custom endpoints, health, version, metrics, OpenAPI and discovery.

use std::sync::Arc;

use bytes::Bytes;
use http::{
    HeaderValue, Method, Response, StatusCode,
    header::{self, HeaderName},
    request::Parts,
};

use super::{
    NonResourceHandler, Server,
    body::Body,
    handle::{JSON, RequestInfo, TEXT, error_response, header_text},
    openapi, resource,
};
use crate::{
    request::{accept, accept::DiscoveryFormat, path::Route, query::Query},
    status::StatusError,
};

/// Returns a plain-text response.
fn text(server: &Arc<Server>, code: StatusCode, text: impl Into<Bytes>) -> Response<Body> {
    let mut response = Response::new(Body::whole(server, text));
    *response.status_mut() = code;
    response.headers_mut().insert(header::CONTENT_TYPE, TEXT);
    response.headers_mut().insert(
        HeaderName::from_static("x-content-type-options"),
        HeaderValue::from_static("nosniff"),
    );
    response
}

/// Returns the plain-text 404 response for an unknown path.
pub(super) fn page_not_found(server: &Arc<Server>) -> Response<Body> {
    text(server, StatusCode::NOT_FOUND, "404 page not found\n")
}

/// Answers a probe. It is outside the CPU budget, because the kubelet shares the anonymous user's budget with everyone.
pub(super) fn probe(server: &Arc<Server>, parts: &Parts, query: &Query) -> Option<Response<Body>> {
    let path = parts.uri.path();
    let is_probe = ["/healthz", "/livez", "/readyz"].iter().any(|endpoint| {
        (path.strip_prefix(endpoint)).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    });
    if !is_probe
        || !matches!(parts.method, Method::GET | Method::HEAD)
        || find_route(server, path).is_some()
    {
        return None;
    }
    let mut response = match server.health(path, query) {
        Some(health) => text(server, health.code, health.text),
        None => page_not_found(server),
    };
    // Flux turns off its own rate limit if `/livez/ping` shows that the server has priority levels.
    for name in [
        "x-kubernetes-pf-flowschema-uid",
        "x-kubernetes-pf-prioritylevel-uid",
    ] {
        response
            .headers_mut()
            .insert(name, HeaderValue::from_static("others"));
    }
    Some(response)
}

fn find_route<'a>(server: &'a Server, path: &str) -> Option<&'a Arc<dyn NonResourceHandler>> {
    let found = server.routes.iter().find(|(pattern, _)| {
        path == pattern || (pattern.ends_with('/') && path.starts_with(pattern.as_str()))
    });
    found.map(|(_, route)| route)
}

/// Handles a non-resource request that has passed the gate.
pub(super) async fn serve(
    server: &Arc<Server>,
    peer: &super::peer::Peer,
    parts: &Parts,
    query: &Query,
    route: &Route,
    bytes: Bytes,
    info: &RequestInfo,
) -> Result<Response<Body>, StatusError> {
    let path = parts.uri.path();
    if let Some(route) = find_route(server, path) {
        let mut parts = parts.clone();
        if let Some(der) = &peer.certificate {
            parts
                .extensions
                .insert(super::ClientCertificate(der.clone()));
        }
        parts.extensions.insert(Arc::clone(server));
        let response = route.answer(Arc::clone(&info.user), parts, bytes).await;
        return Ok(response.map(|bytes| Body::whole(server, bytes)));
    }
    if let Some((_, download)) = server.downloads.iter().find(|(known, _)| known == path) {
        if parts.method != Method::GET {
            return Err(StatusError::method_not_allowed());
        }
        let response = download.open(Arc::clone(&info.user)).await?;
        return Ok(response
            .map(|body| Body::relayed(server, super::relay::Relayed::new(server, body, false))));
    }
    let read_only = matches!(parts.method, Method::GET | Method::HEAD);
    match path {
        "/version" | "/version/" if read_only => {
            let body = serde_json::to_vec(&server.version).unwrap_or_default();
            let mut response = Response::new(Body::whole(server, body));
            response.headers_mut().insert(header::CONTENT_TYPE, JSON);
            return Ok(response);
        }
        "/metrics" if read_only => return metrics(server, parts),
        "/openapi/v3" | "/openapi/v3/" if read_only => return openapi::index(server).await,
        "/openapi/v2" if read_only => return openapi::v2_document(server, parts).await,
        _ if path.starts_with("/openapi/v3/") && read_only => {
            return openapi::document(server, parts, query, path).await;
        }
        "/version" | "/metrics" => return Err(StatusError::method_not_allowed()),
        _ => {}
    }
    match route {
        Route::Other | Route::Resource(_) => Ok(page_not_found(server)),
        // kube-apiserver returns the group list for any method.
        Route::Groups => Ok(discovery(server, parts, route, info)),
        _ if !read_only => Err(StatusError::method_not_allowed()),
        route => Ok(discovery(server, parts, route, info)),
    }
}

fn metrics(server: &Arc<Server>, parts: &Parts) -> Result<Response<Body>, StatusError> {
    let accept = header_text(&parts.headers, &header::ACCEPT);
    let (content_type, text) =
        evenkeel_program::metrics::encode(&server.metrics_registry.lock(), accept)
            .map_err(|error| StatusError::internal(error.to_string()))?;
    let mut response = Response::new(Body::whole(server, text));
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    Ok(response)
}

fn discovery(
    server: &Arc<Server>,
    parts: &Parts,
    route: &Route,
    info: &RequestInfo,
) -> Response<Body> {
    let accept = header_text(&parts.headers, &header::ACCEPT);
    let host = match header_text(&parts.headers, &header::HOST) {
        "" => parts.uri.authority().map_or("", |host| host.as_str()),
        host => host,
    };
    let table = server.registry.table();
    let is_builtin = match route {
        Route::Core => true,
        Route::GroupVersion { group, .. } => resource::is_builtin(&table, group),
        _ => false,
    };
    let is_root = matches!(route, Route::Core | Route::Groups);
    let produced = if is_builtin {
        accept::check_media_type(accept)
    } else {
        Ok(())
    };
    let negotiated = produced.and_then(|()| DiscoveryFormat::parse(accept, is_root));
    let form = negotiated
        .as_ref()
        .map_or(DiscoveryFormat::Plain, |form| *form);
    let mut document = server.discovery.document(&table, route, form, host);
    if let Some(relay) = server.relay.as_ref().filter(|_| info.is_aliased) {
        document = super::discovery::with_read_only(document, relay.read_only_kinds(), route, form);
    }
    let Some(document) = document else {
        let builtin = matches!(route, Route::GroupVersion { group, .. } if resource::is_builtin(&table, group));
        return if builtin {
            error_response(server, &StatusError::unknown_path())
        } else {
            page_not_found(server)
        };
    };
    if let Err(failure) = negotiated {
        return error_response(server, &failure);
    }
    let not_modified = header_text(&parts.headers, &header::IF_NONE_MATCH)
        .split(',')
        .any(|tag| tag.trim() == document.etag);
    let mut response = if not_modified {
        let mut response = Response::new(Body::whole(server, Bytes::new()));
        *response.status_mut() = StatusCode::NOT_MODIFIED;
        response
    } else {
        Response::new(Body::whole(server, document.body))
    };
    let headers = response.headers_mut();
    headers.insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static(document.content_type),
    );
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("public"));
    headers.insert(header::VARY, HeaderValue::from_static("Accept"));
    if let Ok(etag) = HeaderValue::from_str(&document.etag) {
        headers.insert(header::ETAG, etag);
    }
    response
}
