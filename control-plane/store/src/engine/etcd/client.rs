//! The etcd gRPC client: endpoint failover, TLS, user authentication and a deadline per call.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use futures::StreamExt as _;
use http::uri::PathAndQuery;
use parking_lot::{Mutex, RwLock};
use prost::Message;
use tokio::{sync::watch, time::Instant};
use tonic::{
    Code, Request, Status, Streaming,
    client::Grpc,
    metadata::{Ascii, MetadataValue},
    transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity},
};
use tonic_prost::ProstCodec;

use super::{
    EtcdCredentials, EtcdOptions, proto,
    proto::{WatchCreate, WatchRequest, WatchResponse},
};
use crate::engine::EngineError;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The HTTP/2 keepalive interval. etcd closes connections that ping more often than every 5 s.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(5);
/// The deadline for calls that etcd serves from memory (watch creation, lease renewal). It leaves time to fail over to another
/// member and renew the lease there before the lease expires.
const FAST_CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// The delay before a call is retried on the next member.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// The maximum response size. It must fit a run of values, or the thousand changes of a watch that is catching up.
const MAX_RESPONSE_BYTES: usize = 256 << 20;

type Token = MetadataValue<Ascii>;

/// An etcd client that uses one endpoint until it fails and then switches to the next.
pub(super) struct Client {
    channels: RwLock<Vec<Channel>>,
    /// The index of the endpoint in use.
    current: watch::Sender<usize>,
    login: Option<EtcdCredentials>,
    token: RwLock<Option<Token>>,
    /// Whether the next call must get a new token first.
    is_token_expired: AtomicBool,
    /// Held during a login, so that callers whose token was rejected share one.
    logging_in: tokio::sync::Mutex<()>,
    deadline: Duration,
    /// The time of the last response from etcd.
    last_response: Mutex<Instant>,
}

/// The response stream of a watch. It ends when the client fails over, because a partitioned member would stall it for long.
pub(super) struct WatchStream<'a> {
    client: &'a Client,
    index: usize,
    stream: Streaming<WatchResponse>,
}

impl WatchStream<'_> {
    /// Returns the next response. After an error the stream is finished.
    pub(super) async fn next(&mut self) -> Result<WatchResponse, Status> {
        let mut current = self.client.current.subscribe();
        let response = tokio::select! {
            response = self.stream.message() => response,
            _ = current.wait_for(|current| *current != self.index) => {
                return Err(Status::unavailable("the member that serves the watch is unresponsive; switching to another endpoint"));
            }
        };
        let response = response.and_then(|response| {
            response.ok_or_else(|| Status::unavailable("the server closed the watch stream"))
        });
        if response.is_err() {
            self.fail_over();
        }
        response
    }

    /// Switches later calls and watches to the next endpoint.
    pub(super) fn fail_over(&self) {
        self.client.fail_over(self.index);
    }
}

impl Client {
    /// Validates the options. The client connects lazily, on the first call. Must be called in a tokio runtime.
    pub(super) fn new(options: &EtcdOptions) -> Result<Self, EngineError> {
        if options.endpoints.is_empty() {
            return Err(EngineError::failed("no endpoint is configured"));
        }
        Ok(Self {
            channels: RwLock::new(channels(options)?),
            // Start at a random endpoint to spread the replicas over the etcd members.
            current: watch::Sender::new(rand::random_range(0..options.endpoints.len())),
            login: options.login.clone(),
            token: RwLock::default(),
            is_token_expired: AtomicBool::new(true),
            logging_in: tokio::sync::Mutex::default(),
            deadline: options.deadline,
            last_response: Mutex::new(Instant::now()),
        })
    }

    /// Makes later calls connect with the certificates of `options`, which has the same endpoints. Open watches keep their connection.
    pub(crate) fn renew_tls(&self, options: &EtcdOptions) -> Result<(), EngineError> {
        let renewed = channels(options)?;
        for (channel, renewed) in self.channels.write().iter_mut().zip(renewed) {
            *channel = renewed;
        }
        Ok(())
    }

