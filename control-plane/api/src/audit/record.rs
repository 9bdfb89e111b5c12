//! The audit context, which collects data for the audit event while a request is handled.

use std::sync::Arc;

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};
use jiff::Timestamp;
use parking_lot::Mutex;

use super::{Level, Sink, event};
use crate::{clock, status::Failure};

/// The header in which a client may send its own audit ID. The response and the log then carry that ID.
pub(crate) const ID: HeaderName = HeaderName::from_static("audit-id");
/// The longest client-supplied audit ID, in bytes. A longer one is replaced by a generated ID.
const LONGEST_ID: usize = 64;

/// The audit data of one request.
pub(crate) struct Record {
    pub id: String,
    pub received: Timestamp,
    pub level: Level,
    /// Whether the request was authorized, and the reason. `None` if no authorizer was consulted.
    pub decision: Option<(bool, String)>,
    pub failure: Option<Failure>,
    pub panicked: bool,
    noted: Mutex<Noted>,
}

/// The data that verb handlers add to the audit context.
#[derive(Clone, Default)]
pub(super) struct Noted {
    pub request: Option<Bytes>,
    pub answer: Option<Bytes>,
    /// The name of the created object, which the path of a POST lacks.
    pub name: String,
}

impl Record {
    pub fn new(headers: &HeaderMap, now: Timestamp) -> Self {
        let sent = headers
            .get(ID)
            .and_then(|value| value.to_str().ok())
            .filter(|id| (1..=LONGEST_ID).contains(&id.len()));
        Self {
            id: sent.map_or_else(|| uuid::Uuid::new_v4().to_string(), str::to_owned),
            received: now,
            level: Level::Metadata,
            decision: None,
            failure: None,
            panicked: false,
            noted: Mutex::default(),
        }
    }

    pub fn header(&self) -> Option<HeaderValue> {
        HeaderValue::from_str(&self.id).ok()
    }

    pub fn request(&self, body: &Bytes) {
        if self.level >= Level::Request {
            self.noted.lock().request = Some(body.clone());
        }
    }

    pub fn answer(&self, body: &Bytes) {
        if self.level >= Level::RequestResponse {
            self.noted.lock().answer = Some(body.clone());
        }
    }

    pub fn created(&self, name: &str) {
        name.clone_into(&mut self.noted.lock().name);
    }

    pub(super) fn noted(&self) -> Noted {
        self.noted.lock().clone()
    }
}

/// A guard that logs the `ResponseComplete` event of a watch when it is dropped.
pub(crate) struct Ending {
    pub line: event::Unfinished,
    pub sink: Arc<dyn Sink>,
}

impl Drop for Ending {
    fn drop(&mut self) {
        self.sink
            .write(self.line.at("ResponseComplete", clock::now()));
    }
}
