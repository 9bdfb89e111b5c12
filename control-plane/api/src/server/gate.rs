//! The one way to every handler: authentication, impersonation, per-user limits, authorization, a seat, the body limit and the CPU
//! budget, in this order. Routes and relays get no request that has not passed all of them, so a new one cannot forget any.

use std::{pin::pin, sync::Arc};

use bytes::Bytes;
use http::{HeaderMap, Method, Response, StatusCode, header, request::Parts};
use http_body_util::{BodyExt as _, LengthLimitError, Limited};

use super::{
    Intervention, Server,
    body::Body,
    handle::{RequestInfo, header_text},
    non_resource,
    peer::Peer,
    priority::{PriorityLevel, Seat},
    relay, resource,
    user_limits::UserPermit,
    verb::select,
};
use crate::{
    audit::Level,
    auth::{Attributes, Credentials, UserInfo, chain, denial, impersonation},
    request::{path, path::Route, query::Query},
    status::StatusError,
};

pub(super) async fn answer<B>(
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
        StatusError::bad_request(format!("the path {path:.300} is not properly escaped"))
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
        let _share = acquire_user_permit(server, peer, info, priority_level).await?;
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
        let unaliased = server.relay.as_ref().filter(|_| !info.is_aliased);
        if let Some(error) =
            unaliased.and_then(|relay| relay.rejects(&info.attributes, &parts.headers))
        {
            return Err(error);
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
    let _share = acquire_user_permit(server, peer, info, priority_level).await?;
    if !is_public(server, path, &parts.method) {
        authorize_and_audit(server, info)?;
    }
    let _place = acquire_seat(server, priority_level).await?;
    if let Some(response) = non_resource::probe(server, parts, &query) {
        return Ok(response);
    }
    let limit = server.limits.max_body.min(server.max_route_body);
    let bytes = read_at_most(server, parts, body, limit).await?;
    let size = bytes.len();
    let serving = pin!(non_resource::serve(
        server, peer, parts, &query, &route, bytes, info
    ));
    server
        .compute((&info.user, priority_level), size, serving)
        .await
}

/// How long the 429 of a user's own limit is held back. Agents and controllers get theirs at once.
const REJECTION_DELAY: std::time::Duration = std::time::Duration::from_millis(250);

/// Counts the request against the limits of its effective user. A rejection is delayed, so that a client which ignores Retry-After
/// cannot keep the server busy with rejecting it.
async fn acquire_user_permit<'a>(
    server: &'a Server,
    peer: &Peer,
    info: &RequestInfo,
    priority_level: PriorityLevel,
) -> Result<Option<UserPermit<'a>>, StatusError> {
    let shares = &server.user_limiter;
    let acquired = shares.try_acquire(&info.user, peer.address, priority_level, &server.metrics);
    if acquired.is_err() && priority_level == PriorityLevel::Others {
        tokio::time::sleep(REJECTION_DELAY).await;
    }
    acquired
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

pub(super) fn method_verb(method: &Method) -> &'static str {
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

pub(super) fn bearer(headers: &HeaderMap) -> Option<&str> {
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
    check_impersonation(
        server,
        &info.authenticated_user,
        &requested,
        &info.attributes,
    )?;
    info.user = Arc::new(impersonation::add_implicit_groups(requested));
    Ok(())
}

pub(super) fn check_impersonation(
    server: &Server,
    user: &UserInfo,
    requested: &UserInfo,
    attributes: &Attributes,
) -> Result<(), StatusError> {
    impersonation::check(requested, attributes, &|part| authorize(server, user, part))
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
    read_at_most(server, parts, body, server.limits.max_body).await
}

pub(super) async fn read_at_most<B>(
    server: &Server,
    parts: &Parts,
    body: B,
    limit: usize,
) -> Result<Bytes, StatusError>
where
    B: http_body::Body<Data = Bytes> + Send + Unpin,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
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
