//! The handler chain of a request: authentication, impersonation, per-user limits, authorization, priority, audit and metrics.

use std::{panic::AssertUnwindSafe, sync::Arc};

use bytes::Bytes;
use futures::FutureExt as _;
use http::{
    HeaderValue, Method, Request, Response, StatusCode,
    header::{self, HeaderMap, HeaderName},
    request::Parts,
};
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use tokio::time::Instant;

use super::{
    Intervention, Server,
    body::Body,
    metrics::{LatencyLabels, RequestLabels},
    non_resource,
    peer::Peer,
    priority::{PriorityLevel, Seat},
    relay, resource,
    user_limits::UserPermit,
    verb::select,
    watch_access::WatchAccess,
};
use crate::{
    audit,
    audit::{AuditContext, Level},
    auth::{Attributes, Credentials, UserInfo, chain, denial, impersonation},
    clock,
    request::{path, path::Route, query::Query},
    status::StatusError,
};

pub(crate) const JSON: HeaderValue = HeaderValue::from_static("application/json");
pub(super) const TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");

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
    let is_relayed = response.body().is_relayed();
    let was_warned = !is_relayed
        && response.status().is_success()
        && super::read_warning::add(&server, &info.attributes, &mut response);
    if is_relayed || response.body().is_watch() {
        let is_login = |token| {
            server
                .authenticators
                .iter()
                .any(|authenticator| authenticator.is_login(token))
        };
        response.body_mut().set_watch_access(WatchAccess {
            is_login: is_relayed && bearer(&parts.headers).is_some_and(is_login),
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
        let escaped = warning.replace('\\', "\\\\").replace('"', "\\\"");
        if let Ok(value) = HeaderValue::from_str(&format!("299 - \"{escaped}\"")) {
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

async fn answer<B>(
    server: &Arc<Server>,
    peer: &Peer,
    parts: &Parts,
    body: B,
    info: &mut RequestInfo,
) -> Result<Response<Body>, StatusError>
where
    B: http_body::Body<Data = Bytes> + Send + Unpin,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let length = parts
        .uri
        .path_and_query()
        .map_or(0, |text| text.as_str().len());
    if length > server.limits.max_url {
        return Err(StatusError::new(
            StatusCode::URI_TOO_LONG,
            "RequestURITooLong",
            format!(
                "the path and query may not be more than {} bytes",
                server.limits.max_url
            ),
        ));
    }
    info.authenticated_user = authenticate(server, peer, bearer(&parts.headers))?;
    info.user = Arc::clone(&info.authenticated_user);
    let mut query = Query::parse(parts.uri.query().unwrap_or_default());
    query
        .duration("timeout")
        .map_err(StatusError::bad_request)?;
    let path = parts.uri.path();
    let route = path::parse(path).ok_or_else(|| {
        StatusError::bad_request(format!("the path {path} is not properly escaped"))
    })?;
    if let Route::Resource(resource) = route {
        let watch = query.flag("watch");
        let is_proxy =
            resource.resource == "clusters" && resource.subresource.as_deref() == Some("proxy");
        let preflight = (is_proxy && parts.method == Method::OPTIONS).then_some("get");
        let Some(mut verb) = path::verb(&parts.method, &resource, watch).or(preflight) else {
            return Err(StatusError::method_not_allowed());
        };
        info.attributes = attributes(verb, &resource, &query);
        let relay = server.relay.as_ref().filter(|relay| {
            !resource.malformed && relay.claims(&info.attributes, info.is_aliased, &parts.headers)
        });
        // A GET that is upgraded opens a shell, so it must not pass as a read.
        if relay.is_some() && relay::is_upgrade(parts) {
            if !matches!(verb, "get" | "create") {
                return Err(StatusError::bad_request(format!(
                    "a request to {verb} cannot be upgraded"
                )));
            }
            verb = "create";
            verb.clone_into(&mut info.attributes.verb);
        }
        info.verb = verb;
        if let Some(record) = info.audit_context.as_mut().filter(|_| is_proxy) {
            record.inner = relay::inner_attributes(&parts.method, path, &query).map(Box::new);
        }
        set_audit_level(server, info);
        impersonate(server, &parts.headers, info)?;
        let priority_level = (server.classify_priority)(&info.user, &info.attributes);
        info.priority_level = priority_level;
        let _share = acquire_user_permit(server, peer, info, priority_level)?;
        match (server.request_filter)(&info.user, &info.attributes) {
            Some(Intervention::Reject(status_error)) => return Err(status_error),
            Some(Intervention::LimitToName(name)) => {
                query.add_field_requirement(&format!("metadata.name={name}"));
                info.attributes = attributes(verb, &resource, &query);
            }
            None => {}
        }
        authorize_and_audit(server, info)?;
        // A relayed request takes no seat, because it waits for another server.
        if let Some(relay) = relay {
            return Box::pin(relay::answer(server, relay, parts, &query, body, info)).await;
        }
        let _place = if verb == "watch" {
            None
        } else {
            Some(acquire_seat(server, priority_level).await?)
        };
        return resource::answer(server, parts, &query, resource, body, info).await;
    }
    info.verb = method_verb(&parts.method);
    info.attributes = Attributes {
        verb: info.verb.to_owned(),
        path: path.to_owned(),
        ..Attributes::default()
    };
    set_audit_level(server, info);
    impersonate(server, &parts.headers, info)?;
    let priority_level = (server.classify_priority)(&info.user, &info.attributes);
    let _share = acquire_user_permit(server, peer, info, priority_level)?;
    if !is_public(server, path, &parts.method) {
        authorize_and_audit(server, info)?;
    }
    let _place = acquire_seat(server, priority_level).await?;
    non_resource::serve(server, peer, parts, &query, &route, body, info).await
}

/// Counts the request against the limits of its effective user.
fn acquire_user_permit<'a>(
    server: &'a Server,
    peer: &Peer,
    info: &RequestInfo,
    priority_level: PriorityLevel,
) -> Result<Option<UserPermit<'a>>, StatusError> {
    let shares = &server.user_limiter;
    shares.try_acquire(&info.user, peer.address, priority_level, &server.metrics)
}

async fn acquire_seat(
    server: &Server,
    priority_level: PriorityLevel,
) -> Result<Seat<'_>, StatusError> {
    server
        .priority_levels
        .acquire_seat(priority_level, &server.metrics)
        .await
}

