//! Builds the audit event of one request.

use std::{net::IpAddr, sync::Arc};

use http::{Response, header, request::Parts};
use jiff::Timestamp;
use serde_json::{Value, json};

use super::{
    Audit, Level, WatchAuditGuard,
    record::{AUDIT_ID_HEADER, AuditContext, CapturedData},
};
use crate::{
    auth::{Attributes, UserInfo},
    clock, protobuf,
    request::{body, body::MediaType},
};

/// The largest body that is logged, in bytes. A larger one is omitted, and the event is annotated as truncated.
const MAX_BODY_BYTES: usize = 256 << 10;
/// The length in bytes to which a User-Agent is truncated.
const MAX_USER_AGENT_BYTES: usize = 1024;

/// A request that has completed, or whose response has started.
pub(crate) struct AuditedRequest<'a> {
    pub parts: &'a Parts,
    pub address: Option<IpAddr>,
    /// The authenticated user.
    pub authenticated_user: &'a Arc<UserInfo>,
    /// The effective user, after impersonation.
    pub user: &'a Arc<UserInfo>,
    pub attributes: &'a Attributes,
    /// Whether the resource holds secrets, so that error messages must not be logged.
    pub confidential: bool,
    pub record: &'a AuditContext,
}

/// A serialized audit event that lacks its stage. Text is compact, and thousands of watches each hold one.
pub(crate) struct PartialEvent(Box<[u8]>);

impl PartialEvent {
    /// Returns the complete log line for `stage`.
    pub(crate) fn with_stage(&self, stage: &str, now: Timestamp) -> Vec<u8> {
        let end = format!(
            ",\"stage\":\"{stage}\",\"stageTimestamp\":\"{}\"}}",
            format_micro_time(now)
        );
        [&self.0, end.as_bytes()].concat()
    }
}

fn format_micro_time(at: Timestamp) -> String {
    at.strftime("%Y-%m-%dT%H:%M:%S.%6fZ").to_string()
}

impl Audit {
    /// Logs a request and sets its `Audit-Id` header. For a watch, logs the start and returns a guard that logs the end.
    pub(crate) fn log_request<B>(
        &self,
        request: &AuditedRequest<'_>,
        response: &mut Response<B>,
        is_watch: bool,
    ) -> Option<WatchAuditGuard> {
        let record = request.record;
        let code = response.status().as_u16();
        if let Some(id) = record.id_header() {
            response.headers_mut().insert(AUDIT_ID_HEADER, id);
        }
        let is_quiet = code < 400 && (self.is_heartbeat)(request.user, request.attributes);
        if record.level == Level::None || is_quiet {
            return None;
        }
        let line = request.build_event(code);
        let now = clock::now();
        if record.panicked {
            self.sink.write(line.with_stage("Panic", now));
        } else if is_watch {
            self.sink.write(line.with_stage("ResponseStarted", now));
            return Some(WatchAuditGuard {
                line,
                sink: Arc::clone(&self.sink),
            });
        } else {
            self.sink.write(line.with_stage("ResponseComplete", now));
        }
        None
    }
}

