//! The tunnels that agents open to this replica when it asks. [`evenkeel_shared::proxy`] has the protocol.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use evenkeel_api::{
    Server, loopback::Client, request::query::Query, server::relay::RelayRequest,
    status::StatusError,
};
use evenkeel_control_plane_common::admin_route::internal;
use evenkeel_member::{
    client::error_chain,
    proxy::stream::{self, ProxyBody},
};
use evenkeel_shared::{
    identity::agent_cluster,
    proxy::{DIAL_ANNOTATION, MAX_TUNNEL_STREAMS, TUNNEL_PROTOCOL, UPGRADE_HEADER},
    well_known::CONTROL_PLANE_MANAGER,
};
use http::{HeaderValue, Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;
use serde_json::json;
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};
use tokio_util::io::StreamReader;

use super::{
    Outcome,
    peers::{self, Peers},
};

/// How long a request waits for an agent to dial, and how long if the agent has just failed to.
const DIAL_TIMEOUT: Duration = Duration::from_secs(5);
const SHORT_DIAL_TIMEOUT: Duration = Duration::from_millis(500);
const FAILURE_MEMORY: Duration = Duration::from_secs(40);
/// The call is repeated, because that of another replica may overwrite it.
const CALL_INTERVAL: Duration = Duration::from_secs(1);
/// A tunnel is closed when it was unused for between one and two such periods.
const IDLE_PERIOD: Duration = Duration::from_mins(1);
const PING_INTERVAL: Duration = Duration::from_secs(10);
/// What is buffered for a client that does not read. It limits a stream to 10 MB/s at a round trip of 50 ms.
const STREAM_WINDOW: u32 = 512 << 10;
/// The pieces in which kube-apiserver copies a stream.
const MAX_FRAME_BYTES: u32 = 32 << 10;
const BUFFER_BYTES: usize = 64 << 10;

/// An open tunnel. Each of its streams holds a reference.
struct Tunnel {
    sender: http2::SendRequest<ProxyBody>,
    was_used: AtomicBool,
}

/// The state of one cluster.
#[derive(Default)]
struct Slot {
    tunnel: watch::Sender<Option<Arc<Tunnel>>>,
    called_at: Mutex<Option<Instant>>,
    failed_at: Mutex<Option<Instant>>,
}

pub(crate) struct Tunnels {
    peers: Peers,
    slots: Mutex<HashMap<String, Arc<Slot>>>,
    gauge: Gauge,
}

impl Tunnels {
    pub(crate) fn new(peers: Peers, gauge: Gauge) -> Self {
        Self {
            peers,
            slots: Mutex::default(),
            gauge,
        }
    }

    fn slot(&self, cluster: &str) -> Arc<Slot> {
        Arc::clone(self.slots.lock().entry(cluster.to_owned()).or_default())
    }

    /// Sends a request through a cluster's tunnel. An error completes the sentence "the agent …".
    pub(crate) async fn send(
        &self,
        server: &Arc<Server>,
        cluster: &str,
        mut request: Request<ProxyBody>,
    ) -> Result<Response<ProxyBody>, String> {
        let tunnel = self.open(server, cluster).await?;
        tunnel.was_used.store(true, Ordering::Relaxed);
        *request.uri_mut() = format!("https://member{}", request.uri())
            .parse()
            .map_err(|error| format!("cannot be sent this path: {error}"))?;
        let response = tunnel.sender.clone().send_request(request).await;
        let response =
            response.map_err(|error| format!("is unreachable: {}", error_chain(&error)))?;
        Ok(response.map(|body| stream::holding(stream::boxed(body), tunnel)))
    }

    async fn open(&self, server: &Arc<Server>, cluster: &str) -> Result<Arc<Tunnel>, String> {
        let slot = self.slot(cluster);
        let has_failed = slot
            .failed_at
            .lock()
            .is_some_and(|at| at.elapsed() < FAILURE_MEMORY);
        let deadline = Instant::now()
            + if has_failed {
                SHORT_DIAL_TIMEOUT
            } else {
                DIAL_TIMEOUT
            };
        let mut changes = slot.tunnel.subscribe();
        loop {
            if let Some(tunnel) = changes.borrow_and_update().clone() {
                return Ok(tunnel);
            }
            let now = Instant::now();
            if now >= deadline {
                if !has_failed {
                    *slot.failed_at.lock() = Some(now);
                }
                return Err("is unreachable: it was asked for a connection and has not opened one; if it runs, its log says why".to_owned());
            }
            let is_due = {
                let mut called_at = slot.called_at.lock();
                called_at.take_if(|at| now - *at >= CALL_INTERVAL);
                *called_at.get_or_insert(now) == now
            };
            if is_due {
                self.call(server, cluster).await.map_err(|error| {
                    format!("could not be asked for a connection: {}", error.message)
                })?;
            }
            let _ = timeout(SHORT_DIAL_TIMEOUT, changes.changed()).await;
        }
    }

