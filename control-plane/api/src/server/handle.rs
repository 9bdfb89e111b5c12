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
    Server,
    body::Body,
    metrics::{LatencyLabels, RequestLabels},
    non_resource,
    peer::Peer,
    priority::{Lane, Place},
    resource,
    user_limits::Share,
    verb::select,
};
use crate::{
    audit,
    audit::{Level, Record},
    auth::{Attributes, Credentials, UserInfo, chain, denial, impersonation},
    clock,
    request::{path, path::Route, query::Query},
    status::Failure,
};

pub(crate) const JSON: HeaderValue = HeaderValue::from_static("application/json");
pub(super) const TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");

/// The facts about a request that are collected for metrics, observers and the audit log.
pub(super) struct Seen {
    /// The authenticated user.
    pub asker: Arc<UserInfo>,
    /// The effective user, which differs from the authenticated one under impersonation.
    pub user: Arc<UserInfo>,
    pub attributes: Attributes,
    pub lane: Lane,
    pub verb: &'static str,
    pub group: &'static str,
    pub resource: &'static str,
    /// The audit context, or `None` if the audit log is disabled.
    pub record: Option<Record>,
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
    let (parts, body) = request.into_parts();
    let nobody = Arc::new(UserInfo::default());
    let mut seen = Seen {
        asker: Arc::clone(&nobody),
        user: nobody,
        attributes: Attributes::default(),
        lane: Lane::Others,
        verb: "",
        group: "",
        resource: "",
        record: server
            .audit
            .as_ref()
            .map(|_| Record::new(&parts.headers, clock::now())),
    };
    let answer = tokio::time::timeout(
        server.limits.request_timeout,
        AssertUnwindSafe(answer(&server, &peer, &parts, body, &mut seen)).catch_unwind(),
    )
    .await;
    let mut response = match answer {
        Ok(Ok(Ok(response))) => response,
        Ok(Ok(Err(failure))) => fail(&server, &mut seen, failure),
        Ok(Err(_panic)) => {
            tracing::error!(path = parts.uri.path(), "a request handler panicked");
            if let Some(record) = &mut seen.record {
                record.panicked = true;
            }
            let failure = Failure::internal("an unexpected error on the server");
            fail(&server, &mut seen, failure)
        }
        Err(_elapsed) => fail(
            &server,
            &mut seen,
            Failure::new(
                StatusCode::GATEWAY_TIMEOUT,
                "Timeout",
                "Timeout: request did not complete within the allotted timeout",
            ),
        ),
    };
    if response.body().is_watch() && peer.certificate.is_some() && bearer(&parts.headers).is_none()
    {
        let body = response.body_mut();
        body.opened_by(Arc::clone(&peer), Arc::clone(&seen.asker));
    }
    put_on_record(&server, &peer, &parts, &seen, &mut response);
    tell(&server, &parts, &seen, &response, started);
    response
}

fn fail(server: &Arc<Server>, seen: &mut Seen, failure: Failure) -> Response<Body> {
    let response = failed(server, &failure);
    if let Some(record) = &mut seen.record {
        record.failure = Some(failure);
    }
    response
}

/// Writes the audit event of a request, or the first event of a watch.
fn put_on_record(
    server: &Server,
    peer: &Peer,
    parts: &Parts,
    seen: &Seen,
    response: &mut Response<Body>,
) {
    let (Some(audit), Some(record)) = (&server.audit, &seen.record) else {
        return;
    };
    // The request failed before its attributes were parsed.
    let guessed = seen.verb.is_empty().then(|| Attributes {
        verb: method_verb(&parts.method).to_owned(),
        path: parts.uri.path().to_owned(),
        ..Attributes::default()
    });
    let request = audit::Request {
        parts,
        address: peer.address,
        asker: &seen.asker,
        user: &seen.user,
        attributes: guessed.as_ref().unwrap_or(&seen.attributes),
        confidential: audit.is_confidential(&seen.attributes),
        record,
    };
    let is_watch = response.body().is_watch();
    if let Some(ending) = audit.put(&request, response, is_watch) {
        response.body_mut().when_it_ends(ending);
    }
}

