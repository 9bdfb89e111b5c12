//! What a call of a REST API is, whoever's it is.

use evenkeel_hosted::provider::{Class, CloudError};
use http::Method;
use serde_json::Value;

use super::{Answer, Kind};
use crate::unreadable;

/// A call, before anybody knows where it goes and who signs it.
#[derive(Clone, Debug, PartialEq)]
pub struct Call {
    /// What it does, in the cloud's own word: AWS' action (`DescribeCluster`); Google's permission without the API before
    /// it (`clusters.get`).
    pub action: &'static str,
    /// The method.
    pub method: Method,
    /// Path and query, encoded.
    pub path: String,
    /// The body, when there is one.
    pub body: Option<Value>,
}

impl Call {
    /// One that reads.
    pub fn get(action: &'static str, path: String) -> Self {
        Self {
            action,
            method: Method::GET,
            path,
            body: None,
        }
    }

    /// Whether it changes something.
    pub fn kind(&self) -> Kind {
        if self.method == Method::GET {
            Kind::Read
        } else {
            Kind::Write
        }
    }

    /// The document of its answer, null when that is empty. One that cannot be read leaves open what a write has done.
    pub fn document(&self, answer: &Answer) -> Result<Value, CloudError> {
        if answer.body.is_empty() {
            return Ok(Value::Null);
        }
        serde_json::from_slice(&answer.body).map_err(|_| match self.kind() {
            Kind::Read => unreadable("no JSON"),
            Kind::Write => CloudError {
                class: Class::Unanswered,
                ..unreadable("no JSON")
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
    fn the_document_of_an_answer() {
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
            let call = Call {
                method,
                ..Call::get("a", "/".into())
            };
            let answer = Answer {
                status: StatusCode::OK,
                headers: HeaderMap::new(),
                body: Bytes::from(body),
            };
            let document = call.document(&answer).map_err(|error| error.class);
            assert_eq!(document, want, "{name}");
        }
    }
}