fn method_verb(method: &Method) -> &'static str {
    match method.as_str() {
        "GET" => "get",
        "HEAD" => "head",
        "POST" => "post",
        "PUT" => "put",
        "PATCH" => "patch",
        "DELETE" => "delete",
        "OPTIONS" => "options",
        _ => "other",
    }
}

fn is_public(server: &Server, path: &str, method: &Method) -> bool {
    let covers = |prefix: &String| {
        path.strip_prefix(prefix.as_str())
            .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    server.open_paths.iter().any(covers)
        || (matches!(*method, Method::GET | Method::HEAD) && server.public_paths.iter().any(covers))
}

pub(super) fn attributes(verb: &str, path: &path::ResourcePath, query: &Query) -> Attributes {
    let field_selector = query.get("fieldSelector").unwrap_or_default();
    let name = match (&path.name, verb) {
        (Some(name), _) => name.clone(),
        (None, "list" | "watch" | "deletecollection") => {
            select::selected_name(field_selector).unwrap_or_default()
        }
        _ => String::new(),
    };
    let namespace = match &path.namespace {
        Some(namespace) => namespace.clone(),
        None if path.resource == "namespaces" && path.group.is_empty() => {
            path.name.clone().unwrap_or_default()
        }
        None => String::new(),
    };
    let some = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    Attributes {
        verb: verb.to_owned(),
        group: path.group.clone(),
        version: path.version.clone(),
        resource: path.resource.clone(),
        subresource: path.subresource.clone().unwrap_or_default(),
        namespace,
        name,
        path: String::new(),
        label_selector: query.get("labelSelector").and_then(some),
        field_selector: some(field_selector),
    }
}

fn bearer(headers: &HeaderMap) -> Option<&str> {
    let value = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, token) = value.split_once(' ')?;
    scheme
        .eq_ignore_ascii_case("bearer")
        .then_some(token.trim())
}

