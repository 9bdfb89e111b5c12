//! An in-memory API server for tests. It stores objects by path, implements a few verbs, and logs writes.

use std::{collections::BTreeMap, convert::Infallible, sync::Arc, time::Duration};

use bytes::Bytes;
use http::{Method, Request, Response};
use http_body_util::{BodyExt, Full};
use kube::client::Body;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::client::ApiClient;

/// A handle to the server, shared by the client and the test.
#[derive(Clone, Default)]
pub(crate) struct FakeApiServer(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    objects: BTreeMap<String, Value>,
    version: u64,
    /// The write requests, as `METHOD path` without the query.
    writes: Vec<String>,
    /// If set, every request fails with this status.
    failing_status: Option<u16>,
    /// If set, every apply fails with this status and a message that quotes the request's data.
    apply_error_status: Option<u16>,
    /// Paths with this prefix are not served.
    unserved_prefix: Option<String>,
    /// For each path, a field that another manager owns and the conflict message. An apply fails on it unless it is forced.
    foreign_fields: BTreeMap<String, (String, String)>,
}

impl FakeApiServer {
    /// Stores an object as another client would.
    pub(crate) fn put(&self, path: &str, object: Value) {
        self.0.lock().store(path, object);
    }

    /// Stores an object with its original resourceVersion, as a restore from a backup would.
    pub(crate) fn restore(&self, path: &str, object: Value) {
        self.0.lock().objects.insert(path.to_owned(), object);
    }

    pub(crate) fn get(&self, path: &str) -> Option<Value> {
        self.0.lock().objects.get(path).cloned()
    }

    /// Returns the writes since the last call.
    pub(crate) fn writes(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock().writes)
    }

    pub(crate) fn fail_requests(&self, status: Option<u16>) {
        self.0.lock().failing_status = status;
    }

    pub(crate) fn reject_applies(&self, status: u16) {
        self.0.lock().apply_error_status = Some(status);
    }

    /// Stops serving all paths with this prefix. The stored objects are kept.
    pub(crate) fn stop_serving(&self, root: &str) {
        self.0.lock().unserved_prefix = Some(root.to_owned());
    }

    /// Makes another field manager own a field of an object.
    pub(crate) fn set_field_owner(&self, path: &str, field: &str, message: &str) {
        let foreign_fields = (field.to_owned(), message.to_owned());
        self.0
            .lock()
            .foreign_fields
            .insert(path.to_owned(), foreign_fields);
    }

    pub(crate) fn client(&self) -> ApiClient {
        let fake = self.clone();
        let service = tower::service_fn(move |request: Request<Body>| {
            let fake = fake.clone();
            async move {
                let (parts, body) = request.into_parts();
                let bytes = body
                    .collect()
                    .await
                    .map(http_body_util::Collected::to_bytes);
                let body: Value =
                    serde_json::from_slice(&bytes.unwrap_or_default()).unwrap_or_default();
                let kind = parts
                    .headers
                    .get(http::header::CONTENT_TYPE)
                    .and_then(|value| value.to_str().ok())
                    .unwrap_or_default()
                    .to_owned();
                let forced = parts
                    .uri
                    .query()
                    .is_some_and(|query| query.contains("force=true"));
                let path = parts.uri.path();
                let conflict = fake.0.lock().conflict(path, &kind, forced);
                let annotations = &body["metadata"]["annotations"];
                let is_too_long = annotations.to_string().len() > MAX_ANNOTATION_BYTES;
                let (code, response) = match conflict {
                    Some(rejected) => rejected,
                    None if is_too_long => failure(422, "Invalid"),
                    None => fake.0.lock().handle(&parts.method, path, &kind, body),
                };
                let mut response = Response::new(Full::new(Bytes::from(response.to_string())));
                *response.status_mut() = code.try_into().unwrap_or_default();
                Ok::<_, Infallible>(response)
            }
        });
        ApiClient::new(
            kube::Client::new(service, "default"),
            Duration::from_secs(5),
        )
    }
}

/// The limit of Kubernetes on the annotations of one object.
pub(crate) const MAX_ANNOTATION_BYTES: usize = 256 * 1024;

fn failure(code: u16, reason: &str) -> (u16, Value) {
    let status = json!({"kind": "Status", "status": "Failure", "code": code, "reason": reason, "message": reason});
    (code, status)
}

