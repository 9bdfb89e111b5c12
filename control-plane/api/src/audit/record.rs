//! What is noted of a request while it is handled.

use std::sync::Arc;

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};
use jiff::Timestamp;
use parking_lot::Mutex;

use super::{Level, Sink, event};
use crate::{clock, status::Failure};

/// A client that has an id of its own for what it does sends it, and finds it in the answer and in the log.
pub(crate) const ID: HeaderName = HeaderName::from_static("audit-id");
/// A longer id of a client's own is not taken.
const LONGEST_ID: usize = 64;

/// See the [module](self).
pub(crate) struct Record {
    pub id: String,
    pub received: Timestamp,
    pub level: Level,
    /// Whether it was allowed, and why. `None`: nobody was asked.
    pub decision: Option<(bool, String)>,
    pub failure: Option<Failure>,
    pub panicked: bool,
    noted: Mutex<Noted>,
}

/// What the verbs note.
#[derive(Clone, Default)]
pub(super) struct Noted {
    pub request: Option<Bytes>,
    pub answer: Option<Bytes>,
    /// The name of what was created, when the path does not have it.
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

/// The line of a watch that goes on, for when it ends.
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
