//! The pods of the `fleet` context. The caller's rights in the control plane admit a request, and the agents' own rights fetch
//! the pods, so only those of placed workloads are ever shown or reached.
//!
//! - [`placed`]: which clusters to ask, and which of their pods belong to a placed workload
//! - [`index`]: keeps that for the next request
//! - [`list`], [`watch`]: the merged collection
//! - [`format`]: pods and Table rows, and the merged resourceVersion
//! - [`single`]: requests for one pod
//! - [`selection`]: selectors and names, which differ in the members
//! - [`related`]: the pods' events and metrics
//! - [`member_objects`]: nodes, and the claims and Jobs that placed workloads have made

mod format;
mod index;
mod list;
mod member_objects;
mod placed;
mod related;
mod selection;
mod single;
mod watch;

use std::{sync::Arc, time::Duration};

use evenkeel_api::{
    Server, auth::Attributes, request::query::Query, server::relay::RelayRequest,
    status::StatusError,
};
use evenkeel_member::proxy::stream::{self, ProxyBody};
use evenkeel_store::{Key, Resource, Store};
use http::{HeaderMap, HeaderValue, Request, Response, header};
use http_body_util::{BodyExt as _, Limited};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

pub(crate) use self::index::PlacementIndex;
use self::{format::Format, selection::Selection};
pub(crate) use self::{member_objects::MemberKind, placed::OwnerCache, related::claims_events};
use super::{Outcome, members::Members, unavailable};

/// How long one request to a member may take.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_RESPONSE_BYTES: usize = 32 << 20;
/// The clusters that are asked at a time.
const CONCURRENCY: usize = 32;
const MAX_WARNINGS: usize = 10;
const METADATA_ONLY: &str = "application/json;as=PartialObjectMetadata;v=v1;g=meta.k8s.io";

/// Returns whether the members answer a request for pods in the `fleet` context.
pub(crate) fn claims(store: &Store, request: &Attributes) -> bool {
    let is_template = || {
        store
            .get(&Key::new(
                Resource::new("", "pods"),
                Some(&request.namespace),
                &request.name,
            ))
            .is_some()
    };
    match (request.verb.as_str(), request.subresource.as_str()) {
        ("get" | "list" | "watch", "")
        | ("get", "log")
        | ("patch" | "update", "ephemeralcontainers")
        | ("get" | "create", "exec" | "attach" | "portforward") => true,
        ("delete" | "update" | "patch", "") => !is_template(),
        _ => false,
    }
}

/// Returns the error for a kubectl that looks for a pod to connect to in the plain API, in a namespace whose pods run in members.
pub(crate) fn misdirected(
    index: &PlacementIndex,
    request: &Attributes,
    headers: &HeaderMap,
) -> Option<StatusError> {
    let command = headers
        .get("kubectl-command")
        .and_then(|command| command.to_str().ok()?.strip_prefix("kubectl "));
    let connects = matches!(
        command,
        Some("logs" | "exec" | "attach" | "port-forward" | "cp")
    );
    (connects && !index.read(&request.namespace).is_empty()).then(|| {
        StatusError::bad_request(
            "pods run in the member clusters, and the control plane holds only their templates; add --context fleet, with a kubeconfig from \
             `evenkeel-control-plane kubeconfig`",
        )
    })
}

/// Escapes text for a path segment or a query.
pub fn escaped(text: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.');
    utf8_percent_encode(text, RESERVED).to_string()
}

/// Returns a JSON response with a `Warning` for each cluster that did not answer.
fn respond(body: ProxyBody, failures: &[(String, StatusError)]) -> Response<ProxyBody> {
    let mut response = Response::new(body);
    response.headers_mut().insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static("application/json"),
    );
    warn(response.headers_mut(), failures);
    response
}

fn warn(headers: &mut HeaderMap, failures: &[(String, StatusError)]) {
    for text in describe(failures) {
        let text: String = text
            .chars()
            .map(|c| {
                if c == ' ' || c.is_ascii_graphic() {
                    c
                } else {
                    '?'
                }
            })
            .collect();
        if let Ok(value) = HeaderValue::from_str(&format!("299 - {}", Value::from(text))) {
            headers.append(header::WARNING, value);
        }
    }
}

