//! Classifies AWS error responses by their error codes.

use evenkeel_hosted::provider::{Class, CloudError};
use serde_json::Value;

use super::xml;
use crate::transport::{HttpResponse, Redactor, RequestKind};

/// Converts an error response to a [`CloudError`]. `action` (such as `eks:DescribeCluster`) is reported as the missing
/// permission if AWS denies access without naming one.
pub(super) fn error(
    response: &HttpResponse,
    kind: RequestKind,
    action: &str,
    redactor: &Redactor,
) -> CloudError {
    let document = serde_json::from_slice::<Value>(&response.body)
        .ok()
        .or_else(|| xml::read(&response.body))
        .unwrap_or_default();
    let status = response.status.as_u16();
    let code = code(response, &document);
    let message = message(&document);
    let class = match &code {
        Some(code) => classify_code(code, kind, action, &message),
        None => None,
    };
    let class = class.unwrap_or_else(|| classify_status(status, kind, action));
    let message = if message.is_empty() {
        response.status.to_string()
    } else {
        redactor.clean(&message)
    };
    CloudError {
        class,
        code: code.map_or_else(|| format!("http-{status}"), |code| redactor.clean(&code)),
        message,
        retry_after: response.retry_after(),
    }
}

/// Extracts the error code from the header, or from the body of a REST, Query or EC2 response. Strips any suffix after `:` and
/// any prefix before `#`.
fn code(response: &HttpResponse, document: &Value) -> Option<String> {
    let header = Some(response.header("x-amzn-errortype")).filter(|code| !code.is_empty());
    let inside = [
        "/__type",
        "/code",
        "/Error/Code",
        "/ErrorResponse/Error/Code",
        "/Response/Errors/Error/Code",
    ]
    .iter()
    .find_map(|pointer| document.pointer(pointer)?.as_str());
    let code = header.or(inside)?;
    let code = code.split(':').next().unwrap_or_default();
    let code = code.rsplit('#').next().unwrap_or_default().trim();
    (!code.is_empty()).then(|| code.to_owned())
}

fn message(document: &Value) -> String {
    [
        "/message",
        "/Message",
        "/Error/Message",
        "/ErrorResponse/Error/Message",
        "/Response/Errors/Error/Message",
    ]
    .iter()
    .find_map(|pointer| document.pointer(pointer)?.as_str())
    .unwrap_or_default()
    .to_owned()
}

fn classify_code(code: &str, kind: RequestKind, action: &str, message: &str) -> Option<Class> {
    let name = code.strip_suffix("Exception").unwrap_or(code);
    Some(match name {
        "UnrecognizedClient"
        | "InvalidClientTokenId"
        | "ExpiredToken"
        | "InvalidSignature"
        | "SignatureDoesNotMatch"
        | "MissingAuthenticationToken"
        | "IncompleteSignature"
        | "AuthFailure"
        | "InvalidAccessKeyId"
        | "InvalidIdentityToken"
        | "IDPRejectedClaim" => Class::Credentials,
        "AccessDenied"
        | "UnauthorizedOperation"
        | "Unauthorized"
        | "NotAuthorized"
        | "OptInRequired" => {
            Class::Forbidden(missing_permission(message).unwrap_or(action).to_owned())
        }
        "Throttling"
        | "Throttled"
        | "TooManyRequests"
        | "RequestLimitExceeded"
        | "RequestThrottled"
        | "SlowDown"
        | "EC2ThrottledException" => Class::Throttled,
        "ResourceInUse"
        | "ResourcePropagationDelay"
        | "Conflict"
        | "ConcurrentModification" => Class::Busy,
        "ResourceNotFound" | "NotFound" => Class::NotFound,
        "ResourceLimitExceeded" | "LimitExceeded" | "ServiceQuotaExceeded" => Class::Quota,
        "ServiceUnavailable" | "RequestTimeTooSkewed" | "RequestExpired" => Class::Unavailable,
        "Server" | "InternalFailure" | "InternalError" | "InternalServer" => {
            classify_server_error(kind)
        }
        "InvalidParameter"
        | "InvalidRequest"
        // Upgrade readiness findings block an upgrade until someone acts on them.
        | "InvalidState"
        | "Client"
        | "BadRequest"
        | "Validation"
        | "ValidationError"
        | "InvalidParameterValue"
        | "UnsupportedAvailabilityZone" => Class::Invalid,
        _ if name.ends_with("NotFound") => Class::NotFound,
        _ if name.ends_with(".AlreadyExists") => Class::Exists,
        _ if name.ends_with("LimitExceeded") => Class::Quota,
        _ => return None,
    })
}

fn classify_status(status: u16, kind: RequestKind, action: &str) -> Class {
    match status {
        401 => Class::Credentials,
        403 => Class::Forbidden(action.to_owned()),
        404 => Class::NotFound,
        409 | 428 => Class::Busy,
        412 => Class::Stale,
        429 => Class::Throttled,
        503 => Class::Unavailable,
        500..=599 => classify_server_error(kind),
        _ => Class::Invalid,
    }
}

