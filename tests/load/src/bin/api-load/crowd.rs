//! Closed-loop load clients: each sends its next request when it has received the previous response.

use std::{fmt, num::NonZeroUsize, sync::Arc, time::Duration};

use bytes::Bytes;
use evenkeel_tests::{
    fleet::{
        gauge::{Gauge, ResourceUsage},
        latency::Summary,
    },
    harness::ControlPlane,
    targets::LoadError,
    wire::Connection,
};
use http::Method;
use http_body_util::BodyExt as _;
use tokio::{task::JoinSet, time::Instant};

/// Timeout of one request, including the response body.
const REQUEST_TIMEOUT: Duration = Duration::from_mins(1);

#[derive(Clone, Copy, clap::Args)]
#[group(skip)]
pub struct Flags {
    /// Number of concurrent clients, each with its own connection.
    #[arg(long, default_value = "64")]
    pub clients: NonZeroUsize,
    /// Duration of the measurement.
    #[arg(long, default_value = "20s", value_parser = humantime::parse_duration)]
    pub duration: Duration,
}

pub struct Request {
    pub method: Method,
    pub path: String,
    pub content_type: &'static str,
    pub body: Bytes,
}

impl Request {
    pub fn get(path: String) -> Self {
        Self {
            method: Method::GET,
            path,
            content_type: "",
            body: Bytes::new(),
        }
    }

    /// Sends the request and returns the body's size. The body is discarded, because buffering a list costs more than serving it.
    async fn send(self, connection: &mut Connection) -> Result<usize, LoadError> {
        let path = &self.path;
        let response = connection
            .open(self.method, path, self.content_type, self.body)
            .await?;
        let (code, mut body, mut bytes) = (response.status(), response.into_body(), 0);
        if !code.is_success() {
            let text = body.collect().await?.to_bytes();
            return Err(format!("{path}: {}", String::from_utf8_lossy(&text)).into());
        }
        while let Some(frame) = body.frame().await {
            bytes += frame?.data_ref().map_or(0, Bytes::len);
        }
        Ok(bytes)
    }
}

/// Latencies, throughput and control plane resource usage of one run.
pub struct RunStats {
    pub latencies: Summary,
    seconds: f64,
    /// Total size of all response bodies.
    bytes: usize,
    cost: ResourceUsage,
}

/// Sends the requests that `next(client index, requests sent so far)` builds, until the duration ends or `next` returns `None`.
///
/// # Errors
/// Returns the error of the first request that fails.
pub async fn run(
    control_plane: &mut ControlPlane,
    flags: Flags,
    next: impl Fn(usize, usize) -> Option<Request> + Send + Sync + 'static,
) -> Result<RunStats, LoadError> {
    let mut connections = Vec::new();
    for _ in 0..flags.clients.get() {
        connections.push(control_plane.admin_endpoint().connect_wide().await?);
    }
    let (next, mut clients) = (Arc::new(next), JoinSet::new());
    let (gauge, start) = (Gauge::start(control_plane.process().pid()), Instant::now());
    for (client, mut connection) in connections.into_iter().enumerate() {
        let next = Arc::clone(&next);
        clients.spawn(async move {
            let (mut samples, mut bytes) = (Vec::new(), 0);
            while start.elapsed() < flags.duration
                && let Some(request) = next(client, samples.len())
            {
                let sent = Instant::now();
                bytes +=
                    tokio::time::timeout(REQUEST_TIMEOUT, request.send(&mut connection)).await??;
                samples.push(sent.elapsed());
            }
            Ok::<_, LoadError>((samples, bytes))
        });
    }
    let (mut samples, mut bytes) = (Vec::new(), 0);
    while let Some(done) = clients.join_next().await {
        let (some, more) = done??;
        samples.extend(some);
        bytes += more;
    }
    Ok(RunStats {
        seconds: start.elapsed().as_secs_f64(),
        cost: gauge.read(),
        latencies: Summary::of(&mut samples),
        bytes,
    })
}

impl fmt::Display for RunStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rate = self.latencies.count as f64 / self.seconds;
        let megabytes = self.bytes as f64 / 1e6 / self.seconds;
        writeln!(f, "{rate:.0}/s, {megabytes:.0} MB/s; {}", self.latencies)?;
        let each = self.cost.cores * 1e6 / rate;
        write!(
            f,
            "  control plane: {}, {each:.0} µs per request",
            self.cost
        )
    }
}
