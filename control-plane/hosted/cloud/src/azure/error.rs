//! Azure's refusals, told apart by their codes.

use evenkeel_hosted::provider::{Class, CloudError};
use serde_json::Value;

use super::Condition;
use crate::transport::{Answer, Kind, Redactor};

/// The error of an answer that is none of the good ones. `permission` is what the request needs.
pub(super) fn error(
    answer: &Answer,
    kind: Kind,
    permission: &str,
    condition: &Condition,
    redactor: &Redactor,
) -> CloudError {
    let document = serde_json::from_slice::<Value>(&answer.body).unwrap_or_default();
    // The Resource Manager wraps its errors; the service behind it does not.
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
        // An upgrade that skips a minor has the code of a cluster that is busy.
        "OperationNotAllowed" if status == 400 => Class::Invalid,
        // A condition of ours; the same code with a conflict is one of Azure's own.
        "EtagMismatch" if status == 412 => failed(condition),
        // Another operation runs, or changed the cluster while this one was taken.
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

/// What a condition that did not hold means.
fn failed(condition: &Condition) -> Class {
    match condition {
        Condition::Absent => Class::Exists,
        Condition::None | Condition::Match(_) => Class::Stale,
    }
}

/// The words of an error: its own, or those of its details.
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
