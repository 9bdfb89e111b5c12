//! A client that asks until it is told: of another replica when one does not answer, or cannot.

use std::time::Duration;

use bytes::Bytes;
use evenkeel_tests::{
    harness::Ensemble,
    wire::{Answer, Connection, Endpoint},
};
use http::{Method, StatusCode};
use serde_json::Value;
use tokio::time::sleep;

const DEADLINE: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(200);

/// See the [module](self).
pub struct Client {
    endpoints: Vec<Endpoint>,
    at: usize,
    connection: Option<Connection>,
}

impl Client {
    /// Begins with one of the replicas.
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

    /// The connection to the replica that it is at.
    pub async fn connected(&mut self) -> Option<&mut Connection> {
        if self.connection.is_none() {
            let endpoint = &self.endpoints[self.at % self.endpoints.len()];
            self.connection = endpoint.connect().await.ok();
        }
        self.connection.as_mut()
    }

    /// Goes on to the next replica.
    pub async fn leave(&mut self) {
        self.connection = None;
        self.at += 1;
        sleep(PAUSE).await;
    }

    async fn ask(&mut self, method: Method, path: &str, content: &str, body: Bytes) -> Answer {
        loop {
            if let Some(connection) = self.connected().await {
                let sent = connection.send(method.clone(), path, content, body.clone());
                let answer = sent.await.ok();
                if let Some(answer) = answer.filter(|answer| !is_passing(answer.code)) {
                    return answer;
                }
            }
            self.leave().await;
        }
    }

    /// `None`: there is none.
    pub async fn get(&mut self, path: &str) -> Option<Value> {
        let answer = self.ask(Method::GET, path, "", Bytes::new()).await;
        answer.json().ok().filter(|_| answer.code.is_success())
    }

    /// Makes an object what it is to be, whether it is there or not. `Err`: why not.
    pub async fn apply(&mut self, path: &str, object: &Value) -> Result<(), String> {
        let path = format!("{path}?fieldManager=soak&force=true");
        let content = "application/apply-patch+yaml";
        let body = object.to_string().into();
        let answer = self.ask(Method::PATCH, &path, content, body).await;
        let done = answer.code.is_success();
        done.then_some(()).ok_or_else(|| answer.text())
    }

    /// Deletes what there may be: an object, or all of a path.
    pub async fn delete(&mut self, path: &str) -> Result<(), String> {
        let answer = self.ask(Method::DELETE, path, "", Bytes::new()).await;
        let done = answer.code.is_success() || answer.code == StatusCode::NOT_FOUND;
        done.then_some(()).ok_or_else(|| answer.text())
    }
}

/// Whoever is told this asks again.
fn is_passing(code: StatusCode) -> bool {
    code.is_server_error() || [StatusCode::TOO_MANY_REQUESTS, StatusCode::CONFLICT].contains(&code)
}
