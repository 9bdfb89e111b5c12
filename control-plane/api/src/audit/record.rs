//! The audit context, which collects data for the audit event while a request is handled.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};
use jiff::Timestamp;
use parking_lot::Mutex;

use super::{Level, Sink, event};
use crate::{clock, status::StatusError};

/// The header in which a client may send its own audit ID. The response and the log then carry that ID.
pub(crate) const AUDIT_ID_HEADER: HeaderName = HeaderName::from_static("audit-id");
/// The longest client-supplied audit ID, in bytes. A longer one is replaced by a generated ID.
const MAX_ID_BYTES: usize = 64;

/// The annotations that admission adds to an audit event.
pub(crate) type Annotations = Arc<Mutex<BTreeMap<String, String>>>;

/// The audit data of one request.
pub(crate) struct AuditContext {
    pub id: String,
    pub received: Timestamp,
    pub level: Level,
    /// Whether the request was authorized, and the reason. `None` if no authorizer was consulted.
    pub decision: Option<(bool, String)>,
    pub error: Option<StatusError>,
    pub panicked: bool,
    /// The request that `clusters/proxy` passes on.
    pub inner: Option<Box<crate::auth::Attributes>>,
    /// The cluster that answered a relayed request.
    pub answered_by: Option<String>,
    pub annotations: Annotations,
    captured: Mutex<CapturedData>,
}

/// The data that verb handlers add to the audit context.
#[derive(Clone, Default)]
pub(super) struct CapturedData {
    pub request: Option<Bytes>,
    pub response: Option<Bytes>,
    /// The name of the created object, which the path of a POST lacks.
    pub name: String,
}

impl AuditContext {
    pub(crate) fn new(headers: &HeaderMap, now: Timestamp) -> Self {
        let sent = headers
            .get(AUDIT_ID_HEADER)
            .and_then(|value| value.to_str().ok())
            .filter(|id| (1..=MAX_ID_BYTES).contains(&id.len()));
        Self {
            id: sent.map_or_else(|| uuid::Uuid::new_v4().to_string(), str::to_owned),
            received: now,
            level: Level::Metadata,
            decision: None,
            error: None,
            panicked: false,
            inner: None,
            answered_by: None,
            annotations: Arc::default(),
            captured: Mutex::default(),
        }
    }

    pub(crate) fn id_header(&self) -> Option<HeaderValue> {
        HeaderValue::from_str(&self.id).ok()
    }

    pub(crate) fn set_request_body(&self, body: &Bytes) {
        if self.level >= Level::Request {
            self.captured.lock().request = Some(body.clone());
        }
    }

    pub(crate) fn set_response_body(&self, body: &Bytes) {
        if self.level >= Level::RequestResponse {
            self.captured.lock().response = Some(body.clone());
        }
    }

    pub(crate) fn set_created_name(&self, name: &str) {
        name.clone_into(&mut self.captured.lock().name);
    }

    pub(super) fn captured(&self) -> CapturedData {
        self.captured.lock().clone()
    }
}

/// A guard that logs the `ResponseComplete` event of a watch when it is dropped.
pub(crate) struct WatchAuditGuard {
    pub line: event::PartialEvent,
    pub sink: Arc<dyn Sink>,
}

impl Drop for WatchAuditGuard {
    fn drop(&mut self) {
        self.sink
            .write(self.line.with_stage("ResponseComplete", clock::now()));
    }
}
