//! API errors, which clients receive as a `Status` with a code, reason, details and causes.

use evenkeel_shared::field::FieldError;
use http::StatusCode;
use serde_json::{Value, json};

/// The total size of causes, in bytes, after which an `Invalid` error lists no further ones.
pub const MAX_CAUSES_BYTES: usize = 1 << 20;

/// An API error. [`body`](Self::body) returns the Status object for the response.
#[derive(Clone, Debug, PartialEq)]
pub struct StatusError {
    /// The HTTP status code.
    pub code: StatusCode,
    /// The machine-readable reason, such as `NotFound` or `Conflict`. It is empty where kube-apiserver sends none.
    pub reason: &'static str,
    /// The human-readable message.
    pub message: String,
    /// The `details` of the Status, or `null` if there are none.
    pub details: Value,
    /// Seconds for a Retry-After header.
    pub retry_after: Option<u32>,
    /// The token with which a client can continue an expired list, at the cost of consistency.
    pub continue_: Option<Box<str>>,
    /// Texts for Warning headers.
    pub warnings: Box<[String]>,
}

impl StatusError {
    /// Creates an error with only a code, a reason and a message.
    pub fn new(code: StatusCode, reason: &'static str, message: impl Into<String>) -> Self {
        Self {
            code,
            reason,
            message: message.into(),
            details: Value::Null,
            retry_after: None,
            continue_: None,
            warnings: Box::default(),
        }
    }

    /// Sets the `details`.
    #[must_use]
    pub fn with_details(mut self, details: Value) -> Self {
        self.details = details;
        self
    }

    /// Prepends texts for Warning headers.
    #[must_use]
    pub(crate) fn with_warnings(mut self, warnings: impl IntoIterator<Item = String>) -> Self {
        let own = std::mem::take(&mut self.warnings);
        self.warnings = warnings.into_iter().chain(own).collect();
        self
    }

    fn object_details(group: &str, plural: &str, name: &str) -> Value {
        let mut details = json!({});
        for (field, text) in [("name", name), ("group", group), ("kind", plural)] {
            if !text.is_empty() {
                details[field] = text.into();
            }
        }
        details
    }

    fn qualified(group: &str, plural: &str) -> String {
        if group.is_empty() {
            plural.to_owned()
        } else {
            format!("{plural}.{group}")
        }
    }

    /// Returns the 404 error for an object that does not exist.
    pub fn not_found(group: &str, plural: &str, name: &str) -> Self {
        let message = format!("{} \"{name}\" not found", Self::qualified(group, plural));
        Self::new(StatusCode::NOT_FOUND, "NotFound", message)
            .with_details(Self::object_details(group, plural, name))
    }

    /// Returns the 409 error for an object that already exists.
    pub(crate) fn already_exists(group: &str, plural: &str, name: &str) -> Self {
        let message = format!(
            "{} \"{name}\" already exists",
            Self::qualified(group, plural)
        );
        Self::new(StatusCode::CONFLICT, "AlreadyExists", message)
            .with_details(Self::object_details(group, plural, name))
    }

    /// Returns the 409 error for a stale resourceVersion or a failed precondition. `why` uses the wording of kube-apiserver.
    pub fn conflict(group: &str, plural: &str, name: &str, why: &str) -> Self {
        let message = format!(
            "Operation cannot be fulfilled on {} \"{name}\": {why}",
            Self::qualified(group, plural)
        );
        Self::new(StatusCode::CONFLICT, "Conflict", message)
            .with_details(Self::object_details(group, plural, name))
    }

