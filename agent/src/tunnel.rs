//! Opens a tunnel whenever the control plane asks for one, and serves the cluster proxy in it. [`evenkeel_shared::proxy`] has the
//! protocol.

use std::{convert::Infallible, sync::Arc, time::Duration};

use evenkeel_member::{
    client::error_chain,
    proxy::{
        MemberProxy,
        stream::{self, BoxError},
    },
    status::watchers::ClusterState,
};
use evenkeel_shared::proxy::{DIAL_ANNOTATION, MAX_TUNNEL_STREAMS, TUNNEL_PROTOCOL, tunnel_path};
use http::{HeaderValue, Request, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use hyper::{body::Incoming, server::conn::http2, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use tokio::{sync::watch, task::JoinSet};

use crate::{CONTROL_PLANE_TIMEOUT, annotations::annotation, transport::Channel};

/// The limit of open tunnels. Each replica of the control plane needs one.
const MAX_TUNNELS: usize = 16;
/// What is buffered for one stream, towards the member and towards the control plane.
const STREAM_WINDOW: u32 = 128 << 10;
const SEND_BUFFER: usize = 128 << 10;
const PING_INTERVAL: Duration = Duration::from_secs(10);

/// Answers the control plane's calls until the task is aborted, which closes all tunnels.
pub(crate) async fn run(
    channel: Channel,
    proxy: Arc<MemberProxy>,
    mut state: watch::Receiver<ClusterState>,
) {
    let mut cluster = Arc::clone(&state.borrow().cluster);
    let mut tunnels = JoinSet::new();
    while state.changed().await.is_ok() {
        let before = std::mem::replace(&mut cluster, Arc::clone(&state.borrow().cluster));
        let call = annotation(&cluster, DIAL_ANNOTATION);
        while tunnels.try_join_next().is_some() {}
        if let Some((replica, _)) = call.split_once('.')
            && call != annotation(&before, DIAL_ANNOTATION)
            && tunnels.len() < MAX_TUNNELS
        {
            let (channel, proxy, path) = (
                channel.clone(),
                Arc::clone(&proxy),
                tunnel_path(cluster.name(), replica),
            );
            tunnels.spawn(async move {
                if let Err(error) = serve(&channel, proxy, &path).await {
                    tracing::warn!(
                        error = error_chain(error.as_ref()),
                        "failed to open a tunnel for the cluster proxy"
                    );
                }
            });
        }
    }
}

async fn serve(channel: &Channel, proxy: Arc<MemberProxy>, path: &str) -> Result<(), BoxError> {
    let mut request = Request::get(path).body(kube::client::Body::empty())?;
    stream::ask_for_upgrade(&mut request, HeaderValue::from_static(TUNNEL_PROTOCOL));
    let response =
        tokio::time::timeout(CONTROL_PLANE_TIMEOUT, channel.send_separately(request)).await??;
    match response.status() {
        StatusCode::SWITCHING_PROTOCOLS => {}
        // The replica called twice, and has its tunnel.
        StatusCode::CONFLICT => return Ok(()),
        code => {
            let body = Limited::new(response.into_body(), 4096)
                .collect()
                .await?
                .to_bytes();
            return Err(format!("{code}: {}", String::from_utf8_lossy(&body)).into());
        }
    }
    let service = service_fn(move |request: Request<Incoming>| {
        let proxy = Arc::clone(&proxy);
        async move { Ok::<_, Infallible>(proxy.forward(request.map(stream::boxed)).await) }
    });
    let connection = hyper::upgrade::on(response).await?;
    let served = http2::Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .max_concurrent_streams(MAX_TUNNEL_STREAMS)
        .max_header_list_size(256 << 10)
        .initial_stream_window_size(STREAM_WINDOW)
        // Stalled streams must not use up the window of the others.
        .initial_connection_window_size(STREAM_WINDOW * MAX_TUNNEL_STREAMS)
        .max_send_buf_size(SEND_BUFFER)
        .keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_INTERVAL)
        .serve_connection(connection, service)
        .await;
    tracing::debug!(error = ?served.err(), "a tunnel was closed");
    Ok(())
}