    /// Makes a unary call. It retries only after a rejected auth token, when etcd is known not to have executed the call.
    pub(super) async fn call<Q, A>(&self, path: &'static str, message: Q) -> Result<A, Status>
    where
        Q: Message + Clone + 'static,
        A: Message + Default + 'static,
    {
        self.with_token(|| self.call_once(path, message.clone()))
            .await
    }

    /// Makes an attempt with a valid auth token. If etcd rejects the token, it logs in and makes a second attempt.
    async fn with_token<T, F: Future<Output = Result<T, Status>>>(
        &self,
        attempt: impl Fn() -> F,
    ) -> Result<T, Status> {
        let Some(login) = &self.login else {
            return attempt().await;
        };
        let current = || self.token.read().clone();
        if self.is_token_expired.load(Ordering::Acquire) {
            self.log_in(login, current()).await?;
        }
        let used = current();
        match attempt().await {
            Err(status) if is_token_rejected(&status) => {
                self.log_in(login, used).await?;
                attempt().await
            }
            response => response,
        }
    }

    /// Makes an idempotent call for a caller that does not retry. It tries one member after another for three deadlines, which is
    /// enough to outlast an unresponsive member and an etcd leader election.
    pub(crate) async fn call_with_retry<Q, A>(
        &self,
        path: &'static str,
        message: Q,
    ) -> Result<A, Status>
    where
        Q: Message + Clone + 'static,
        A: Message + Default + 'static,
    {
        let end = Instant::now() + self.deadline * 3;
        loop {
            match self.call(path, message.clone()).await {
                Err(status)
                    if (is_unavailable(&status) || is_overloaded(&status))
                        && Instant::now() < end =>
                {
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                response => return response,
            }
        }
    }

    /// Opens a watch and returns its response stream.
    pub(super) async fn watch(&self, create: WatchCreate) -> Result<WatchStream<'_>, Status> {
        self.with_token(|| self.watch_once(create.clone())).await
    }

    async fn watch_once(&self, create: WatchCreate) -> Result<WatchStream<'_>, Status> {
        let (index, mut grpc) = self.grpc();
        let create = WatchRequest {
            create: Some(create),
        };
        // Keep the request stream open, because closing it would end the watch.
        let requests = futures::stream::iter([create]).chain(futures::stream::pending());
        let open = async {
            ready(&mut grpc).await?;
            let codec = ProstCodec::<WatchRequest, WatchResponse>::default();
            let path = PathAndQuery::from_static(proto::WATCH);
            grpc.streaming(self.request(requests), path, codec).await
        };
        let opened = self.with_deadline(FAST_CALL_TIMEOUT, index, open).await;
        Ok(WatchStream {
            client: self,
            index,
            stream: opened?.into_inner(),
        })
    }

    /// Renews a lease once and returns its remaining TTL.
    pub(crate) async fn keep_alive(&self, lease: i64) -> Result<proto::LeaseResponse, Status> {
        self.with_token(|| self.keep_alive_once(lease)).await
    }

    async fn keep_alive_once(&self, lease: i64) -> Result<proto::LeaseResponse, Status> {
        let (index, mut grpc) = self.grpc();
        let requests = futures::stream::iter([proto::LeaseRequest { id: lease }]);
        // The request stream can stay open: etcd responds before it reads the next request.
        let requests = requests.chain(futures::stream::pending());
        let renew = async {
            ready(&mut grpc).await?;
            let codec = ProstCodec::<proto::LeaseRequest, proto::LeaseResponse>::default();
            let path = PathAndQuery::from_static(proto::KEEP_ALIVE);
            let responses = grpc.streaming(self.request(requests), path, codec).await?;
            responses.into_inner().message().await
        };
        let response = self.with_deadline(FAST_CALL_TIMEOUT, index, renew).await?;
        response.ok_or_else(|| {
            Status::unavailable("the lease keepalive stream closed without a response")
        })
    }

    /// Returns the time since the last response from etcd. A rejection counts as a response.
    pub(crate) fn time_since_response(&self) -> Duration {
        self.last_response.lock().elapsed()
    }

    /// Makes the next call log in again. Calls in progress keep the current token.
    pub(crate) fn expire_token(&self) {
        self.is_token_expired.store(true, Ordering::Release);
    }

    /// Switches from the endpoint at `index` to the next one.
    fn fail_over(&self, index: usize) {
        let next = (index + 1) % self.channels.read().len();
        self.current.send_if_modified(|current| {
            // Concurrent failures on the same endpoint advance the index only once.
            let switched = *current == index && next != index;
            if switched {
                *current = next;
            }
            switched
        });
    }

    /// Replaces the token `rejected`, unless another caller has done so meanwhile.
    async fn log_in(&self, login: &EtcdCredentials, rejected: Option<Token>) -> Result<(), Status> {
        let _alone = tokio::time::timeout(self.deadline, self.logging_in.lock())
            .await
            .map_err(|_| Status::deadline_exceeded("the login timed out"))?;
        if *self.token.read() != rejected {
            return Ok(());
        }
        let message = proto::AuthenticateRequest {
            name: login.user.clone(),
            password: login.password.clone(),
        };
        let response: proto::AuthenticateResponse =
            self.call_once(proto::AUTHENTICATE, message).await?;
        let token = response
            .token
            .parse()
            .map_err(|_| Status::unauthenticated("the server returned a malformed auth token"))?;
        *self.token.write() = Some(token);
        self.is_token_expired.store(false, Ordering::Release);
        Ok(())
    }

    async fn call_once<Q, A>(&self, path: &'static str, message: Q) -> Result<A, Status>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let (index, mut grpc) = self.grpc();
        let call = async {
            ready(&mut grpc).await?;
            let codec = ProstCodec::<Q, A>::default();
            let mut request = self.request(message);
            if path == proto::AUTHENTICATE {
                // Some versions of etcd reject a login that carries an expired token.
                request.metadata_mut().remove("token");
            }
            grpc.unary(request, PathAndQuery::from_static(path), codec)
                .await
        };
        let response = self.with_deadline(self.deadline, index, call).await;
        response.map(tonic::Response::into_inner)
    }

