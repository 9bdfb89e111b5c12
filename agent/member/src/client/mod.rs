//! A JSON client for a Kubernetes API server. A request fails when no bytes arrive, and never because it is large.

mod download;

use std::{error::Error, sync::Arc, time::Duration};

use evenkeel_shared::{outline::Detail, well_known::AGENT_MANAGER};
use http::{Method, Request, Response, header};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::{client::Body, core::Status};
use parking_lot::Mutex;
use serde::{Serialize, de::DeserializeOwned};
use tokio::time::Instant;

pub(crate) use self::download::Download;
use crate::response::read_json;

/// The timeout of a client that is made from a bare [`kube::Client`].
pub(crate) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(15);
/// Nothing arrives while a request is sent, so a large one gets a second more for each of these.
const SLOWEST_UPLOAD_BYTES_PER_SECOND: u64 = 4096;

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

    /// Returns whether the server is out of reach, itself or behind a load balancer. One that is merely busy is not.
    pub fn is_outage(&self) -> bool {
        self.is_passing() && self.code() != Some(429)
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

/// A client whose requests fail after a time of silence. Clones share their link.
#[derive(Clone)]
pub struct ApiClient {
    client: kube::Client,
    timeout: Duration,
    /// When the last bytes of a [`Download`] arrived. On a thin link, all other responses queue behind those.
    last_download: Arc<Mutex<Option<Instant>>>,
}

impl From<kube::Client> for ApiClient {
    fn from(client: kube::Client) -> Self {
        Self::new(client, DEFAULT_TIMEOUT)
    }
}

impl ApiClient {
    pub fn new(client: kube::Client, timeout: Duration) -> Self {
        Self {
            client,
            timeout,
            last_download: Arc::default(),
        }
    }

    pub fn client(&self) -> &kube::Client {
        &self.client
    }

    /// Returns whether bytes of a download have arrived since some time, which shows that the link and the server are alive.
    pub fn has_downloaded_since(&self, since: Instant) -> bool {
        self.last_download.lock().is_some_and(|last| last > since)
    }

    /// Sends a request, and waits for the head of its response.
    pub(crate) async fn open(
        &self,
        request: Request<Vec<u8>>,
    ) -> Result<Response<Body>, RequestError> {
        let upload_seconds = request.body().len() as u64 / SLOWEST_UPLOAD_BYTES_PER_SECOND;
        let mut patience = self.timeout + Duration::from_secs(upload_seconds);
        let mut response = std::pin::pin!(self.client.send(request.map(Body::from)));
        loop {
            let since = Instant::now();
            match tokio::time::timeout(patience, response.as_mut()).await {
                Ok(response) => return Ok(response?),
                Err(_) if self.has_downloaded_since(since) => patience = self.timeout,
                Err(_) => return Err(RequestError::Late(self.timeout)),
            }
        }
    }

    pub(crate) async fn request<T: DeserializeOwned>(
        &self,
        request: Request<Vec<u8>>,
    ) -> Result<T, RequestError> {
        read_json(self.open(request).await?, self.timeout).await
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
        self.request(request).await
    }

    /// Gets an object in a reduced form.
    pub(crate) async fn get_reduced<T: DeserializeOwned>(
        &self,
        path: &str,
        detail: Detail,
    ) -> Result<T, RequestError> {
        self.send_accepting(
            detail.accept(),
            Method::GET,
            path,
            "application/json",
            Vec::new(),
        )
        .await
    }

    /// Sends a merge patch to the control plane, and returns only the new resourceVersion. The object does not cross the link again.
    pub async fn update<B: Serialize>(
        &self,
        path: &str,
        body: &B,
    ) -> Result<Option<String>, RequestError> {
        #[derive(serde::Deserialize)]
        struct Written {
            metadata: ObjectMeta,
        }
        let path = format!("{path}?fieldManager={AGENT_MANAGER}");
        let kind = "application/merge-patch+json";
        let written: Written = self
            .send_accepting(
                Detail::Version.accept(),
                Method::PATCH,
                &path,
                kind,
                encode(body)?,
            )
            .await?;
        Ok(written.metadata.resource_version)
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
        self.request::<serde::de::IgnoredAny>(request)
            .await
            .map(drop)
    }

    /// Sends a JSON merge patch with the agent's field manager.
    pub async fn merge<B: Serialize, T: DeserializeOwned>(
        &self,
        path: &str,
        body: &B,
    ) -> Result<T, RequestError> {
        self.merge_as(AGENT_MANAGER, path, body).await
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
    pub async fn json_patch<B: Serialize>(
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
        self.apply_as(AGENT_MANAGER, path, body, force).await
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
        let path = format!("{path}?fieldManager={AGENT_MANAGER}&force={force}&dryRun=All");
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