    async fn call(&self, server: &Arc<Server>, cluster: &str) -> Result<(), StatusError> {
        let kind = server
            .registry()
            .table()
            .find_kind("cluster.karmada.io", "Cluster")
            .cloned()
            .ok_or_else(StatusError::unknown_path)?;
        let call = format!("{}.{}", self.peers.replica, rand::random::<u32>());
        let patch = json!({"metadata": {"annotations": {DIAL_ANNOTATION: call}}});
        let client = Client::new(
            Arc::clone(server),
            evenkeel_control_plane_identity::auth::controller_user(),
        );
        match client
            .patch_merge(&kind, None, cluster, None, &patch, CONTROL_PLANE_MANAGER)
            .await
        {
            Err(failure)
                if !failure.code.is_server_error()
                    || !client.annotate_in_memory(&kind, cluster, (DIAL_ANNOTATION, &call)) =>
            {
                Err(failure)
            }
            _ => Ok(()),
        }
    }

    /// Takes the connection of an agent, or passes it on to the replica that asked for it.
    pub(crate) async fn accept(&self, call: RelayRequest) -> Outcome {
        let RelayRequest {
            user,
            attributes,
            request,
            ..
        } = call;
        let cluster = attributes.name;
        let is_agent = agent_cluster(&user.name, &user.groups) == Some(&cluster);
        if !is_agent && !peers::is_replica(&user) {
            return Err(StatusError::forbidden(
                &attributes.group,
                "clusters",
                &cluster,
                "only the cluster's agent may open a tunnel",
            ));
        }
        if request
            .headers()
            .get(UPGRADE_HEADER)
            .is_none_or(|protocol| protocol != TUNNEL_PROTOCOL)
        {
            return Err(StatusError::bad_request(format!(
                "a tunnel needs the header Upgrade: {TUNNEL_PROTOCOL}"
            )));
        }
        let query = Query::parse(request.uri().query().unwrap_or_default());
        let replica = query.text("replica");
        if replica != &*self.peers.replica {
            // A replica that has restarted at the same address has another name, and must not pass the connection to itself.
            if !is_agent {
                return Err(super::unavailable(
                    "the replica that asked for the connection is gone".to_owned(),
                ));
            }
            return self
                .peers
                .pass_on(&cluster, replica, request.into_body())
                .await;
        }
        let (writer, written) = tokio::io::duplex(BUFFER_BYTES);
        let reader = StreamReader::new(request.into_body().into_data_stream());
        let (sender, connection) = http2::Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .initial_stream_window_size(STREAM_WINDOW)
            .max_frame_size(MAX_FRAME_BYTES)
            // Stalled streams must not use up the window of the others.
            .initial_connection_window_size(STREAM_WINDOW * MAX_TUNNEL_STREAMS)
            .max_send_buf_size(BUFFER_BYTES)
            .keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_INTERVAL)
            .keep_alive_while_idle(true)
            .handshake(TokioIo::new(tokio::io::join(reader, writer)))
            .await
            .map_err(internal)?;
        let slot = self.slot(&cluster);
        let tunnel = Arc::new(Tunnel {
            sender,
            was_used: AtomicBool::new(true),
        });
        if !slot
            .tunnel
            .send_if_modified(|open| open.is_none() && open.replace(tunnel).is_none())
        {
            return Err(StatusError::new(
                StatusCode::CONFLICT,
                "Conflict",
                "this replica has a tunnel to the cluster",
            ));
        }
        (*slot.called_at.lock(), *slot.failed_at.lock()) = (None, None);
        let gauge = self.gauge.clone();
        gauge.inc();
        tokio::spawn(async move {
            tokio::select! {
                ended = connection => {
                    tracing::debug!(cluster, error = ?ended.err(), "a tunnel was closed");
                    slot.tunnel.send_replace(None);
                }
                () = close_when_idle(&slot) => {}
            }
            gauge.dec();
        });
        let mut response = Response::new(stream::read_from(written));
        response
            .headers_mut()
            .insert(UPGRADE_HEADER, HeaderValue::from_static(TUNNEL_PROTOCOL));
        Ok(response)
    }
}

async fn close_when_idle(slot: &Slot) {
    let is_idle = |tunnel: &mut Arc<Tunnel>| {
        Arc::strong_count(tunnel) == 1 && !tunnel.was_used.swap(false, Ordering::Relaxed)
    };
    loop {
        tokio::time::sleep(IDLE_PERIOD).await;
        if slot
            .tunnel
            .send_if_modified(|open| open.take_if(is_idle).is_some())
        {
            return;
        }
    }
}
