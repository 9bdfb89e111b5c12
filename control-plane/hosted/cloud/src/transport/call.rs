//! A REST API call, independent of the cloud provider.

use evenkeel_hosted::provider::{Class, CloudError};
use http::Method;
use serde_json::Value;

use super::{HttpResponse, RequestKind};
use crate::invalid_response;

/// A REST API call before the client has added the endpoint and authentication.
#[derive(Clone, Debug, PartialEq)]
pub struct ApiCall {
    /// The provider's name for the call: an AWS action (`DescribeCluster`), an Azure permission, or a Google permission without
    /// its API prefix (`clusters.get`).
    pub action: &'static str,
    /// The HTTP method.
    pub method: Method,
    /// The percent-encoded path and query.
    pub path: String,
    /// The JSON body, if any.
    pub body: Option<Value>,
}

impl ApiCall {
    /// Creates a GET call.
    pub fn get(action: &'static str, path: String) -> Self {
        Self {
            action,
            method: Method::GET,
            path,
            body: None,
        }
    }

    /// Returns whether the call is a read or a write.
    pub(crate) fn kind(&self) -> RequestKind {
        if self.method == Method::GET {
            RequestKind::Read
        } else {
            RequestKind::Write
        }
    }

    /// Parses the JSON response, which is null if empty. If the response to a write is malformed, the write's outcome is unknown.
    pub(crate) fn document(&self, response: &HttpResponse) -> Result<Value, CloudError> {
        if response.body.is_empty() {
            return Ok(Value::Null);
        }
        serde_json::from_slice(&response.body).map_err(|_| match self.kind() {
            RequestKind::Read => invalid_response("the body is not valid JSON"),
            RequestKind::Write => CloudError {
                class: Class::Unanswered,
                ..invalid_response("the body is not valid JSON")
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use http::{HeaderMap, StatusCode};
    use serde_json::json;

    use super::*;

    #[test]
    fn parses_the_response_body() {
        let table = [
            ("empty", Method::PUT, "", Ok(Value::Null)),
            ("JSON", Method::GET, r#"{"a":1}"#, Ok(json!({"a": 1}))),
            (
                "no JSON to a read",
                Method::GET,
                "<html>",
                Err(Class::Unavailable),
            ),
            (
                "no JSON to a write",
                Method::PUT,
                "<html>",
                Err(Class::Unanswered),
            ),
        ];
        for (name, method, body, want) in table {
            let call = ApiCall {
                method,
                ..ApiCall::get("a", "/".into())
            };
            let response = HttpResponse {
                status: StatusCode::OK,
                headers: HeaderMap::new(),
                body: Bytes::from(body),
            };
            let document = call.document(&response).map_err(|error| error.class);
            assert_eq!(document, want, "{name}");
        }
    }
}
