//! The results of requests, before they are rendered.

use std::sync::Arc;

use evenkeel_store::{Handle, Object, Revision};
use http::StatusCode;
use serde_json::Value;

use crate::kind::Kind;

/// The object in a response.
#[derive(Clone, Debug)]
pub(crate) enum Payload {
    /// A stored object, whose bytes can be sent without encoding.
    Stored(Arc<Object>),
    /// A value that is not in the store, such as a dry-run result, a deleted object or a Status.
    Value(Value),
}

/// The response to a request for one object.
#[derive(Clone, Debug)]
pub(crate) struct ObjectResponse {
    pub code: StatusCode,
    pub payload: Payload,
    /// Texts for Warning headers.
    pub warnings: Vec<String>,
}

impl ObjectResponse {
    pub(crate) fn stored(object: Arc<Object>) -> Self {
        Self {
            code: StatusCode::OK,
            payload: Payload::Stored(object),
            warnings: Vec::new(),
        }
    }

    pub(crate) fn value(value: Value) -> Self {
        Self {
            code: StatusCode::OK,
            payload: Payload::Value(value),
            warnings: Vec::new(),
        }
    }

    /// Returns the object as a value, in the version of `kind`.
    pub(crate) fn into_value(self, kind: &Kind) -> Value {
        match self.payload {
            Payload::Stored(object) => crate::object::encode::decode(&object, kind),
            Payload::Value(value) => value,
        }
    }
}

/// A page of objects.
pub(crate) struct Page {
    pub objects: Vec<Handle>,
    pub revision: Revision,
    /// Empty on the last page.
    pub continue_: String,
    /// The `remainingItemCount`. It is set only if the list has no selectors and more pages follow.
    pub remaining: Option<usize>,
}