/// Authenticates a request by its bearer token, or else by the connection's client certificate.
pub(super) fn authenticate(
    server: &Server,
    peer: &Peer,
    bearer: Option<&str>,
) -> Result<Arc<UserInfo>, StatusError> {
    let generation = chain::edition(&server.authenticators);
    if bearer.is_none()
        && let Some(user) = peer.cached_user(generation)
    {
        return Ok(user);
    }
    let credentials = Credentials {
        certificate: peer.certificate.as_deref(),
        bearer,
        audiences: &[],
    };
    match chain::authenticate(&server.authenticators, &credentials) {
        Ok(user) if bearer.is_none() => Ok(peer.cache_user(user, generation)),
        Ok(user) => Ok(Arc::new(user)),
        Err(error) => {
            tracing::debug!(%error, "failed to authenticate request");
            Err(StatusError::unauthorized())
        }
    }
}

/// Applies the impersonation headers, if there are any. Fails unless the authenticated user may impersonate that identity.
fn impersonate(
    server: &Server,
    headers: &HeaderMap,
    info: &mut RequestInfo,
) -> Result<(), StatusError> {
    let Some(requested) = impersonation::requested_user(headers)? else {
        return Ok(());
    };
    impersonation::check(&requested, &info.attributes, &|part| {
        authorize(server, &info.authenticated_user, part)
    })?;
    info.user = Arc::new(impersonation::add_implicit_groups(requested));
    Ok(())
}

/// Sets the audit level from the request's attributes.
fn set_audit_level(server: &Server, info: &mut RequestInfo) {
    if let (Some(audit), Some(record)) = (&server.audit, &mut info.audit_context) {
        record.level = audit.level_of(&info.attributes);
    }
}

/// Authorizes the request, and records the decision and its reason for the audit log.
fn authorize_and_audit(server: &Server, info: &mut RequestInfo) -> Result<(), StatusError> {
    let Some(record) = info
        .audit_context
        .as_mut()
        .filter(|record| record.level > Level::None)
    else {
        return authorize(server, &info.user, &info.attributes);
    };
    let decision = chain::review(&server.authorizers, &info.user, &info.attributes);
    record.decision = Some((decision.allowed, decision.reason.clone()));
    if decision.allowed {
        return Ok(());
    }
    Err(denial::forbidden(
        &info.user,
        &info.attributes,
        &decision.reason,
    ))
}

/// Authorizes a user for the given attributes. The error names the denied action.
pub(crate) fn authorize(
    server: &Server,
    user: &UserInfo,
    attributes: &Attributes,
) -> Result<(), StatusError> {
    let decision = chain::authorize(&server.authorizers, user, attributes);
    if decision.allowed {
        return Ok(());
    }
    Err(denial::forbidden(user, attributes, &decision.reason))
}

/// Reads a request body of at most `max_body` bytes.
pub(super) async fn read_body<B>(
    server: &Server,
    parts: &Parts,
    body: B,
) -> Result<Bytes, StatusError>
where
    B: http_body::Body<Data = Bytes> + Send + Unpin,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let limit = server.limits.max_body;
    let too_large = || {
        StatusError::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            "RequestEntityTooLarge",
            format!("Request entity too large: limit is {limit}"),
        )
    };
    let announced = header_text(&parts.headers, &header::CONTENT_LENGTH)
        .parse::<u64>()
        .unwrap_or_default();
    if announced > limit as u64 {
        return Err(too_large());
    }
    let bytes = match Limited::new(body, limit).collect().await {
        Ok(collected) => collected.to_bytes(),
        Err(error) if error.is::<LengthLimitError>() => return Err(too_large()),
        Err(error) => {
            return Err(StatusError::bad_request(format!(
                "the body of the request could not be read: {error}"
            )));
        }
    };
    server.metrics.received_bytes.inc_by(bytes.len() as u64);
    Ok(bytes)
}