impl State {
    fn store(&mut self, path: &str, mut object: Value) -> Value {
        self.version += 1;
        let metadata = &mut object["metadata"];
        metadata["resourceVersion"] = json!(self.version.to_string());
        if metadata["uid"].is_null() {
            metadata["uid"] = json!(format!("uid-{}", self.version));
        }
        self.objects.insert(path.to_owned(), object.clone());
        object
    }

    /// Returns the conflict response for an apply of a field that another manager owns. A forced apply takes over the field.
    fn conflict(&mut self, path: &str, kind: &str, forced: bool) -> Option<(u16, Value)> {
        if !kind.contains("apply") {
            return None;
        }
        if forced {
            self.foreign_fields.remove(path);
        }
        let (field, message) = self.foreign_fields.get(path)?;
        let (code, mut status) = failure(409, "Conflict");
        status["details"] = json!({"causes": [
            {"reason": "FieldManagerConflict", "field": field, "message": message}]});
        Some((code, status))
    }

    /// Returns the namespace in an object's path if that namespace does not exist.
    fn lacks_namespace(&self, path: &str) -> Option<String> {
        let (_, rest) = path.split_once("/namespaces/")?;
        let (name, _) = rest.split_once('/')?;
        let namespace = format!("/api/v1/namespaces/{name}");
        (!self.objects.contains_key(&namespace)).then(|| name.to_owned())
    }

    fn handle(&mut self, method: &Method, path: &str, kind: &str, body: Value) -> (u16, Value) {
        if let Some(code) = self.failing_status {
            return failure(code, "Broken");
        }
        let unserved_prefix = self.unserved_prefix.as_deref();
        if unserved_prefix.is_some_and(|root| path.starts_with(root)) {
            return failure(404, "404 page not found");
        }
        if method != Method::GET {
            self.writes.push(format!("{method} {path}"));
        }
        let path = path.strip_suffix("/status").unwrap_or(path);
        let current = self.objects.get(path).cloned();
        match (method.as_str(), current) {
            ("GET", Some(object)) => (200, object),
            ("POST", _) => {
                let name = body["metadata"]["name"].as_str().unwrap_or_default();
                let path = format!("{path}/{name}");
                if self.objects.contains_key(&path) {
                    return failure(409, "AlreadyExists");
                }
                (201, self.store(&path, body))
            }
            ("PATCH", current) if kind.contains("apply") => {
                if let Some(code) = self.apply_error_status {
                    let (code, mut status) = failure(code, "Invalid");
                    let quote = body["data"].to_string();
                    status["details"] = json!({"causes": [{"field": "data[k]", "message": quote}]});
                    status["message"] = quote.into();
                    return (code, status);
                }
                if let Some(name) = self.lacks_namespace(path) {
                    let (code, mut status) = failure(404, "NotFound");
                    status["details"] = json!({"kind": "namespaces", "name": name});
                    return (code, status);
                }
                let mut object = current.unwrap_or_default();
                merge(&mut object, &body);
                (200, self.store(path, object))
            }
            ("PATCH", Some(mut object)) => {
                let expected = &body["metadata"]["resourceVersion"];
                if !expected.is_null() && *expected != object["metadata"]["resourceVersion"] {
                    return failure(409, "Conflict");
                }
                merge(&mut object, &body);
                (200, self.store(path, object))
            }
            ("DELETE", Some(object)) => {
                let expected = &body["preconditions"]["uid"];
                if !expected.is_null() && *expected != object["metadata"]["uid"] {
                    return failure(409, "Conflict");
                }
                self.objects.remove(path);
                (200, json!({"kind": "Status", "status": "Success"}))
            }
            _ => {
                let (code, mut status) = failure(404, "NotFound");
                status["details"] = json!({"name": path.rsplit('/').next()});
                (code, status)
            }
        }
    }
}

/// Applies a JSON merge patch.
fn merge(object: &mut Value, patch: &Value) {
    let Value::Object(patch) = patch else {
        *object = patch.clone();
        return;
    };
    if !object.is_object() {
        *object = json!({});
    }
    for (name, value) in patch {
        if value.is_null() {
            if let Some(fields) = object.as_object_mut() {
                fields.remove(name);
            }
        } else {
            merge(&mut object[name], value);
        }
    }
}
