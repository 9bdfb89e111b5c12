//! Classifies Google error responses by their error codes.

use evenkeel_hosted::provider::{Class, CloudError};
use serde_json::Value;

use crate::transport::{HttpResponse, Redactor, RequestKind};

/// Converts an error response to a [`CloudError`]. `permission` is the IAM permission that the request needs.
pub(super) fn error(
    response: &HttpResponse,
    kind: RequestKind,
    permission: &str,
    redactor: &Redactor,
) -> CloudError {
    let document = serde_json::from_slice::<Value>(&response.body).unwrap_or_default();
    let error = &document["error"];
    let status = response.status.as_u16();
    let code = error["status"].as_str().unwrap_or_default();
    let reason = error
        .pointer("/errors/0/reason")
        .or(error.pointer("/details/0/reason"));
    let reason = reason.and_then(Value::as_str).unwrap_or_default();
    let server_error = match kind {
        RequestKind::Read => Class::Unavailable,
        RequestKind::Write => Class::Unanswered,
    };
    let class = match (code, reason) {
        (_, "rateLimitExceeded" | "userRateLimitExceeded" | "RATE_LIMIT_EXCEEDED") => {
            Class::Throttled
        }
        (_, "quotaExceeded") => Class::Quota,
        ("RESOURCE_EXHAUSTED", _) => Class::Throttled,
        ("UNAUTHENTICATED", _) => Class::Credentials,
        ("PERMISSION_DENIED", _) => Class::Forbidden(permission.to_owned()),
        ("NOT_FOUND", _) => Class::NotFound,
        ("ALREADY_EXISTS", _) => Class::Exists,
        ("ABORTED", _) => Class::Stale,
        // A conflicting operation is running. If the request has a fingerprint, the caller treats this as a stale one.
        ("FAILED_PRECONDITION", _) => Class::Busy,
        ("INVALID_ARGUMENT" | "OUT_OF_RANGE" | "UNIMPLEMENTED", _) => Class::Invalid,
        ("UNAVAILABLE", _) => Class::Unavailable,
        ("INTERNAL" | "UNKNOWN" | "DEADLINE_EXCEEDED" | "CANCELLED", _) => server_error,
        _ => match status {
            401 => Class::Credentials,
            403 => Class::Forbidden(permission.to_owned()),
            404 => Class::NotFound,
            409 | 412 => Class::Stale,
            429 => Class::Throttled,
            503 => Class::Unavailable,
            500..=599 => server_error,
            _ => Class::Invalid,
        },
    };
    let message = error["message"]
        .as_str()
        .map(|message| redactor.clean(message));
    CloudError {
        class,
        code: if code.is_empty() {
            format!("http-{status}")
        } else {
            redactor.clean(code)
        },
        message: message.unwrap_or_else(|| response.status.to_string()),
        retry_after: response.retry_after(),
    }
}
