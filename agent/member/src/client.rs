//! A JSON client for a Kubernetes API server, with a timeout on every request.

use std::{error::Error, time::Duration};

use http::{Method, Request, header};
use kube::core::Status;
use serde::{Serialize, de::DeserializeOwned};

use crate::response::send_request;

/// The error of a request to an API server.
#[derive(Clone, Debug, thiserror::Error)]
pub enum RequestError {
    /// The server responded with an error status.
    #[error("{} ({} {})", .0.message, .0.code, .0.reason)]
    Refused(Box<Status>),
    /// A connection or transport error prevented a response.
    #[error("no response from the API server: {0}")]
    Silent(String),
    /// The request timed out.
    #[error("no response from the API server within {}", humantime::format_duration(*.0))]
    Late(Duration),
    /// The request could not be encoded, or the response could not be decoded or was too large.
    #[error("failed to encode the request or read the API server's response: {0}")]
    Garbled(String),
    /// API discovery failed for this group, so the request path is unknown.
    #[error("API discovery is incomplete for group {0:?}; check that its APIService is available")]
    Unread(String),
}

impl RequestError {
    /// Returns the HTTP status code if the server rejected the request.
    pub fn code(&self) -> Option<u16> {
        match self {
            Self::Refused(status) => Some(status.code),
            _ => None,
        }
    }

    pub fn is_not_found(&self) -> bool {
        self.code() == Some(404)
    }

    /// Returns whether this is a 404 for the named object rather than for its path. A kind that is not served at this path may
    /// still have objects, for example in another version.
    pub(crate) fn lacks(&self, name: &str) -> bool {
        matches!(self, Self::Refused(status)
            if status.code == 404 && status.details.as_ref().is_some_and(|details| details.name == name))
    }

    pub fn is_conflict(&self) -> bool {
        self.code() == Some(409)
    }

    /// Returns whether the error is transient: no response, incomplete discovery, status 429 or a 5xx status.
    pub fn is_passing(&self) -> bool {
        match self {
            Self::Refused(status) => status.code == 429 || status.code >= 500,
            Self::Silent(_) | Self::Late(_) | Self::Unread(_) => true,
            Self::Garbled(_) => false,
        }
    }
}

impl From<kube::Error> for RequestError {
    fn from(error: kube::Error) -> Self {
        match error {
            kube::Error::Api(status) => Self::Refused(status),
            kube::Error::SerdeError(error) => Self::Garbled(error.to_string()),
            kube::Error::Service(error) => Self::Silent(error_chain(error.as_ref())),
            kube::Error::HyperError(error) => Self::Silent(error_chain(&error)),
            error => Self::Silent(error_chain(&error)),
        }
    }
}

/// Formats an error and its sources as one line, and skips sources whose text is already included.
pub fn error_chain(error: &(dyn Error + 'static)) -> String {
    let mut chain = std::iter::successors(Some(error), |error| (*error).source());
    if let Some(text) = chain.find_map(without_content) {
        return text;
    }
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let source_text = error.to_string();
        if !text.contains(&source_text) {
            text.push_str(": ");
            text.push_str(&source_text);
        }
        cause = error.source();
    }
    text
}

