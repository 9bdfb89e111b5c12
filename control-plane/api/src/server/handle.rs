//! Handles a request: passes it to the gate within a deadline, and records its response in the audit log and the metrics.

use std::{panic::AssertUnwindSafe, sync::Arc};

use bytes::Bytes;
use futures::FutureExt as _;
use http::{
    HeaderValue, Method, Request, Response, StatusCode,
    header::{self, HeaderMap, HeaderName},
    request::Parts,
};
use tokio::time::Instant;

use super::{
    Server,
    body::Body,
    gate::{answer, bearer, method_verb},
    metrics::{LatencyLabels, RequestLabels},
    peer::Peer,
    priority::PriorityLevel,
    relay,
    watch_access::WatchAccess,
};
use crate::{
    audit,
    audit::AuditContext,
    auth::{Attributes, UserInfo, impersonation},
    clock,
    status::StatusError,
};

pub(crate) const JSON: HeaderValue = HeaderValue::from_static("application/json");
pub(super) const TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");

const MAX_WARNING_CHARS: usize = 4096;

/// The facts about a request that are collected for metrics, observers and the audit log.
pub(super) struct RequestInfo {
    /// The authenticated user.
    pub authenticated_user: Arc<UserInfo>,
    /// The effective user, which differs from the authenticated one under impersonation.
    pub user: Arc<UserInfo>,
    pub attributes: Attributes,
    pub priority_level: PriorityLevel,
    pub verb: &'static str,
    pub group: &'static str,
    pub resource: &'static str,
    /// The audit context, or `None` if the audit log is disabled.
    pub audit_context: Option<AuditContext>,
    /// Whether the path began with the relay's alias.
    pub is_aliased: bool,
    /// The client's connection, if the response switches protocols.
    pub upgrade: Option<relay::PendingUpgrade>,
}

/// Handles a request. No client input should cause a panic. If one happens anyway, the response is a 500, and other requests on
/// the connection are not affected.
pub(crate) async fn handle<B>(
    server: Arc<Server>,
    peer: Arc<Peer>,
    request: Request<B>,
) -> Response<Body>
where
    B: http_body::Body<Data = Bytes> + Send + Unpin,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let started = Instant::now();
    let (mut parts, body) = request.into_parts();
    let aliased = relay::remove_alias(&server, &mut parts);
    let anonymous = Arc::new(UserInfo::default());
    let mut info = RequestInfo {
        authenticated_user: Arc::clone(&anonymous),
        user: anonymous,
        attributes: Attributes::default(),
        priority_level: PriorityLevel::Others,
        verb: "",
        group: "",
        resource: "",
        audit_context: server
            .audit
            .as_ref()
            .map(|_| AuditContext::new(&parts.headers, clock::now())),
        is_aliased: aliased.is_some(),
        upgrade: None,
    };
    let result = tokio::time::timeout(
        server.limits.request_timeout,
        AssertUnwindSafe(answer(&server, &peer, &parts, body, &mut info)).catch_unwind(),
    )
    .await;
    let mut response = match result {
        Ok(Ok(Ok(response))) => response,
        Ok(Ok(Err(status_error))) => record_error(&server, &mut info, status_error),
        Ok(Err(_panic)) => {
            tracing::error!(path = parts.uri.path(), "a request handler panicked");
            if let Some(record) = &mut info.audit_context {
                record.panicked = true;
            }
            let status_error = StatusError::internal("an unexpected error on the server");
            record_error(&server, &mut info, status_error)
        }
        Err(_elapsed) => record_error(
            &server,
            &mut info,
            StatusError::new(
                StatusCode::GATEWAY_TIMEOUT,
                "Timeout",
                "Timeout: request did not complete within the allotted timeout",
            ),
        ),
    };
    response.body_mut().priority_level = info.priority_level;
    response.body_mut().charge_to(&info.user);
    let is_relayed = response.body().is_relayed();
    let was_warned = !is_relayed
        && response.status().is_success()
        && super::read_warning::add(&server, &info.attributes, &mut response);
    if is_relayed || response.body().is_watch() {
        let token = bearer(&parts.headers).filter(|_| is_relayed);
        let login =
            token.and_then(|token| server.authenticators.iter().find(|one| one.is_login(token)));
        response.body_mut().set_watch_access(WatchAccess {
            login: login.cloned(),
            impersonated: impersonation::requested_user(&parts.headers).ok().flatten(),
            peer: Arc::clone(&peer),
            bearer: bearer(&parts.headers).map(str::to_owned),
            authenticated_user: Arc::clone(&info.authenticated_user),
            user: Arc::clone(&info.user),
            attributes: info.attributes.clone(),
            was_warned,
            verified: None,
            idle_check: (is_relayed || info.priority_level == PriorityLevel::Others)
                .then(WatchAccess::idle_timer),
        });
    }
    if let Some(original) = aliased {
        parts.uri = original;
    }
    write_audit_event(&server, &peer, &parts, &info, &mut response);
    observe_request(&server, &parts, &info, &response, started);
    // hyper leaves the body out only in HTTP/1.1.
    if parts.method == Method::HEAD {
        *response.body_mut() = Body::whole(&server, Bytes::new());
    }
    if let Some(upgrade) = info.upgrade {
        upgrade.complete(&server, &mut response);
    }
    response
}

