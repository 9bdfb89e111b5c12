//! Requests to the simulated cloud, and its responses.

use bytes::Bytes;
use http::{HeaderMap, Method, Response, request::Parts};
use http_body_util::Full;
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};

/// A parsed request.
pub(super) struct CloudRequest {
    pub method: Method,
    /// The path as it was sent.
    pub path: String,
    /// The path with its query.
    pub target: String,
    /// The decoded path segments.
    pub parts: Vec<String>,
    /// The decoded query parameters.
    pub query: Vec<(String, String)>,
    pub headers: HeaderMap,
    pub body: Bytes,
}

/// The cloud provider whose API a request addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Vendor {
    Amazon,
    Azure,
    Google,
}

impl CloudRequest {
    /// Determines the provider from the path. The three APIs have no path prefix in common.
    pub fn vendor(&self) -> Vendor {
        let parts = self.parts.iter().map(String::as_str).collect::<Vec<_>>();
        match parts[..] {
            ["subscriptions" | "metadata", ..] | [_, "oauth2", ..] => Vendor::Azure,
            ["v1" | "computeMetadata" | "token", ..] => Vendor::Google,
            _ => Vendor::Amazon,
        }
    }

    pub fn new(parts: &Parts, body: Bytes) -> Self {
        let path = parts.uri.path().to_owned();
        let target = parts.uri.path_and_query();
        let split = path
            .trim_matches('/')
            .split('/')
            .filter(|part| !part.is_empty());
        Self {
            method: parts.method.clone(),
            target: target.map_or_else(|| path.clone(), ToString::to_string),
            parts: split.map(decoded).collect(),
            query: pairs(parts.uri.query().unwrap_or_default()),
            headers: parts.headers.clone(),
            path,
            body,
        }
    }

    /// Parses the body as JSON. Returns null if it is empty or invalid.
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }

    /// Parses the body as a form.
    pub fn form(&self) -> Vec<(String, String)> {
        pairs(&String::from_utf8_lossy(&self.body))
    }

    /// Returns the `Action` of an AWS query API request, or an empty string for other requests.
    pub fn action(&self) -> String {
        let form = if self.path == "/" {
            self.form()
        } else {
            Vec::new()
        };
        let action = form.into_iter().find(|(name, _)| name == "Action");
        action.map_or_default(|(_, value)| value)
    }

    pub fn header(&self, name: &str) -> &str {
        let value = self.headers.get(name).and_then(|value| value.to_str().ok());
        value.unwrap_or_default()
    }

    /// Returns the first value of a query parameter.
    pub fn query_param(&self, name: &str) -> Option<&str> {
        let mut found = self.query.iter().filter(|(key, _)| key == name);
        found.next().map(|(_, value)| value.as_str())
    }
}

/// Decodes the name-value pairs of a query or a form.
pub(super) fn pairs(text: &str) -> Vec<(String, String)> {
    let pairs = text.split('&').filter(|pair| !pair.is_empty());
    pairs
        .map(|pair| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            (decoded(name), decoded(value))
        })
        .collect()
}

fn decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

/// A response of the simulated cloud.
#[derive(Debug)]
pub(super) struct CloudResponse {
    pub status: u16,
    pub headers: Vec<(&'static str, String)>,
    pub body: String,
}

/// A success response or an error response.
pub(super) type HandlerResult = Result<CloudResponse, CloudResponse>;

impl CloudResponse {
    pub fn json(body: &Value) -> Self {
        Self::of(200, body)
    }

    /// Builds a JSON response. A null `body` gives an empty body.
    pub fn of(status: u16, body: &Value) -> Self {
        let body = match body {
            Value::Null => String::new(),
            body => body.to_string(),
        };
        Self {
            status,
            headers: vec![("content-type", "application/json".into())],
            body,
        }
    }

    pub fn xml(body: String) -> Self {
        Self {
            status: 200,
            headers: vec![("content-type", "text/xml".into())],
            body,
        }
    }

    /// Builds an error in the format of AWS REST services, with the code in a header.
    pub fn error(status: u16, code: &str, message: &str) -> Self {
        let mut response = Self::of(status, &json!({"message": message}));
        response.headers.push(("x-amzn-errortype", code.into()));
        response
    }

    /// Builds an error in the format of the given provider.
    pub fn vendor_error(vendor: Vendor, status: u16, code: &str, message: &str) -> Self {
        let body = match vendor {
            Vendor::Amazon => return Self::error(status, code, message),
            Vendor::Azure => json!({"error": {"code": code, "message": message}}),
            Vendor::Google => {
                json!({"error": {"code": status, "message": message, "status": code}})
            }
        };
        Self::of(status, &body)
    }

    pub fn into_response(self) -> Response<Full<Bytes>> {
        let mut response = Response::builder().status(self.status);
        for (name, value) in &self.headers {
            response = response.header(*name, value);
        }
        let response = response.body(Full::from(self.body));
        // An injected fault may specify an invalid status or header.
        response.unwrap_or_else(|_| {
            let mut wrong = Response::new(Full::from(
                "the injected fault has an invalid HTTP status or header",
            ));
            *wrong.status_mut() = http::StatusCode::INTERNAL_SERVER_ERROR;
            wrong
        })
    }
}