/// Classifies an internal server error. The server may have applied a write before it failed.
const fn classify_server_error(kind: RequestKind) -> Class {
    match kind {
        RequestKind::Read => Class::Unavailable,
        RequestKind::Write => Class::Unanswered,
    }
}

/// Extracts the missing permission from an access-denied message. It may differ from the request's own (`iam:PassRole`).
/// The message is used only for this; the error is classified by its code.
fn missing_permission(message: &str) -> Option<&str> {
    let (_, rest) = message.split_once("to perform: ")?;
    let end = rest.find(|c: char| !(c.is_ascii_alphanumeric() || c == ':' || c == '-'));
    let name = &rest[..end.unwrap_or(rest.len())];
    (name.contains(':') && name.len() < 128).then_some(name)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use http::{HeaderMap, StatusCode};

    use super::*;

    fn response(status: u16, header: &str, body: &str) -> HttpResponse {
        let mut headers = HeaderMap::new();
        if !header.is_empty() {
            headers.insert("x-amzn-errortype", header.parse().unwrap());
        }
        HttpResponse {
            status: StatusCode::from_u16(status).unwrap(),
            headers,
            body: Bytes::copy_from_slice(body.as_bytes()),
        }
    }

    #[test]
    fn errors_are_classified_by_code() {
        let denied =
            r#"{"message": "User: u is not authorized to perform: iam:PassRole on resource: r"}"#;
        let sts = "<ErrorResponse xmlns=\"x\"><Error><Type>Sender</Type><Code>ExpiredTokenException</Code>\
                   <Message>over</Message></Error></ErrorResponse>";
        let ec2 = "<?xml version=\"1.0\"?><Response><Errors><Error><Code>InvalidSubnetID.NotFound</Code>\
                   <Message>gone</Message></Error></Errors></Response>";
        let forbidden = |name: &str| Class::Forbidden(name.to_owned());
        let table = [
            (
                403,
                "AccessDeniedException",
                "{}",
                forbidden("eks:X"),
                "AccessDeniedException",
            ),
            (
                403,
                "AccessDeniedException:http://internal/",
                denied,
                forbidden("iam:PassRole"),
                "AccessDeniedException",
            ),
            (
                403,
                "UnrecognizedClientException",
                "{}",
                Class::Credentials,
                "UnrecognizedClientException",
            ),
            (
                403,
                "",
                r#"{"__type": "com.amazon#ExpiredTokenException"}"#,
                Class::Credentials,
                "ExpiredTokenException",
            ),
            (403, "", sts, Class::Credentials, "ExpiredTokenException"),
            (400, "", ec2, Class::NotFound, "InvalidSubnetID.NotFound"),
            (
                400,
                "InvalidLaunchTemplateId.VersionNotFound",
                "",
                Class::NotFound,
                "InvalidLaunchTemplateId.VersionNotFound",
            ),
            (
                400,
                "InvalidLaunchTemplateName.AlreadyExistsException",
                "",
                Class::Exists,
                "InvalidLaunchTemplateName.AlreadyExistsException",
            ),
            (
                400,
                "ThrottlingException",
                "{}",
                Class::Throttled,
                "ThrottlingException",
            ),
            (
                400,
                "ResourceLimitExceededException",
                "{}",
                Class::Quota,
                "ResourceLimitExceededException",
            ),
            (400, "SomethingNew", "{}", Class::Invalid, "SomethingNew"),
            (
                428,
                "ResourcePropagationDelayException",
                "{}",
                Class::Busy,
                "ResourcePropagationDelayException",
            ),
            (
                500,
                "ServerException",
                "{}",
                Class::Unanswered,
                "ServerException",
            ),
            (
                503,
                "ServiceUnavailableException",
                "{}",
                Class::Unavailable,
                "ServiceUnavailableException",
            ),
            (502, "", "<html>bad</html>", Class::Unanswered, "http-502"),
            (
                404,
                "",
                "<!doctype html><p>404",
                Class::NotFound,
                "http-404",
            ),
            (302, "", "", Class::Invalid, "http-302"),
        ];
        for (status, header, body, class, code) in table {
            let answer = response(status, header, body);
            let got = error(&answer, RequestKind::Write, "eks:X", &Redactor::default());
            assert_eq!(
                (got.class, got.code.as_str()),
                (class, code),
                "{status} {header}"
            );
            assert!(!got.message.is_empty());
        }
    }

    #[test]
    fn echoed_secrets_are_redacted() {
        let redactor = Redactor::default();
        redactor.learn("FwoGZXIvYXdzEXAMPLE");
        let body = r#"{"message": "The Canonical String should have been x-amz-security-token:FwoGZXIvYXdzEXAMPLE"}"#;
        let answer = response(403, "SignatureDoesNotMatch", body);
        let got = error(&answer, RequestKind::Read, "eks:X", &redactor);
        assert_eq!(
            got.message,
            "The Canonical String should have been x-amz-security-token:[redacted]"
        );
    }
}