impl AuditedRequest<'_> {
    fn build_event(&self, code: u16) -> PartialEvent {
        let record = self.record;
        let captured = record.captured();
        let mut event = json!({
            "kind": "Event",
            "apiVersion": "audit.k8s.io/v1",
            "level": record.level.as_str(),
            "auditID": record.id,
            "requestURI": self.parts.uri.path_and_query().map_or("", |uri| uri.as_str()),
            "verb": self.attributes.verb,
            "user": user(self.authenticated_user),
            "userAgent": self.user_agent(),
            "responseStatus": self.response_status(code),
            "requestReceivedTimestamp": format_micro_time(record.received),
        });
        if let Some(address) = self.address {
            event["sourceIPs"] = json!([address]);
        }
        if !Arc::ptr_eq(self.authenticated_user, self.user) {
            event["impersonatedUser"] = user(self.user);
        }
        if !self.attributes.resource.is_empty() {
            event["objectRef"] = object_ref(self.attributes, &captured.name);
        }
        let mut annotations = json!(*record.annotations.lock());
        if let Some((allowed, reason)) = &record.decision {
            let decision = if *allowed { "allow" } else { "forbid" };
            annotations["authorization.k8s.io/decision"] = decision.into();
            annotations["authorization.k8s.io/reason"] = reason.as_str().into();
        }
        if let Some(inner) = &record.inner {
            for (key, text) in [
                ("verb", &inner.verb),
                ("apiGroup", &inner.group),
                ("resource", &inner.resource),
                ("subresource", &inner.subresource),
                ("namespace", &inner.namespace),
                ("name", &inner.name),
                ("path", &inner.path),
            ] {
                if !text.is_empty() {
                    annotations[format!("proxy.evenkeel.io/{key}")] = text.as_str().into();
                }
            }
        }
        if let Some(cluster) = &record.answered_by {
            annotations["proxy.evenkeel.io/cluster"] = cluster.as_str().into();
        }
        if self.add_bodies(&mut event, &captured) {
            annotations["audit.k8s.io/truncated"] = "true".into();
        }
        if annotations != json!({}) {
            event["annotations"] = annotations;
        }
        let mut text = serde_json::to_vec(&event).unwrap_or_default();
        text.pop();
        PartialEvent(text.into())
    }

    fn user_agent(&self) -> &str {
        let agent = self.parts.headers.get(header::USER_AGENT);
        let agent = agent.and_then(|agent| agent.to_str().ok());
        // `to_str` accepts only ASCII, so the cut cannot split a character.
        let agent = agent.unwrap_or_default();
        agent.get(..MAX_USER_AGENT_BYTES).unwrap_or(agent)
    }

    fn response_status(&self, code: u16) -> Value {
        match &self.record.error {
            None => json!({"metadata": {}, "code": code}),
            Some(failure) => {
                let mut status = failure.body();
                // Error messages and details quote the object, so they would leak confidential content.
                let logged_fields: &[&str] = if self.confidential {
                    &["metadata", "status", "reason", "code"]
                } else {
                    &["metadata", "status", "reason", "code", "message", "details"]
                };
                if let Some(fields) = status.as_object_mut() {
                    fields.retain(|name, _| logged_fields.contains(&name.as_str()));
                }
                status
            }
        }
    }

    /// Adds the request and response bodies to the event. Returns whether one was omitted as too large.
    fn add_bodies(&self, event: &mut Value, captured: &CapturedData) -> bool {
        let content_type = self.parts.headers.get(header::CONTENT_TYPE);
        let media = MediaType::parse(content_type.and_then(|type_| type_.to_str().ok()));
        let mut truncated = false;
        for (field, body, media) in [
            ("requestObject", &captured.request, media),
            ("responseObject", &captured.response, MediaType::Yaml),
        ] {
            match body.as_deref() {
                Some(body) if body.len() > MAX_BODY_BYTES => truncated = true,
                Some(body) if !body.is_empty() => {
                    if let Ok(object) = decode_body(body, media) {
                        event[field] = object;
                    }
                }
                _ => {}
            }
        }
        if let (Level::RequestResponse, Some(failure)) = (self.record.level, &self.record.error) {
            event["responseObject"] = failure.body();
        }
        truncated
    }
}

/// Decodes a body according to its media type.
fn decode_body(body: &[u8], media: MediaType) -> Result<Value, String> {
    match media {
        MediaType::Protobuf => protobuf::object(body),
        MediaType::Yaml | MediaType::ApplyYaml => body::yaml(body),
        _ => body::json(body),
    }
}

fn user(user: &UserInfo) -> Value {
    let mut value = json!({"username": user.name});
    if !user.uid.is_empty() {
        value["uid"] = user.uid.as_str().into();
    }
    if !user.groups.is_empty() {
        value["groups"] = user.groups.clone().into();
    }
    if !user.extra.is_empty() {
        value["extra"] = json!(user.extra);
    }
    value
}

fn object_ref(attributes: &Attributes, created: &str) -> Value {
    let name = if attributes.name.is_empty() {
        created
    } else {
        &attributes.name
    };
    let mut value = json!({});
    for (field, text) in [
        ("resource", attributes.resource.as_str()),
        ("namespace", &attributes.namespace),
        ("name", name),
        ("apiGroup", &attributes.group),
        ("apiVersion", &attributes.version),
        ("subresource", &attributes.subresource),
    ] {
        if !text.is_empty() {
            value[field] = text.into();
        }
    }
    value
}
