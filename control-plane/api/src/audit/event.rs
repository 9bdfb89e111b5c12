//! Builds the audit event of one request.

use std::{net::IpAddr, sync::Arc};

use http::{Response, header, request::Parts};
use jiff::Timestamp;
use serde_json::{Value, json};

use super::{
    Audit, Ending, Level,
    record::{ID, Noted, Record},
};
use crate::{
    auth::{Attributes, UserInfo},
    clock, protobuf,
    request::{body, body::Media},
};

/// The largest body that is logged, in bytes. A larger one is omitted, and the event is annotated as truncated.
const LARGEST: usize = 256 << 10;
/// The length in bytes to which a User-Agent is truncated.
const LONGEST_AGENT: usize = 1024;

/// A request that has completed, or whose response has started.
pub(crate) struct Request<'a> {
    pub parts: &'a Parts,
    pub address: Option<IpAddr>,
    /// The authenticated user.
    pub asker: &'a Arc<UserInfo>,
    /// The effective user, after impersonation.
    pub user: &'a Arc<UserInfo>,
    pub attributes: &'a Attributes,
    /// Whether the resource holds secrets, so that error messages must not be logged.
    pub confidential: bool,
    pub record: &'a Record,
}

/// A serialized audit event that lacks its stage. Text is compact, and thousands of watches each hold one.
pub(crate) struct Unfinished(Box<[u8]>);

impl Unfinished {
    /// Returns the complete log line for `stage`.
    pub fn at(&self, stage: &str, now: Timestamp) -> Vec<u8> {
        let end = format!(
            ",\"stage\":\"{stage}\",\"stageTimestamp\":\"{}\"}}",
            micros(now)
        );
        [&self.0, end.as_bytes()].concat()
    }
}

fn micros(at: Timestamp) -> String {
    at.strftime("%Y-%m-%dT%H:%M:%S.%6fZ").to_string()
}

impl Audit {
    /// Logs a request and sets its `Audit-Id` header. For a watch, logs the start and returns a guard that logs the end.
    pub(crate) fn put<B>(
        &self,
        request: &Request<'_>,
        answer: &mut Response<B>,
        is_watch: bool,
    ) -> Option<Ending> {
        let record = request.record;
        let code = answer.status().as_u16();
        if let Some(id) = record.header() {
            answer.headers_mut().insert(ID, id);
        }
        let is_quiet = code < 400 && (self.is_heartbeat)(request.user, request.attributes);
        if record.level == Level::None || is_quiet {
            return None;
        }
        let line = request.line(code);
        let now = clock::now();
        if record.panicked {
            self.sink.write(line.at("Panic", now));
        } else if is_watch {
            self.sink.write(line.at("ResponseStarted", now));
            return Some(Ending {
                line,
                sink: Arc::clone(&self.sink),
            });
        } else {
            self.sink.write(line.at("ResponseComplete", now));
        }
        None
    }
}

impl Request<'_> {
    fn line(&self, code: u16) -> Unfinished {
        let record = self.record;
        let noted = record.noted();
        let mut event = json!({
            "kind": "Event",
            "apiVersion": "audit.k8s.io/v1",
            "level": record.level.as_str(),
            "auditID": record.id,
            "requestURI": self.parts.uri.path_and_query().map_or("", |uri| uri.as_str()),
            "verb": self.attributes.verb,
            "user": user(self.asker),
            "userAgent": self.agent(),
            "responseStatus": self.status(code),
            "requestReceivedTimestamp": micros(record.received),
        });
        if let Some(address) = self.address {
            event["sourceIPs"] = json!([address]);
        }
        if !Arc::ptr_eq(self.asker, self.user) {
            event["impersonatedUser"] = user(self.user);
        }
        if !self.attributes.resource.is_empty() {
            event["objectRef"] = object_ref(self.attributes, &noted.name);
        }
        let mut annotations = json!({});
        if let Some((allowed, reason)) = &record.decision {
            let decision = if *allowed { "allow" } else { "forbid" };
            annotations["authorization.k8s.io/decision"] = decision.into();
            annotations["authorization.k8s.io/reason"] = reason.as_str().into();
        }
        if self.bodies(&mut event, &noted) {
            annotations["audit.k8s.io/truncated"] = "true".into();
        }
        if annotations != json!({}) {
            event["annotations"] = annotations;
        }
        let mut text = serde_json::to_vec(&event).unwrap_or_default();
        text.pop();
        Unfinished(text.into())
    }

    fn agent(&self) -> &str {
        let agent = self.parts.headers.get(header::USER_AGENT);
        let agent = agent.and_then(|agent| agent.to_str().ok());
        // `to_str` accepts only ASCII, so the cut cannot split a character.
        let agent = agent.unwrap_or_default();
        agent.get(..LONGEST_AGENT).unwrap_or(agent)
    }

    fn status(&self, code: u16) -> Value {
        match &self.record.failure {
            None => json!({"metadata": {}, "code": code}),
            Some(failure) => {
                let mut status = failure.body();
                // Error messages and details quote the object, so they would leak confidential content.
                let told: &[&str] = if self.confidential {
                    &["metadata", "status", "reason", "code"]
                } else {
                    &["metadata", "status", "reason", "code", "message", "details"]
                };
                if let Some(fields) = status.as_object_mut() {
                    fields.retain(|name, _| told.contains(&name.as_str()));
                }
                status
            }
        }
    }

    /// Adds the request and response bodies to the event. Returns whether one was omitted as too large.
    fn bodies(&self, event: &mut Value, noted: &Noted) -> bool {
        let content_type = self.parts.headers.get(header::CONTENT_TYPE);
        let media = Media::parse(content_type.and_then(|type_| type_.to_str().ok()));
        let mut truncated = false;
        for (field, body, media) in [
            ("requestObject", &noted.request, media),
            ("responseObject", &noted.answer, Media::Yaml),
        ] {
            match body.as_deref() {
                Some(body) if body.len() > LARGEST => truncated = true,
                Some(body) if !body.is_empty() => {
                    if let Ok(object) = read(body, media) {
                        event[field] = object;
                    }
                }
                _ => {}
            }
        }
        if let (Level::RequestResponse, Some(failure)) = (self.record.level, &self.record.failure) {
            event["responseObject"] = failure.body();
        }
        truncated
    }
}

/// Decodes a body according to its media type.
fn read(body: &[u8], media: Media) -> Result<Value, String> {
    match media {
        Media::Protobuf => protobuf::object(body),
        Media::Yaml | Media::ApplyYaml => body::yaml(body),
        _ => body::json(body),
    }
}

fn user(user: &UserInfo) -> Value {
    let mut shown = json!({"username": user.name});
    if !user.uid.is_empty() {
        shown["uid"] = user.uid.as_str().into();
    }
    if !user.groups.is_empty() {
        shown["groups"] = user.groups.clone().into();
    }
    if !user.extra.is_empty() {
        shown["extra"] = json!(user.extra);
    }
    shown
}

fn object_ref(attributes: &Attributes, created: &str) -> Value {
    let name = if attributes.name.is_empty() {
        created
    } else {
        &attributes.name
    };
    let mut shown = json!({});
    for (field, text) in [
        ("resource", attributes.resource.as_str()),
        ("namespace", &attributes.namespace),
        ("name", name),
        ("apiGroup", &attributes.group),
        ("apiVersion", &attributes.version),
        ("subresource", &attributes.subresource),
    ] {
        if !text.is_empty() {
            shown[field] = text.into();
        }
    }
    shown
}
