//! A client's connection to an API server in the same process.

use std::{sync::Arc, time::Duration};

use evenkeel_api::{Server, auth::UserInfo};
use evenkeel_simulate::real::objects::Objects;
use futures::StreamExt as _;
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
use kube::client::Body;
use serde_json::{Value, json};
use tokio::{sync::watch, time::sleep};
use tower::BoxError;

use super::{fuse::Fuse, member::inquiries};
use crate::{admission, fleet::Behaviours, history::Cluster};

/// The round trip of a slow link, and the time that it needs for a byte of a response, at 256 kbit/s.
const SLOW_ROUND_TRIP: Duration = Duration::from_millis(600);
const SLOW_BYTE: Duration = Duration::from_micros(31);

/// An API server, or `None` while it is down.
pub type Endpoint = watch::Receiver<Option<Arc<Server>>>;

#[derive(Clone)]
pub struct Link {
    pub endpoint: Endpoint,
    pub user: Arc<UserInfo>,
    pub connected: Option<watch::Receiver<bool>>,
    pub is_slow: bool,
    /// Whether the user has authenticated with a certificate.
    pub is_certified: Option<watch::Receiver<bool>>,
    /// The behaviours of the member, if its webhook applies to this client.
    pub webhook: Option<Behaviours>,
    /// The member with a client of it, if this client may make inquiries there.
    pub member: Option<(Cluster, Objects)>,
    /// The fuse of the client's program.
    pub fuse: Fuse,
}

type ResponseBody = http_body_util::combinators::UnsyncBoxBody<bytes::Bytes, BoxError>;

fn respond((code, body): (StatusCode, Value)) -> Result<Response<ResponseBody>, BoxError> {
    let body = http_body_util::Full::from(body.to_string());
    Ok(Response::builder()
        .status(code)
        .body(body.map_err(BoxError::from).boxed_unsync())?)
}

impl Link {
    pub fn new(endpoint: Endpoint, name: &str, groups: &[&str]) -> Self {
        let groups = groups.iter().chain([&evenkeel_api::auth::AUTHENTICATED]);
        Self {
            endpoint,
            user: Arc::new(UserInfo {
                name: name.to_owned(),
                groups: groups.map(|group| (*group).to_owned()).collect(),
                ..UserInfo::default()
            }),
            connected: None,
            is_slow: false,
            is_certified: None,
            webhook: None,
            member: None,
            fuse: Fuse::default(),
        }
    }

    pub fn client(self) -> kube::Client {
        kube::Client::new(
            tower::service_fn(move |request| self.clone().send(request)),
            "default",
        )
    }

    async fn send(mut self, request: Request<Body>) -> Result<Response<ResponseBody>, BoxError> {
        sleep(Duration::from_millis(rand::random_range(1..20))).await;
        if self.is_slow {
            sleep(SLOW_ROUND_TRIP / 2).await;
        }
        let is_write = request.method() != Method::GET;
        let is_connected = self
            .connected
            .as_ref()
            .is_none_or(|connected| *connected.borrow());
        let server = self.endpoint.borrow_and_update().clone();
        let server = server.filter(|_| is_connected && (!is_write || self.fuse.admit_write()));
        let server = server.ok_or("connection refused")?;
        if is_write && self.hangs(request.uri().path()) {
            sleep(admission::TIMEOUT).await;
            let status = json!({"kind": "Status", "status": "Failure", "code": 500, "reason": "InternalError", "message": "failed calling webhook: context deadline exceeded"});
            return respond((StatusCode::INTERNAL_SERVER_ERROR, status));
        }
        let (head, body) = request.into_parts();
        let body = body.collect_bytes().await?;
        if let Some(member) = &self.member
            && let Some(answer) = inquiries::answer(member, &head.uri, &body).await
        {
            return respond(answer);
        }
        let request = Request::from_parts(head, Body::from(body));
        // A request that has arrived is carried out, even if its client goes away.
        let mut user = Arc::clone(&self.user);
        if self.is_certified.as_ref().is_some_and(|is| *is.borrow()) {
            let id = "authentication.kubernetes.io/credential-id".to_owned();
            Arc::make_mut(&mut user).extra.insert(id, Vec::new());
        }
        let response = tokio::spawn(async move { server.answer_as(user, request).await }).await?;
        let is_slow = self.is_slow;
        if is_slow {
            sleep(SLOW_ROUND_TRIP / 2).await;
        }
        Ok(response.map(|body| {
            let frames = BodyStream::new(body).then(move |frame| async move {
                let frame = frame?;
                if is_slow && let Some(data) = frame.data_ref() {
                    sleep(SLOW_BYTE * u32::try_from(data.len())?).await;
                }
                Ok(frame)
            });
            StreamBody::new(frames.take_until(self.broken())).boxed_unsync()
        }))
    }

    fn hangs(&self, path: &str) -> bool {
        let namespace = path
            .split_once("/namespaces/")
            .and_then(|(_, rest)| rest.split_once('/'));
        (self.webhook.as_ref().zip(namespace)).is_some_and(|(behaviours, (namespace, _))| {
            admission::hangs(&behaviours.borrow(), namespace)
        })
    }

    /// Waits until the server stops or the client is cut off.
    async fn broken(mut self) {
        match &mut self.connected {
            None => drop(self.endpoint.changed().await),
            Some(connected) => tokio::select! {
                _ = self.endpoint.changed() => {}
                _ = connected.wait_for(|connected| !connected) => {}
            },
        }
    }
}
