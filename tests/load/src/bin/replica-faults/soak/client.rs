//! A client that retries each request on the next replica until it gets a response that is not a transient error.

use std::time::Duration;

use bytes::Bytes;
use evenkeel_tests::{
    harness::Ensemble,
    wire::{Connection, Endpoint, WireResponse},
};
use http::{Method, StatusCode};
use serde_json::Value;
use tokio::time::sleep;

const DEADLINE: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(200);

/// An API client that fails over between the replicas.
pub struct Client {
    endpoints: Vec<Endpoint>,
    at: usize,
    connection: Option<Connection>,
}

impl Client {
    /// Creates a client that starts at replica `first`.
    pub fn new(ensemble: &Ensemble, first: usize) -> Self {
        let replicas = ensemble.replicas.iter();
        let endpoints = replicas.map(|replica| Endpoint {
            deadline: DEADLINE,
            ..replica.admin_endpoint()
        });
        Self {
            endpoints: endpoints.collect(),
            at: first,
            connection: None,
        }
    }

    /// Returns the connection to the current replica, and connects first if necessary.
    pub async fn connected(&mut self) -> Option<&mut Connection> {
        if self.connection.is_none() {
            let endpoint = &self.endpoints[self.at % self.endpoints.len()];
            self.connection = endpoint.connect().await.ok();
        }
        self.connection.as_mut()
    }

    /// Fails over to the next replica.
    pub async fn fail_over(&mut self) {
        self.connection = None;
        self.at += 1;
        sleep(PAUSE).await;
    }

    async fn send_with_retry(
        &mut self,
        method: Method,
        path: &str,
        content: &str,
        body: Bytes,
    ) -> WireResponse {
        loop {
            if let Some(connection) = self.connected().await {
                let sent = connection.send(method.clone(), path, content, body.clone());
                let response = sent.await.ok();
                if let Some(response) = response.filter(|response| !is_transient(response.code)) {
                    return response;
                }
            }
            self.fail_over().await;
        }
    }

    /// Gets an object or a list. Returns `None` if it does not exist or the request is rejected.
    pub async fn get(&mut self, path: &str) -> Option<Value> {
        let response = self
            .send_with_retry(Method::GET, path, "", Bytes::new())
            .await;
        response.json().ok().filter(|_| response.code.is_success())
    }

    /// Creates or updates an object with server-side apply. The error is the server's response.
    pub async fn apply(&mut self, path: &str, object: &Value) -> Result<(), String> {
        let path = format!("{path}?fieldManager=soak&force=true");
        let content = "application/apply-patch+yaml";
        let body = object.to_string().into();
        let response = self
            .send_with_retry(Method::PATCH, &path, content, body)
            .await;
        let done = response.code.is_success();
        done.then_some(()).ok_or_else(|| response.text())
    }

    /// Deletes an object or a collection. A missing object is not an error.
    pub async fn delete(&mut self, path: &str) -> Result<(), String> {
        let response = self
            .send_with_retry(Method::DELETE, path, "", Bytes::new())
            .await;
        let done = response.code.is_success() || response.code == StatusCode::NOT_FOUND;
        done.then_some(()).ok_or_else(|| response.text())
    }
}

/// Returns whether a request with this response status should be retried.
fn is_transient(code: StatusCode) -> bool {
    code.is_server_error() || [StatusCode::TOO_MANY_REQUESTS, StatusCode::CONFLICT].contains(&code)
}