fn tell(server: &Server, parts: &Parts, seen: &Seen, response: &Response<Body>, started: Instant) {
    let code = response.status().as_u16();
    let (verb, group, resource) = (seen.verb, seen.group, seen.resource);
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
            .seconds
            .get_or_create(&LatencyLabels {
                verb,
                group,
                resource,
            })
            .observe(started.elapsed().as_secs_f64());
    }
    for observer in &server.observers {
        observer.served(&seen.asker, &seen.attributes, code);
    }
    tracing::debug!(
        user = seen.user.name,
        method = %parts.method,
        path = parts.uri.path(),
        code,
        "request served"
    );
}

/// Returns the response that carries an error's Status.
pub(super) fn failed(server: &Arc<Server>, failure: &Failure) -> Response<Body> {
    let mut response = Response::new(Body::whole(
        server,
        serde_json::to_vec(&failure.body()).unwrap_or_default(),
    ));
    *response.status_mut() = failure.code;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, JSON);
    headers.insert(
        header::CACHE_CONTROL,
        HeaderValue::from_static("no-cache, private"),
    );
    if let Some(seconds) = failure.retry_after {
        headers.insert(header::RETRY_AFTER, HeaderValue::from(seconds));
    }
    warn(headers, failure.warnings.iter().map(String::as_str));
    response
}

/// Adds Warning headers.
pub(super) fn warn<'w>(headers: &mut HeaderMap, warnings: impl Iterator<Item = &'w str>) {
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
    seen: &mut Seen,
) -> Result<Response<Body>, Failure>
where
    B: http_body::Body<Data = Bytes> + Send + Unpin,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let length = parts
        .uri
        .path_and_query()
        .map_or(0, |text| text.as_str().len());
    if length > server.limits.max_url {
        return Err(Failure::new(
            StatusCode::URI_TOO_LONG,
            "RequestURITooLong",
            format!(
                "the path and query may not be more than {} bytes",
                server.limits.max_url
            ),
        ));
    }
    seen.asker = authenticate(server, peer, bearer(&parts.headers))?;
    seen.user = Arc::clone(&seen.asker);
    let query = Query::parse(parts.uri.query().unwrap_or_default());
    query.duration("timeout").map_err(|why| {
        let what = "invalid timeout specified in the request URL";
        Failure::bad_request(format!("{what} - {why}"))
    })?;
    let path = parts.uri.path();
    let route = path::parse(path)
        .ok_or_else(|| Failure::bad_request(format!("the path {path} is not properly escaped")))?;
    if let Route::Resource(resource) = route {
        let watch = query.flag("watch");
        let Some(verb) = path::verb(&parts.method, &resource, watch) else {
            return Err(Failure::method_not_allowed());
        };
        seen.verb = verb;
        seen.attributes = attributes(verb, &resource, &query);
        set_level(server, seen);
        impersonate(server, &parts.headers, seen)?;
        let lane = (server.lane_of)(&seen.user, &seen.attributes);
        seen.lane = lane;
        let _share = share(server, peer, seen, lane)?;
        authorize_seen(server, seen)?;
        let _place = if verb == "watch" {
            None
        } else {
            Some(place(server, lane).await?)
        };
        return resource::answer(server, parts, &query, resource, body, seen).await;
    }
    seen.verb = method_verb(&parts.method);
    seen.attributes = Attributes {
        verb: seen.verb.to_owned(),
        path: path.to_owned(),
        ..Attributes::default()
    };
    set_level(server, seen);
    impersonate(server, &parts.headers, seen)?;
    let lane = (server.lane_of)(&seen.user, &seen.attributes);
    let _share = share(server, peer, seen, lane)?;
    if !is_public(server, path, &parts.method) {
        authorize_seen(server, seen)?;
    }
    let _place = place(server, lane).await?;
    non_resource::answer(server, parts, &query, &route, body, seen).await
}