/// Describes an error whose own text quotes a kubeconfig or the output of its credential plugin. Either may hold a token.
fn without_content(error: &(dyn Error + 'static)) -> Option<String> {
    use kube::{client::AuthError, config::KubeconfigError};

    if let Some(KubeconfigError::Parse(error)) = error.downcast_ref() {
        let place = error
            .location()
            .map(|at| format!(" in line {}, column {}", at.line(), at.column()));
        return Some(format!(
            "the kubeconfig has invalid YAML or a wrong value{}",
            place.unwrap_or_default()
        ));
    }
    match error.downcast_ref()? {
        AuthError::AuthExecRun { out, .. } => Some(format!(
            "the kubeconfig's credential plugin failed with {}: {}",
            out.status,
            String::from_utf8_lossy(&out.stderr).trim()
        )),
        AuthError::AuthExecParse(_) => {
            Some("the kubeconfig's credential plugin printed no ExecCredential".to_owned())
        }
        _ => None,
    }
}

/// A client that applies a timeout to every request.
#[derive(Clone)]
pub struct ApiClient {
    client: kube::Client,
    timeout: Duration,
}

impl ApiClient {
    pub fn new(client: kube::Client, timeout: Duration) -> Self {
        Self { client, timeout }
    }

    pub fn client(&self) -> &kube::Client {
        &self.client
    }

    async fn send<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        content_type: &'static str,
        body: Vec<u8>,
    ) -> Result<T, RequestError> {
        self.send_accepting("application/json", method, path, content_type, body)
            .await
    }

    /// Gets a list with only the metadata of its items, if the server offers that.
    pub(crate) async fn list_metadata(
        &self,
        path: &str,
    ) -> Result<serde_json::Value, RequestError> {
        let accept =
            "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,application/json";
        self.send_accepting(accept, Method::GET, path, "application/json", Vec::new())
            .await
    }

    async fn send_accepting<T: DeserializeOwned>(
        &self,
        accept: &'static str,
        method: Method,
        path: &str,
        content_type: &'static str,
        body: Vec<u8>,
    ) -> Result<T, RequestError> {
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(header::ACCEPT, accept)
            .header(header::CONTENT_TYPE, content_type)
            .body(body)
            .map_err(|error| RequestError::Garbled(error.to_string()))?;
        tokio::time::timeout(self.timeout, send_request(&self.client, request))
            .await
            .map_err(|_| RequestError::Late(self.timeout))?
    }

    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, RequestError> {
        self.send(Method::GET, path, "application/json", Vec::new())
            .await
    }

    /// Gets an object, or returns `None` on a 404.
    pub async fn find<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, RequestError> {
        match self.get(path).await {
            Ok(object) => Ok(Some(object)),
            Err(failure) if failure.is_not_found() => Ok(None),
            Err(failure) => Err(failure),
        }
    }

    pub async fn create<B: Serialize, T: DeserializeOwned>(
        &self,
        path: &str,
        body: &B,
    ) -> Result<T, RequestError> {
        self.send(Method::POST, path, "application/json", encode(body)?)
            .await
    }

    /// Creates an object in the name of another user.
    pub(crate) async fn create_as<B: Serialize>(
        &self,
        user: &str,
        path: &str,
        body: &B,
    ) -> Result<(), RequestError> {
        let request = Request::post(path)
            .header(header::CONTENT_TYPE, "application/json")
            .header("impersonate-user", user)
            .body(encode(body)?)
            .map_err(|error| RequestError::Garbled(error.to_string()))?;
        let created = send_request::<serde::de::IgnoredAny>(&self.client, request);
        tokio::time::timeout(self.timeout, created)
            .await
            .map_err(|_| RequestError::Late(self.timeout))?
            .map(drop)
    }

    /// Sends a JSON merge patch with the agent's field manager.
    pub async fn merge<B: Serialize, T: DeserializeOwned>(
        &self,
        path: &str,
        body: &B,
    ) -> Result<T, RequestError> {
        self.merge_as(evenkeel_shared::well_known::AGENT_MANAGER, path, body)
            .await
    }

    /// Sends a merge patch as another field manager.
    pub(crate) async fn merge_as<B: Serialize, T: DeserializeOwned>(
        &self,
        manager: &str,
        path: &str,
        body: &B,
    ) -> Result<T, RequestError> {
        let path = format!("{path}?fieldManager={manager}");
        let kind = "application/merge-patch+json";
        self.send(Method::PATCH, &path, kind, encode(body)?).await
    }

    /// Returns the object that a merge patch would store, and stores nothing.
    pub(crate) async fn dry_run_merge<B: Serialize>(
        &self,
        path: &str,
        body: &B,
    ) -> Result<serde_json::Value, RequestError> {
        let (path, kind) = (format!("{path}?dryRun=All"), "application/merge-patch+json");
        self.send(Method::PATCH, &path, kind, encode(body)?).await
    }

    /// Returns whether the server would replace an object with this one, and stores nothing.
    pub(crate) async fn dry_run_replace<B: Serialize>(
        &self,
        path: &str,
        body: &B,
    ) -> Result<(), RequestError> {
        let path = format!("{path}?dryRun=All&fieldValidation=Strict");
        let replaced = self.send::<serde::de::IgnoredAny>(
            Method::PUT,
            &path,
            "application/json",
            encode(body)?,
        );
        replaced.await.map(drop)
    }

    /// Sends a JSON patch.
    pub(crate) async fn json_patch<B: Serialize>(
        &self,
        path: &str,
        operations: &B,
    ) -> Result<serde_json::Value, RequestError> {
        self.send(
            Method::PATCH,
            path,
            "application/json-patch+json",
            encode(operations)?,
        )
        .await
    }

    /// Sends a server-side apply with the agent's field manager.
    pub async fn apply<B: Serialize, T: DeserializeOwned>(
        &self,
        path: &str,
        body: &B,
        force: bool,
    ) -> Result<T, RequestError> {
        self.apply_as(
            evenkeel_shared::well_known::AGENT_MANAGER,
            path,
            body,
            force,
        )
        .await
    }

    pub(crate) async fn apply_as<B: Serialize, T: DeserializeOwned>(
        &self,
        manager: &str,
        path: &str,
        body: &B,
        force: bool,
    ) -> Result<T, RequestError> {
        let path = format!("{path}?fieldManager={manager}&force={force}");
        let kind = "application/apply-patch+yaml";
        self.send(Method::PATCH, &path, kind, encode_as_yaml(body)?)
            .await
    }

    /// Returns the object that a server-side apply would store, and stores nothing.
    pub(crate) async fn dry_run_apply<B: Serialize, T: DeserializeOwned>(
        &self,
        path: &str,
        body: &B,
        force: bool,
    ) -> Result<T, RequestError> {
        let path = format!(
            "{path}?fieldManager={}&force={force}&dryRun=All",
            evenkeel_shared::well_known::AGENT_MANAGER
        );
        let kind = "application/apply-patch+yaml";
        self.send(Method::PATCH, &path, kind, encode_as_yaml(body)?)
            .await
    }

    /// Deletes an object with the given DeleteOptions. A 404 counts as success.
    pub async fn delete<B: Serialize>(&self, path: &str, options: &B) -> Result<(), RequestError> {
        let response: Result<serde::de::IgnoredAny, RequestError> = self
            .send(Method::DELETE, path, "application/json", encode(options)?)
            .await;
        match response {
            Ok(_) => Ok(()),
            Err(failure) if failure.is_not_found() => Ok(()),
            Err(failure) => Err(failure),
        }
    }
}

fn encode<B: Serialize>(body: &B) -> Result<Vec<u8>, RequestError> {
    serde_json::to_vec(body).map_err(|error| RequestError::Garbled(error.to_string()))
}

fn encode_as_yaml<B: Serialize>(body: &B) -> Result<Vec<u8>, RequestError> {
    let json =
        serde_json::to_string(body).map_err(|error| RequestError::Garbled(error.to_string()))?;
    Ok(evenkeel_shared::json::as_yaml::escape(json).into_bytes())
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_error_of_a_kubeconfig_names_its_line_and_quotes_nothing() {
        for text in [
            "users:\n- name: a\n  user:\n    token: secret\n\tusername: a",
            "kind: Config\nusers: secret",
        ] {
            let message =
                super::error_chain(&kube::config::Kubeconfig::from_yaml(text).unwrap_err());
            assert!(
                message.contains("line") && !message.contains("secret"),
                "{message}"
            );
        }
    }
}
