//! Passes a request on to the replica that leads. The other replicas are tried in turn, because only the leader answers.

use std::time::Duration;

use bytes::Bytes;
use evenkeel_api::status::StatusError;
use evenkeel_member::{client::error_chain, proxy::stream::BoxError};
use http::{Request, header};
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::Value;
use tokio::{sync::Mutex, time::timeout};

use super::peers::Peers;

/// The limit on one request to one replica, with its connection.
const TIMEOUT: Duration = Duration::from_secs(4);

type Sender = SendRequest<Full<Bytes>>;

/// A connection to the leader, which all requests share.
pub(crate) struct LeaderLink {
    peers: Peers,
    /// The connection, and how many there have been.
    current: Mutex<(Option<Sender>, u64)>,
}

async fn send(mut sender: Sender, path: &str, body: Bytes) -> Result<Value, BoxError> {
    let request = Request::post(format!("https://localhost{path}"))
        .header(header::CONTENT_TYPE, "application/json")
        .body(Full::new(body))?;
    sender.ready().await?;
    let (head, body) = sender.send_request(request).await?.into_parts();
    let answer: Value = serde_json::from_slice(&body.collect().await?.to_bytes())?;
    if head.status.is_success() {
        Ok(answer)
    } else {
        Err(answer["message"].as_str().unwrap_or_default().into())
    }
}

impl LeaderLink {
    pub(crate) fn new(peers: Peers) -> Self {
        Self {
            peers,
            current: Mutex::default(),
        }
    }

    /// Posts JSON to the leader, and returns its response.
    pub(crate) async fn post(&self, path: &str, body: &Value) -> Result<Value, StatusError> {
        self.post_within(Duration::ZERO, path, body).await
    }

    /// Like [`Self::post`], for a request on which the leader may `wait` this long.
    pub(crate) async fn post_within(
        &self,
        wait: Duration,
        path: &str,
        body: &Value,
    ) -> Result<Value, StatusError> {
        if !wait.is_zero() && self.current.lock().await.0.is_none() {
            // The search for the leader holds the lock, so it is made with a request that is answered at once.
            let probe = serde_json::json!({"apiVersion": body["apiVersion"], "kind": body["kind"], "metadata": {"name": "leader"}});
            Box::pin(self.post(path, &probe)).await?;
        }
        let body = Bytes::from(body.to_string());
        let (known, tried) = self.current.lock().await.clone();
        if let Some(sender) = known
            && let Ok(Ok(answer)) = timeout(TIMEOUT + wait, send(sender, path, body.clone())).await
        {
            return Ok(answer);
        }
        let mut current = self.current.lock().await;
        if current.1 != tried {
            return Err(StatusError::unavailable(
                "the leader has changed; try again",
            ));
        }
        *current = (None, tried + 1);
        let mut failures = Vec::new();
        for address in self.peers.other_addresses() {
            let attempt = async {
                let socket = TokioIo::new(self.peers.connect_tls(&address, b"h2").await?);
                let (sender, connection) = http2::handshake(TokioExecutor::new(), socket).await?;
                tokio::spawn(connection);
                Ok::<_, BoxError>((send(sender.clone(), path, body.clone()).await?, sender))
            };
            match timeout(TIMEOUT, attempt)
                .await
                .unwrap_or_else(|late| Err(late.into()))
            {
                Ok((answer, sender)) => {
                    current.0 = Some(sender);
                    return Ok(answer);
                }
                Err(error) => {
                    failures.push(format!(" {address}: {}.", error_chain(error.as_ref())));
                }
            }
        }
        Err(StatusError::unavailable(format!(
            "no leader can be reached; if that lasts, check the replicas' --peer-address.{}",
            failures.concat()
        )))
    }
}