    /// Runs a call with a deadline, and fails over if the endpoint is unavailable.
    async fn with_deadline<T>(
        &self,
        deadline: Duration,
        index: usize,
        call: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let response = tokio::time::timeout(deadline, call)
            .await
            .unwrap_or_else(|_| Err(Status::deadline_exceeded("the request timed out")));
        match &response {
            Err(status) if is_unavailable(status) => self.fail_over(index),
            _ => *self.last_response.lock() = Instant::now(),
        }
        response
    }

    fn grpc(&self) -> (usize, Grpc<Channel>) {
        let index = *self.current.borrow();
        let grpc = Grpc::new(self.channels.read()[index].clone())
            .max_decoding_message_size(MAX_RESPONSE_BYTES);
        (index, grpc)
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        let metadata = request.metadata_mut();
        // With this header, a member that has no leader returns an error instead of blocking.
        metadata.insert("hasleader", MetadataValue::from_static("true"));
        if let Some(token) = &*self.token.read() {
            metadata.insert("token", token.clone());
        }
        request
    }
}

async fn ready(grpc: &mut Grpc<Channel>) -> Result<(), Status> {
    grpc.ready()
        .await
        .map_err(|error| Status::unavailable(error.to_string()))
}

/// Returns whether the error means that the member is unavailable, as opposed to a rejected request.
fn is_unavailable(status: &Status) -> bool {
    let has_the_code = matches!(
        status.code(),
        Code::Unavailable | Code::Unknown | Code::DeadlineExceeded | Code::Cancelled
    );
    has_the_code && !is_overloaded(status) && !is_token_rejected(status)
}

/// etcd sends this error with the code Unknown, so only its text identifies it.
fn is_overloaded(status: &Status) -> bool {
    status.message().contains("too many requests")
}

/// Returns whether a new login would help. A JWT is outdated by any change of users or roles, which etcd words in two ways.
fn is_token_rejected(status: &Status) -> bool {
    let texts = [
        "revision of auth store is old",
        "revision in header is old",
        "user name is empty",
        "invalid auth token",
    ];
    status.code() == Code::Unauthenticated
        || texts.iter().any(|text| status.message().contains(text))
}

fn channels(options: &EtcdOptions) -> Result<Vec<Channel>, EngineError> {
    let endpoints = options.endpoints.iter();
    endpoints
        .map(|endpoint| channel(endpoint, options))
        .collect()
}

fn channel(address: &str, options: &EtcdOptions) -> Result<Channel, EngineError> {
    let failed = |error: &dyn std::error::Error| {
        let cause = error.source().map(ToString::to_string);
        EngineError::failed(format!(
            "{address}: {error}{}",
            cause.map_or_else(String::new, |cause| format!(": {cause}"))
        ))
    };
    let mut endpoint = Endpoint::from_shared(address.to_owned())
        .map_err(|error| failed(&error))?
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_nodelay(true)
        .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
        .keep_alive_while_idle(true);
    if address.starts_with("https://") {
        let mut tls = ClientTlsConfig::new();
        tls = match &options.ca {
            Some(ca) => tls.ca_certificate(Certificate::from_pem(ca)),
            None => tls.with_native_roots(),
        };
        if let Some((certificate, key)) = &options.identity {
            tls = tls.identity(Identity::from_pem(certificate, key));
        }
        endpoint = endpoint.tls_config(tls).map_err(|error| failed(&error))?;
    }
    Ok(endpoint.connect_lazy())
}

/// Converts a gRPC status into an [`EngineError`]. Only the message text distinguishes some of etcd's errors.
pub(crate) fn engine_error(status: &Status) -> EngineError {
    match (status.code(), status.message()) {
        _ if is_overloaded(status) => EngineError::Busy,
        // etcd itself rejects a request slightly over its limit, and its gRPC layer rejects a larger one. etcd's flags set both.
        (_, text) if text.contains("request is too large") || text.contains("larger than max") => {
            EngineError::TooLarge(format!("etcd: {text}").into())
        }
        (_, "") => EngineError::failed(format!("etcd: {:?}", status.code())),
        (_, text) => EngineError::failed(format!("etcd: {text}")),
    }
}

/// Returns whether etcd rejected a write because its storage quota is exceeded.
pub(crate) fn is_quota_exceeded(status: &Status) -> bool {
    status.code() == Code::ResourceExhausted && status.message().contains("space exceeded")
}

/// Returns whether the requested revision has been compacted.
pub(crate) fn is_compacted(status: &Status) -> bool {
    status.code() == Code::OutOfRange && status.message().contains("compacted")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_classified_as_they_arrive_on_the_wire() {
        let overloaded = Status::unknown("etcdserver: too many requests");
        assert!(
            matches!(engine_error(&overloaded), EngineError::Busy) && !is_unavailable(&overloaded)
        );
        assert!(is_unavailable(&Status::unknown("transport error")));
        for rejected in [
            Status::invalid_argument("etcdserver: revision of auth store is old"),
            Status::unknown("auth: revision in header is old"),
            Status::invalid_argument("etcdserver: user name is empty"),
        ] {
            assert!(
                is_token_rejected(&rejected) && !is_unavailable(&rejected),
                "{rejected}"
            );
        }
    }
}