fn record_error(
    server: &Arc<Server>,
    info: &mut RequestInfo,
    status_error: StatusError,
) -> Response<Body> {
    let response = error_response(server, &status_error);
    if let Some(record) = &mut info.audit_context {
        record.error = Some(status_error);
    }
    response
}

/// Writes the audit event of a request, or the first event of a watch.
fn write_audit_event(
    server: &Server,
    peer: &Peer,
    parts: &Parts,
    info: &RequestInfo,
    response: &mut Response<Body>,
) {
    let (Some(audit), Some(record)) = (&server.audit, &info.audit_context) else {
        return;
    };
    // The request failed before its attributes were parsed.
    let fallback = info.verb.is_empty().then(|| Attributes {
        verb: method_verb(&parts.method).to_owned(),
        path: parts.uri.path().to_owned(),
        ..Attributes::default()
    });
    let request = audit::AuditedRequest {
        parts,
        address: peer.address,
        authenticated_user: &info.authenticated_user,
        user: &info.user,
        attributes: fallback.as_ref().unwrap_or(&info.attributes),
        confidential: audit.is_confidential(&info.attributes),
        record,
    };
    let is_watch = response.body().is_long_running();
    if let Some(audit_guard) = audit.log_request(&request, response, is_watch) {
        response.body_mut().set_audit_guard(audit_guard);
    }
}

fn observe_request(
    server: &Server,
    parts: &Parts,
    info: &RequestInfo,
    response: &Response<Body>,
    started: Instant,
) {
    let code = response.status().as_u16();
    let (verb, group, resource) = (info.verb, info.group, info.resource);
    server
        .metrics
        .requests
        .get_or_create(&RequestLabels {
            verb,
            group,
            resource,
            code,
        })
        .inc();
    if verb != "watch" {
        server
            .metrics
            .request_duration
            .get_or_create(&LatencyLabels {
                verb,
                group,
                resource,
            })
            .observe(started.elapsed().as_secs_f64());
    }
    for observer in &server.observers {
        observer.served(&info.authenticated_user, &info.attributes, code);
    }
    tracing::debug!(
        user = info.user.name,
        method = %parts.method,
        path = parts.uri.path(),
        code,
        "request served"
    );
}

/// Returns the response that carries an error's Status.
pub(super) fn error_response(server: &Arc<Server>, status_error: &StatusError) -> Response<Body> {
    let mut response = Response::new(Body::whole(
        server,
        serde_json::to_vec(&status_error.body()).unwrap_or_default(),
    ));
    *response.status_mut() = status_error.code;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, JSON);
    headers.insert(
        header::CACHE_CONTROL,
        HeaderValue::from_static("no-cache, private"),
    );
    if let Some(seconds) = status_error.retry_after {
        headers.insert(header::RETRY_AFTER, HeaderValue::from(seconds));
    }
    add_warnings(headers, status_error.warnings.iter().map(String::as_str));
    response
}

/// Adds Warning headers.
pub(super) fn add_warnings<'w>(headers: &mut HeaderMap, warnings: impl Iterator<Item = &'w str>) {
    for warning in warnings {
        // A warning may quote a field's name, and clients limit the size of headers.
        let warning = format!("{warning:.MAX_WARNING_CHARS$}");
        let escaped = warning.replace('\\', "\\\\").replace('"', "\\\"");
        // Kubernetes' clients read a warning as UTF-8, and a header made from a string may hold only ASCII.
        if let Ok(value) = HeaderValue::from_bytes(format!("299 - \"{escaped}\"").as_bytes()) {
            headers.append(header::WARNING, value);
        }
    }
}

/// Returns a header's value, or an empty string if the header is absent or not ASCII.
pub(super) fn header_text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> &'a str {
    headers
        .get(name)
        .and_then(|value| value.to_str().ok())
        .unwrap_or_default()
}