/// Counts the request against the limits of its effective user.
fn share<'a>(
    server: &'a Server,
    peer: &Peer,
    seen: &Seen,
    lane: Lane,
) -> Result<Option<Share<'a>>, Failure> {
    let shares = &server.shares;
    shares.take(&seen.user, peer.address, lane, &server.metrics)
}

async fn place(server: &Server, lane: Lane) -> Result<Place<'_>, Failure> {
    server.lanes.enter(lane, &server.metrics).await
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
    matches!(*method, Method::GET | Method::HEAD)
        && server.public_paths.iter().any(|public| {
            path.strip_prefix(public.as_str())
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        })
}

fn attributes(verb: &str, path: &path::ResourcePath, query: &Query) -> Attributes {
    let field_selector = query.get("fieldSelector").unwrap_or_default();
    let name = match (&path.name, verb) {
        (Some(name), _) => name.clone(),
        (None, "list" | "watch" | "deletecollection") => {
            select::named(field_selector).unwrap_or_default()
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
) -> Result<Arc<UserInfo>, Failure> {
    let edition = chain::edition(&server.authenticators);
    if bearer.is_none()
        && let Some(user) = peer.known(edition)
    {
        return Ok(user);
    }
    let credentials = Credentials {
        certificate: peer.certificate.as_deref(),
        bearer,
        audiences: &[],
    };
    match chain::authenticate(&server.authenticators, &credentials) {
        Ok(user) => {
            let user = Arc::new(user);
            if bearer.is_none() {
                peer.know(&user, edition);
            }
            Ok(user)
        }
        Err(error) => {
            tracing::debug!(%error, "failed to authenticate request");
            Err(Failure::unauthorized())
        }
    }
}

/// Applies the impersonation headers, if there are any. Fails unless the authenticated user may impersonate that identity.
fn impersonate(server: &Server, headers: &HeaderMap, seen: &mut Seen) -> Result<(), Failure> {
    let Some(wanted) = impersonation::wanted(headers)? else {
        return Ok(());
    };
    impersonation::check(&wanted, &seen.attributes, &|part| {
        authorize(server, &seen.asker, part)
    })?;
    seen.user = Arc::new(impersonation::complete(wanted));
    Ok(())
}

/// Sets the audit level from the request's attributes.
fn set_level(server: &Server, seen: &mut Seen) {
    if let (Some(audit), Some(record)) = (&server.audit, &mut seen.record) {
        record.level = audit.level_of(&seen.attributes);
    }
}

/// Authorizes the request, and records the decision and its reason for the audit log.
fn authorize_seen(server: &Server, seen: &mut Seen) -> Result<(), Failure> {
    let Some(record) = seen
        .record
        .as_mut()
        .filter(|record| record.level > Level::None)
    else {
        return authorize(server, &seen.user, &seen.attributes);
    };
    let verdict = chain::review(&server.authorizers, &seen.user, &seen.attributes);
    record.decision = Some((verdict.allowed, verdict.reason.clone()));
    if verdict.allowed {
        return Ok(());
    }
    Err(denial::forbidden(
        &seen.user,
        &seen.attributes,
        &verdict.reason,
    ))
}

/// Authorizes a user for the given attributes. The error names the denied action.
pub(crate) fn authorize(
    server: &Server,
    user: &UserInfo,
    attributes: &Attributes,
) -> Result<(), Failure> {
    let verdict = chain::authorize(&server.authorizers, user, attributes);
    if verdict.allowed {
        return Ok(());
    }
    Err(denial::forbidden(user, attributes, &verdict.reason))
}

/// Reads a request body of at most `max_body` bytes.
pub(super) async fn read<B>(server: &Server, parts: &Parts, body: B) -> Result<Bytes, Failure>
where
    B: http_body::Body<Data = Bytes> + Send + Unpin,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let limit = server.limits.max_body;
    let too_large = || {
        Failure::new(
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
            return Err(Failure::bad_request(format!(
                "the body of the request could not be read: {error}"
            )));
        }
    };
    server.metrics.received_bytes.inc_by(bytes.len() as u64);
    Ok(bytes)
}
