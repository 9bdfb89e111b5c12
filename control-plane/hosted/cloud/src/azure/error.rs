//! Classifies Azure error responses by their error codes.

use evenkeel_hosted::provider::{Class, CloudError};
use serde_json::Value;

use super::Precondition;
use crate::transport::{HttpResponse, Redactor, RequestKind};

/// Converts an error response to a [`CloudError`]. `permission` is the Azure permission that the request needs.
pub(super) fn error(
    response: &HttpResponse,
    kind: RequestKind,
    permission: &str,
    condition: &Precondition,
    redactor: &Redactor,
) -> CloudError {
    let document = serde_json::from_slice::<Value>(&response.body).unwrap_or_default();
    // Resource Manager wraps its errors in an `error` object, but the resource provider behind it does not.
    let error = match &document["error"] {
        Value::Object(_) => &document["error"],
        _ => &document,
    };
    let status = response.status.as_u16();
    let code = error["code"].as_str().unwrap_or_default();
    let server_error = match kind {
        RequestKind::Read => Class::Unavailable,
        RequestKind::Write => Class::Unanswered,
    };
    let class = match code {
        "TooManyRequests"
        | "TooManyRequestsReceived"
        | "SubscriptionRequestsThrottled"
        | "ResourceCollectionRequestsThrottled" => Class::Throttled,
        // An upgrade that skips a minor version fails with the same code as a busy cluster, but with status 400.
        "OperationNotAllowed" if status == 400 => Class::Invalid,
        // With status 412 this request's precondition failed. With status 409 the mismatch is internal to Azure.
        "EtagMismatch" if status == 412 => classify_failed_precondition(condition),
        // Another operation is running, or changed the cluster while Azure was accepting this one.
        "OperationNotAllowed"
        | "EtagMismatch"
        | "OriginalEtagNotExpect"
        | "OperationPreempted"
        | "AnotherOperationInProgress" => Class::Busy,
        // These come with 409 too, but last until someone acts.
        "MissingSubscriptionRegistration"
        | "ScopeLocked"
        | "ReadOnlyDisabledSubscription"
        | "RequestDisallowedByPolicy" => Class::Invalid,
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
            412 => classify_failed_precondition(condition),
            429 => Class::Throttled,
            503 => Class::Unavailable,
            500..=599 => server_error,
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
        message: error_message(error).map_or_else(
            || response.status.to_string(),
            |words| redactor.clean(&words),
        ),
        retry_after: response.retry_after(),
    }
}

/// Classifies a failed precondition.
fn classify_failed_precondition(condition: &Precondition) -> Class {
    match condition {
        Precondition::Absent => Class::Exists,
        Precondition::None | Precondition::Match(_) => Class::Stale,
    }
}

/// Returns the message of an Azure error or, if it has none, the messages of its details.
pub(crate) fn error_message(error: &Value) -> Option<String> {
    let own = error["message"]
        .as_str()
        .filter(|error_message| !error_message.is_empty());
    let details = || {
        let details = error["details"].as_array().into_iter().flatten();
        let error_message = details.filter_map(|detail| detail["message"].as_str());
        let error_message = error_message.collect::<Vec<_>>().join("; ");
        (!error_message.is_empty()).then_some(error_message)
    };
    own.map(str::to_owned).or_else(details)
}
