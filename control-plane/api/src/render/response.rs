//! The results of requests, before they are rendered.

use std::sync::Arc;

use evenkeel_store::{Object, Revision};
use http::StatusCode;
use serde_json::Value;

use crate::kind::Kind;

/// The object in an answer.
#[derive(Clone, Debug)]
pub(crate) enum Shown {
    /// As it is in the store: its bytes are the answer.
    Stored(Arc<Object>),
    /// What would be, or was.
    Value(Value),
}

/// The answer to a request about one object.
#[derive(Clone, Debug)]
pub(crate) struct Answer {
    pub code: StatusCode,
    pub shown: Shown,
    /// Texts for Warning headers.
    pub warnings: Vec<String>,
}

impl Answer {
    pub fn stored(object: Arc<Object>) -> Self {
        Self {
            code: StatusCode::OK,
            shown: Shown::Stored(object),
            warnings: Vec::new(),
        }
    }

    pub fn value(value: Value) -> Self {
        Self {
            code: StatusCode::OK,
            shown: Shown::Value(value),
            warnings: Vec::new(),
        }
    }

    /// The object as a value, in the version of `kind`.
    pub fn into_value(self, kind: &Kind) -> Value {
        match self.shown {
            Shown::Stored(object) => crate::object::encode::decode(&object, kind),
            Shown::Value(value) => value,
        }
    }
}

/// A page of objects.
pub(crate) struct Page {
    pub objects: Vec<Arc<Object>>,
    pub revision: Revision,
    /// Empty on the last page.
    pub continue_: String,
    /// Known only without selectors, and only when there is more.
    pub remaining: Option<usize>,
}
