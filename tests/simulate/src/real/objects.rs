//! An untyped client that reads and writes a cluster's objects as JSON, by API path.

use std::time::Duration;

use http::{Method, Request, header};
use serde_json::{Value, json};

/// Timeout of one request.
const DEADLINE: Duration = Duration::from_secs(20);

/// A failed request. The first field of each variant is its method and path.
#[derive(Debug, thiserror::Error)]
pub enum ObjectError {
    #[error("{0}: {1}")]
    Failed(String, Box<kube::Error>),
    #[error("{0}: no response within {DEADLINE:?}")]
    TimedOut(String),
    #[error("{0}: {1}")]
    Request(String, http::Error),
}

impl ObjectError {
    fn code(&self) -> Option<u16> {
        match self {
            Self::Failed(_, error) => match &**error {
                kube::Error::Api(status) => Some(status.code),
                _ => None,
            },
            _ => None,
        }
    }

    pub fn is_not_found(&self) -> bool {
        self.code() == Some(404)
    }

    /// Returns whether the same request may succeed later: it got no response, a conflict, or an error of the server.
    pub fn is_transient(&self) -> bool {
        self.code()
            .is_none_or(|code| matches!(code, 409 | 429 | 500..))
    }

    /// Returns whether a concurrent writer has already created, deleted or changed the object (404 or 409).
    pub fn is_conflict_or_not_found(&self) -> bool {
        matches!(self.code(), Some(404 | 409))
    }
}

/// Reads and writes objects with the credentials of a kube client.
#[derive(Clone)]
pub struct Objects(pub kube::Client);

impl Objects {
    async fn send(
        &self,
        method: Method,
        path: &str,
        content: &str,
        body: Option<&Value>,
    ) -> Result<Value, ObjectError> {
        let what = format!("{method} {path}");
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(header::CONTENT_TYPE, content)
            .body(body.map_or_default(|body| body.to_string().into_bytes()))
            .map_err(|error| ObjectError::Request(what.clone(), error))?;
        match tokio::time::timeout(DEADLINE, self.0.request(request)).await {
            Err(_) => Err(ObjectError::TimedOut(what)),
            Ok(response) => response.map_err(|error| ObjectError::Failed(what, Box::new(error))),
        }
    }

    /// Gets an object, or returns `None` if it does not exist.
    pub async fn get(&self, path: &str) -> Result<Option<Value>, ObjectError> {
        match self.send(Method::GET, path, "application/json", None).await {
            Err(error) if error.is_not_found() => Ok(None),
            response => response.map(Some),
        }
    }

    /// Lists a collection, and adds to each item the `apiVersion` and `kind` that lists omit.
    pub async fn list(&self, path: &str) -> Result<Vec<Value>, ObjectError> {
        let mut list = self
            .send(Method::GET, path, "application/json", None)
            .await?;
        let version = list["apiVersion"].take();
        let kind = list["kind"]
            .as_str()
            .and_then(|kind| kind.strip_suffix("List"));
        let kind = Value::from(kind.unwrap_or_default());
        let Value::Array(mut items) = list["items"].take() else {
            return Ok(Vec::new());
        };
        for item in &mut items {
            item["apiVersion"] = version.clone();
            item["kind"] = kind.clone();
        }
        Ok(items)
    }

    pub async fn create(&self, path: &str, object: &Value) -> Result<Value, ObjectError> {
        self.send(Method::POST, path, "application/json", Some(object))
            .await
    }

    pub async fn replace(&self, path: &str, object: &Value) -> Result<Value, ObjectError> {
        self.send(Method::PUT, path, "application/json", Some(object))
            .await
    }

    /// Applies an object server-side, and takes over conflicting fields.
    pub async fn apply(&self, path: &str, object: &Value) -> Result<Value, ObjectError> {
        let path = format!("{path}?fieldManager=kubectl&force=true&fieldValidation=Strict");
        self.send(
            Method::PATCH,
            &path,
            "application/apply-patch+yaml",
            Some(object),
        )
        .await
    }

    /// Applies a JSON merge patch.
    pub async fn merge(&self, path: &str, patch: &Value) -> Result<Value, ObjectError> {
        let content = "application/merge-patch+json";
        self.send(Method::PATCH, path, content, Some(patch)).await
    }

    /// Deletes an object or a collection with a grace period of zero.
    pub async fn delete(&self, path: &str, propagation: &str) -> Result<(), ObjectError> {
        let options = json!({
            "apiVersion": "v1", "kind": "DeleteOptions", "gracePeriodSeconds": 0, "propagationPolicy": propagation,
        });
        let content = "application/json";
        self.send(Method::DELETE, path, content, Some(&options))
            .await
            .map(drop)
    }
}
