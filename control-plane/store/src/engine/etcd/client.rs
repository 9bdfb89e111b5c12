//! Calls to etcd: several endpoints of which one is used until it fails, TLS, a user, a deadline for each call.

use std::time::Duration;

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
    EtcdOptions, Login, proto,
    proto::{WatchCreate, WatchRequest, WatchResponse},
};
use crate::engine::EngineError;

const CONNECT: Duration = Duration::from_secs(3);
/// etcd closes connections that are asked more often than every 5 s whether they are alive.
const KEEP_ALIVE: Duration = Duration::from_secs(10);
const KEEP_ALIVE_ANSWER: Duration = Duration::from_secs(5);
/// For what etcd answers out of its memory: a member that takes longer is left for another one. A lease lasts until that one
/// has renewed it.
const AT_ONCE: Duration = Duration::from_secs(1);
/// Before the next member is asked the same.
const AGAIN: Duration = Duration::from_millis(100);
/// A page of objects, or a thousand changes that a watch catches up with.
const MAX_ANSWER: usize = 256 << 20;

/// See the [module](self).
pub struct Client {
    channels: Vec<Channel>,
    /// The one that is used.
    current: watch::Sender<usize>,
    login: Option<Login>,
    token: RwLock<Option<MetadataValue<Ascii>>>,
    deadline: Duration,
    /// When a call was last answered.
    heard: Mutex<Instant>,
}

/// The responses of a watch. It ends when its endpoint is left: one that is cut off would be silent for long.
pub struct Responses<'a> {
    client: &'a Client,
    index: usize,
    stream: Streaming<WatchResponse>,
}

impl Responses<'_> {
    /// The next one; `Err` when there will be none.
    pub async fn next(&mut self) -> Result<WatchResponse, Status> {
        let mut current = self.client.current.subscribe();
        let response = tokio::select! {
            response = self.stream.message() => response,
            _ = current.wait_for(|current| *current != self.index) => {
                return Err(Status::unavailable("its member does not answer, and another one is asked"));
            }
        };
        let response = response
            .and_then(|response| response.ok_or_else(|| Status::unavailable("etcd ended it")));
        if response.is_err() {
            self.leave();
        }
        response
    }

    /// The next call, and the next watch, go to another endpoint.
    pub fn leave(&self) {
        self.client.leave(self.index);
    }
}

impl Client {
    /// Checks the options; connects with the first call. Must be called in a tokio runtime.
    pub fn new(options: &EtcdOptions) -> Result<Self, EngineError> {
        if options.endpoints.is_empty() {
            return Err(EngineError::failed("no endpoint is given"));
        }
        let channels = options
            .endpoints
            .iter()
            .map(|endpoint| channel(endpoint, options))
            .collect::<Result<_, _>>()?;
        Ok(Self {
            channels,
            // Replicas spread over the members.
            current: watch::Sender::new(rand::random_range(0..options.endpoints.len())),
            login: options.login.clone(),
            token: RwLock::default(),
            deadline: options.deadline,
            heard: Mutex::new(Instant::now()),
        })
    }