fn describe(failures: &[(String, StatusError)]) -> Vec<String> {
    let (first, rest) = failures.split_at(failures.len().min(MAX_WARNINGS));
    let each = first.iter().map(|(cluster, error)| {
        format!("cluster {cluster} did not answer: {:.300}", error.message)
    });
    let names: Vec<_> = rest.iter().map(|(cluster, _)| cluster.as_str()).collect();
    each.chain((!rest.is_empty()).then(|| {
        format!(
            "{} more clusters did not answer: {:.2000}",
            rest.len(),
            names.join(", ")
        )
    }))
    .collect()
}

/// Answers the requests for pods.
#[derive(Clone)]
pub(crate) struct FleetPods {
    pub server: Arc<Server>,
    pub members: Arc<Members>,
    pub owners: Arc<OwnerCache>,
    pub index: Arc<PlacementIndex>,
}

impl FleetPods {
    pub(crate) async fn answer(self, call: RelayRequest) -> Outcome {
        // An upgrade is authorized as `create`, which must not grant a read.
        let is_stream = matches!(
            call.attributes.subresource.as_str(),
            "exec" | "attach" | "portforward"
        );
        if call
            .request
            .headers()
            .contains_key(evenkeel_shared::proxy::UPGRADE_HEADER)
            && !is_stream
        {
            return Err(StatusError::bad_request(
                "only exec, attach and portforward can be upgraded in the fleet context",
            ));
        }
        let query = Query::parse(call.request.uri().query().unwrap_or_default());
        let format = Format::of(call.request.headers(), &query);
        if let Some(kind) = MemberKind::of(&call.attributes) {
            return self
                .member_objects(kind, call.user, &call.attributes, format)
                .await;
        }
        let selection = || {
            Selection::new(&self.index, &call.attributes, format)
                .of_workload(query.text("workload"))
        };
        match call.attributes.verb.as_str() {
            _ if call.attributes.resource == "events" => {
                self.events(call.user, &call.attributes, format).await
            }
            _ if !call.attributes.group.is_empty() => self.metrics(&call.attributes).await,
            "list" => self.list(&selection()).await,
            "watch" => self.clone().watch(selection(), &query).await,
            _ => self.single(call, format).await,
        }
    }

    /// Sends a GET to a member, and returns the body of a successful response.
    async fn open(
        &self,
        cluster: &str,
        path: &str,
        accept: &str,
    ) -> Result<ProxyBody, StatusError> {
        let request = Request::get(path)
            .header(header::ACCEPT, accept)
            .body(stream::whole(""));
        let request = request.map_err(|error| StatusError::bad_request(error.to_string()))?;
        let (head, body) = in_time(self.members.send(&self.server, cluster, request))
            .await?
            .into_parts();
        if head.status.is_success() {
            return Ok(body);
        }
        let status = decode(body).await.unwrap_or_default();
        let message = status["message"]
            .as_str()
            .map_or_else(|| head.status.to_string(), str::to_owned);
        Err(StatusError::new(head.status, "", message))
    }

    pub(crate) async fn get(
        &self,
        cluster: &str,
        path: &str,
        accept: &str,
    ) -> Result<Value, StatusError> {
        decode(self.open(cluster, path, accept).await?).await
    }
}

async fn in_time<T>(
    request: impl Future<Output = Result<T, StatusError>>,
) -> Result<T, StatusError> {
    let late = |_| {
        Err(unavailable(format!(
            "there was no response within {} seconds",
            MEMBER_TIMEOUT.as_secs()
        )))
    };
    tokio::time::timeout(MEMBER_TIMEOUT, request)
        .await
        .unwrap_or_else(late)
}

/// Reads a JSON object.
async fn decode(body: ProxyBody) -> Result<Value, StatusError> {
    let unreadable = |error: String| unavailable(format!("the response cannot be read: {error}"));
    let collected = in_time(async {
        Limited::new(body, MAX_RESPONSE_BYTES)
            .collect()
            .await
            .map_err(|error| unreadable(error.to_string()))
    });
    serde_json::from_slice(&collected.await?.to_bytes())
        .map(Value::Object)
        .map_err(|error| unreadable(error.to_string()))
}