    /// Returns the 400 error for a malformed request.
    pub fn bad_request(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "BadRequest", message)
    }

    /// Returns the 422 error for failed validation, with one cause for each field error. `kind` is the Kind, not the plural.
    pub fn invalid(group: &str, kind: &str, name: &str, errors: &[FieldError]) -> Self {
        // Only the message is deduplicated, not the causes: kube-apiserver runs some checks twice and lists both results.
        let mut bytes = 0;
        let reported = errors.iter().take_while(|error| {
            let more = bytes + error.path.len() + error.message.len();
            std::mem::replace(&mut bytes, more) < MAX_CAUSES_BYTES
        });
        let errors = &errors[..reported.count()];
        let mut seen = std::collections::HashSet::new();
        let texts = errors.iter().map(ToString::to_string);
        let list: Vec<_> = texts.filter(|text| seen.insert(text.clone())).collect();
        let text = if let [one] = list.as_slice() {
            one.clone()
        } else {
            format!("[{}]", list.join(", "))
        };
        let causes = errors
            .iter()
            .map(|error| json!({"reason": error.kind.as_str(), "message": error.message, "field": error.path}))
            .collect::<Vec<_>>();
        let mut details = Self::object_details(group, kind, name);
        details["causes"] = causes.into();
        let message = format!(
            "{} \"{name}\" is invalid: {text}",
            Self::qualified(group, kind)
        );
        Self::new(StatusCode::UNPROCESSABLE_ENTITY, "Invalid", message).with_details(details)
    }

    /// Returns a 403 error in which `why` follows `is forbidden: `. For authorization denials, use [`crate::auth`].
    pub fn forbidden(group: &str, plural: &str, name: &str, why: &str) -> Self {
        let qualified = Self::qualified(group, plural);
        let message = if name.is_empty() {
            format!("{qualified} is forbidden: {why}")
        } else {
            format!("{qualified} \"{name}\" is forbidden: {why}")
        };
        let mut details = json!({"kind": plural});
        if !name.is_empty() {
            details["name"] = name.into();
        }
        if !group.is_empty() {
            details["group"] = group.into();
        }
        Self::new(StatusCode::FORBIDDEN, "Forbidden", message).with_details(details)
    }

    /// Returns the 401 error for invalid credentials.
    pub fn unauthorized() -> Self {
        Self::new(StatusCode::UNAUTHORIZED, "Unauthorized", "Unauthorized")
    }

    /// Returns a 500 error with the reason `InternalError`.
    pub fn internal(message: impl Into<String>) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, "InternalError", message)
    }

    /// Returns the 422 error for invalid options in the query or in a DELETE body. `kind` is, for example, `CreateOptions`.
    pub(crate) fn options(kind: &str, errors: &[FieldError]) -> Self {
        Self::invalid("meta.k8s.io", kind, "", errors)
    }

    /// Returns the 404 error for an unknown path in a built-in API group.
    pub fn unknown_path() -> Self {
        Self::new(
            StatusCode::NOT_FOUND,
            "NotFound",
            "the server could not find the requested resource",
        )
        .with_details(json!({}))
    }

    /// Returns the 405 error for a verb that the resource does not support.
    pub(crate) fn method_not_allowed() -> Self {
        Self::new(
            StatusCode::METHOD_NOT_ALLOWED,
            "MethodNotAllowed",
            "the server does not allow this method on the requested resource",
        )
        .with_details(json!({}))
    }

    /// Returns a 500 error without a reason, as kube-apiserver sends it for some malformed input.
    pub fn bare_internal(message: impl Into<String>) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, "", message)
    }

    /// Returns the 429 error for an overloaded store or server, which tells the client to retry after one second.
    pub fn busy(message: &str) -> Self {
        Self::busy_for(message, 1)
    }

    /// Returns a 429 error that tells the client to retry after `seconds`.
    pub(crate) fn busy_for(message: &str, seconds: u32) -> Self {
        let mut error = Self::new(StatusCode::TOO_MANY_REQUESTS, "TooManyRequests", message)
            .with_details(json!({"retryAfterSeconds": seconds}));
        error.retry_after = Some(seconds);
        error
    }

    /// Returns a 503 error that tells the client to retry after one second.
    pub fn unavailable(message: impl Into<String>) -> Self {
        let mut error = Self::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "ServiceUnavailable",
            message,
        )
        .with_details(json!({"retryAfterSeconds": 1}));
        error.retry_after = Some(1);
        error
    }

    /// Returns the Status object.
    pub fn body(&self) -> Value {
        let mut status = json!({
            "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
            "message": self.message, "code": self.code.as_u16(),
        });
        if let Some(token) = &self.continue_ {
            status["metadata"]["continue"] = token.as_ref().into();
        }
        if !self.reason.is_empty() {
            status["reason"] = self.reason.into();
        }
        if !self.details.is_null() {
            status["details"] = self.details.clone();
        }
        status
    }
}