    /// One call. It is made again only where etcd is known to have refused it: for want of a valid token.
    pub async fn call<Q, A>(&self, path: &'static str, question: Q) -> Result<A, Status>
    where
        Q: Message + Clone + 'static,
        A: Message + Default + 'static,
    {
        if self.login.is_some() && self.token.read().is_none() {
            self.authenticate().await?;
        }
        match self.once(path, question.clone()).await {
            Err(status) if self.login.is_some() && is_token_refused(&status) => {
                self.authenticate().await?;
                self.once(path, question).await
            }
            answer => answer,
        }
    }

    /// A call that does no harm when it is made twice, and that has nobody behind it who would try again: it goes from member to
    /// member for three deadlines, which outlast one that is silent and an election.
    pub async fn insist<Q, A>(&self, path: &'static str, question: Q) -> Result<A, Status>
    where
        Q: Message + Clone + 'static,
        A: Message + Default + 'static,
    {
        let end = Instant::now() + self.deadline * 3;
        loop {
            match self.call(path, question.clone()).await {
                Err(status) if is_away(&status) && Instant::now() < end => {
                    tokio::time::sleep(AGAIN).await;
                }
                answer => return answer,
            }
        }
    }

    /// Opens a watch: its responses until it breaks.
    pub async fn watch(&self, create: WatchCreate) -> Result<Responses<'_>, Status> {
        if self.login.is_some() && self.token.read().is_none() {
            self.authenticate().await?;
        }
        let (index, mut grpc) = self.grpc();
        let create = WatchRequest {
            create: Some(create),
        };
        // The stream of requests stays open: its end would end the watch.
        let requests = futures::stream::iter([create]).chain(futures::stream::pending());
        let open = async {
            ready(&mut grpc).await?;
            let codec = ProstCodec::<WatchRequest, WatchResponse>::default();
            let path = PathAndQuery::from_static(proto::WATCH);
            grpc.streaming(self.request(requests), path, codec).await
        };
        let opened = self.within(AT_ONCE, index, open).await;
        if opened.as_ref().is_err_and(is_token_refused) {
            self.forget_token();
        }
        Ok(Responses {
            client: self,
            index,
            stream: opened?.into_inner(),
        })
    }

    /// Renews a lease once: how it stands.
    pub async fn keep_alive(&self, lease: i64) -> Result<proto::Lease, Status> {
        let (index, mut grpc) = self.grpc();
        let requests = futures::stream::iter([proto::OfLease { id: lease }]);
        // An open stream of requests: etcd answers before it looks whether there are more.
        let requests = requests.chain(futures::stream::pending());
        let renew = async {
            ready(&mut grpc).await?;
            let codec = ProstCodec::<proto::OfLease, proto::Lease>::default();
            let path = PathAndQuery::from_static(proto::KEEP_ALIVE);
            let answers = grpc.streaming(self.request(requests), path, codec).await?;
            answers.into_inner().message().await
        };
        let answer = self.within(AT_ONCE, index, renew).await?;
        answer.ok_or_else(|| Status::unavailable("etcd did not say how the lease stands"))
    }

    /// How long ago a call was last answered, be it with a refusal.
    pub fn silence(&self) -> Duration {
        self.heard.lock().elapsed()
    }

    /// The next call asks for a token first.
    pub fn forget_token(&self) {
        *self.token.write() = None;
    }

    /// Goes on with the next endpoint.
    fn leave(&self, index: usize) {
        let next = (index + 1) % self.channels.len();
        self.current.send_if_modified(|current| {
            // Whoever fails at the same endpoint at the same time leaves it once.
            let is_left = *current == index && next != index;
            if is_left {
                *current = next;
            }
            is_left
        });
    }

    async fn authenticate(&self) -> Result<(), Status> {
        let Some(login) = &self.login else {
            return Ok(());
        };
        let question = proto::AuthenticateRequest {
            name: login.user.clone(),
            password: login.password.clone(),
        };
        *self.token.write() = None;
        let answer: proto::AuthenticateResponse = self.once(proto::AUTHENTICATE, question).await?;
        let token = answer
            .token
            .parse()
            .map_err(|_| Status::unauthenticated("etcd gave a token that is none"))?;
        *self.token.write() = Some(token);
        Ok(())
    }

    async fn once<Q, A>(&self, path: &'static str, question: Q) -> Result<A, Status>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let (index, mut grpc) = self.grpc();
        let call = async {
            ready(&mut grpc).await?;
            let codec = ProstCodec::<Q, A>::default();
            let path = PathAndQuery::from_static(path);
            grpc.unary(self.request(question), path, codec).await
        };
        let answer = self.within(self.deadline, index, call).await;
        answer.map(tonic::Response::into_inner)
    }

    /// Waits for no longer than a deadline; an endpoint that fails is left.
    async fn within<T>(
        &self,
        deadline: Duration,
        index: usize,
        call: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let answer = tokio::time::timeout(deadline, call)
            .await
            .unwrap_or_else(|_| Err(Status::deadline_exceeded("etcd did not answer in time")));
        match &answer {
            Err(status) if is_away(status) => self.leave(index),
            _ => *self.heard.lock() = Instant::now(),
        }
        answer
    }

    fn grpc(&self) -> (usize, Grpc<Channel>) {
        let index = *self.current.borrow();
        let grpc = Grpc::new(self.channels[index].clone()).max_decoding_message_size(MAX_ANSWER);
        (index, grpc)
    }

    fn request<T>(&self, question: T) -> Request<T> {
        let mut request = Request::new(question);
        let metadata = request.metadata_mut();
        // A member without a leader says so, instead of waiting for one.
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

/// Whether the member failed, and not the question.
fn is_away(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::Unavailable | Code::Unknown | Code::DeadlineExceeded | Code::Cancelled
    )
}

fn is_token_refused(status: &Status) -> bool {
    // "auth: revision in header is old" comes as InvalidArgument.
    status.code() == Code::Unauthenticated || status.message().contains("revision in header is old")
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
        .connect_timeout(CONNECT)
        .tcp_nodelay(true)
        .http2_keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE_ANSWER)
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

/// What a refusal means to the store. etcd tells its errors apart by their texts.
pub fn refusal(status: &Status) -> EngineError {
    match (status.code(), status.message()) {
        (Code::ResourceExhausted, text) if text.contains("too many requests") => EngineError::Busy,
        // A little above its limit etcd refuses it itself, far above its gRPC does. Both limits are etcd's flags.
        (_, text) if text.contains("request is too large") || text.contains("larger than max") => {
            EngineError::TooLarge(format!("etcd: {text}").into())
        }
        (_, "") => EngineError::failed(format!("etcd: {:?}", status.code())),
        (_, text) => EngineError::failed(format!("etcd: {text}")),
    }
}

/// Whether etcd has no room for what was to be written.
pub fn is_full(status: &Status) -> bool {
    status.code() == Code::ResourceExhausted && status.message().contains("space exceeded")
}

/// Whether what was asked for is compacted away.
pub fn is_compacted(status: &Status) -> bool {
    status.code() == Code::OutOfRange && status.message().contains("compacted")
}
