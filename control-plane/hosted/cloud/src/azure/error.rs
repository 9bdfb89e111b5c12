//! Classifies Azure error responses by their error codes.

use evenkeel_hosted::provider::{Class, CloudError};
use serde_json::Value;

use super::Condition;
use crate::transport::{Answer, Kind, Redactor};

/// Converts an error response to a [`CloudError`]. `permission` is the Azure permission that the request needs.
pub(super) fn error(
    answer: &Answer,
    kind: Kind,
    permission: &str,
    condition: &Condition,
    redactor: &Redactor,
) -> CloudError {
    let document = serde_json::from_slice::<Value>(&answer.body).unwrap_or_default();
    // Resource Manager wraps its errors in an `error` object, but the resource provider behind it does not.
    let error = match &document["error"] {
        Value::Object(_) => &document["error"],
        _ => &document,
    };
    let status = answer.status.as_u16();
    let code = error["code"].as_str().unwrap_or_default();
    let lost = match kind {
        Kind::Read => Class::Unavailable,
        Kind::Write => Class::Unanswered,
    };
    let class = match code {
        "TooManyRequests"
        | "TooManyRequestsReceived"
        | "SubscriptionRequestsThrottled"
        | "ResourceCollectionRequestsThrottled" => Class::Throttled,
        // An upgrade that skips a minor version fails with the same code as a busy cluster, but with status 400.
        "OperationNotAllowed" if status == 400 => Class::Invalid,
        // With status 412 this request's precondition failed. With status 409 the mismatch is internal to Azure.
        "EtagMismatch" if status == 412 => failed(condition),
        // Another operation is running, or changed the cluster while Azure was accepting this one.
        "OperationNotAllowed"
        | "EtagMismatch"
        | "OriginalEtagNotExpect"
        | "OperationPreempted"
        | "AnotherOperationInProgress" => Class::Busy,
        "AuthorizationFailed" | "LinkedAuthorizationFailed" => {
            Class::Forbidden(permission.to_owned())
        }
        "ExpiredAuthenticationToken"
        | "InvalidAuthenticationToken"
        | "InvalidAuthenticationTokenTenant"
        | "AuthenticationFailed"
        | "SubscriptionNotFound"
        | "InvalidSubscriptionId" => Class::Credentials,
        "QuotaExceeded"
        | "InsufficientVCPUQuota"
        | "ErrCode_InsufficientVCPUQuota"
        | "PublicIPCountLimitReached" => Class::Quota,
        _ => match status {
            401 => Class::Credentials,
            403 => Class::Forbidden(permission.to_owned()),
            404 => Class::NotFound,
            409 => Class::Busy,
            412 => failed(condition),
            429 => Class::Throttled,
            503 => Class::Unavailable,
            500..=599 => lost,
            _ => Class::Invalid,
        },
    };
    CloudError {
        class,
        code: if code.is_empty() {
            format!("http-{status}")
        } else {
            redactor.clean(code)
        },
        message: words(error)
            .map_or_else(|| answer.status.to_string(), |words| redactor.clean(&words)),
        retry_after: answer.retry_after(),
    }
}

/// Classifies a failed precondition.
fn failed(condition: &Condition) -> Class {
    match condition {
        Condition::Absent => Class::Exists,
        Condition::None | Condition::Match(_) => Class::Stale,
    }
}

/// Returns the message of an Azure error or, if it has none, the messages of its details.
pub(crate) fn words(error: &Value) -> Option<String> {
    let own = error["message"].as_str().filter(|words| !words.is_empty());
    let details = || {
        let details = error["details"].as_array().into_iter().flatten();
        let words = details.filter_map(|detail| detail["message"].as_str());
        let words = words.collect::<Vec<_>>().join("; ");
        (!words.is_empty()).then_some(words)
    };
    own.map(str::to_owned).or_else(details)
}
