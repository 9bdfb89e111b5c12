//! A simulated agent that only sends an agent's requests: registration, two watches, lease renewals and status writes.

use std::{pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use evenkeel_agent::{CONTROL_PLANE_TIMEOUT, FailoverReason, StatusPacer};
use futures::future::{Fuse, FusedFuture as _, FutureExt as _};
use http::{Method, StatusCode};
use http_body_util::BodyExt;
use serde::{Deserialize, Serialize};
use serde_json::value::to_raw_value;
use tokio::{sync::watch, time::Instant};

use super::{endpoint::ServerSelector, objects, work_reports};
use crate::{
    clock,
    wire::{Connection, WireError, WireResponse},
};

/// The periodic requests that simulated agents send.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Profile {
    /// Lease renewals only.
    #[default]
    Quiet,
    /// Lease renewals, and with each of them a write of the changed resource summary. Every thirtieth write has the whole 7 kB status.
    Busy,
    /// Lease renewals, and one status for each new Work.
    Reporting,
}

/// The phase of a load test.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    Ramp,
    /// Latencies and errors are recorded.
    Measure,
    /// A fault is injected. Only the time that agents need to reconnect is recorded.
    Trouble,
    Over,
}

/// The settings that all simulated agents share.
pub struct Fleet {
    pub profile: Profile,
    pub interval: Duration,
    pub stage: watch::Receiver<Stage>,
}

/// The statistics of one or more simulated agents.
#[derive(Default, Serialize, Deserialize)]
pub struct AgentStats {
    pub registered: usize,
    pub renewals: Vec<Duration>,
    pub statuses: Vec<Duration>,
    /// Times from the loss of a server to the next successful renewal, during [`Stage::Trouble`].
    pub away: Vec<Duration>,
    /// Requests that failed or were rejected during registration or the measurement. `first_error` is the first one's reason.
    pub errors: usize,
    pub first_error: Option<String>,
    pub reconnects: usize,
}

impl AgentStats {
    /// Merges the statistics of other agents into these.
    pub fn extend(&mut self, mut other: Self) {
        self.registered += other.registered;
        self.renewals.append(&mut other.renewals);
        self.statuses.append(&mut other.statuses);
        self.away.append(&mut other.away);
        self.errors += other.errors;
        self.first_error = self.first_error.take().or(other.first_error);
        self.reconnects += other.reconnects;
    }
}

/// The real agent writes its whole status every five minutes.
const ROUNDS_PER_FULL_STATUS: u64 = 30;
/// Range of the retry delay: in seconds for a rejected renewal on the same server, and in intervals for a registration.
const RETRY_DELAY: std::ops::Range<f64> = 0.5..2.0;

/// Runs a simulated agent until [`Stage::Over`]. `phase` is the offset of its requests within each interval.
pub async fn run_simulated_agent(
    fleet: Arc<Fleet>,
    mut selector: ServerSelector,
    name: String,
    index: usize,
    phase: Duration,
) -> AgentStats {
    let mut stage = fleet.stage.clone();
    let ended = async move {
        // The sender normally outlives the fleet. If it is dropped, the run is over too.
        let _ = stage.wait_for(|stage| *stage == Stage::Over).await;
    };
    tokio::pin!(ended);
    let mut agent = SimulatedAgent {
        pacer: StatusPacer::new(fleet.interval),
        fleet,
        name,
        index,
        since: clock::now(),
        next: Instant::now() + phase,
        round: 0,
        has_connected: false,
        has_reported: false,
        lost: None,
        stats: AgentStats::default(),
    };
    loop {
        let delay = tokio::select! {
            () = &mut ended => return agent.stats,
            delay = session(&mut selector, &mut agent) => delay,
        };
        tokio::select! {
            () = &mut ended => return agent.stats,
            () = tokio::time::sleep(delay) => {}
        }
    }
}

/// Runs one connection until it ends. Returns the delay before the next connection attempt.
async fn session(selector: &mut ServerSelector, agent: &mut SimulatedAgent) -> Duration {
    let mut connection = match selector.connect().await {
        Ok(connection) => connection,
        Err(error) => {
            return agent.handle_disconnect(
                selector,
                FailoverReason::Unreachable,
                &error.to_string(),
            );
        }
    };
    match agent.run_connection(selector, &mut connection).await {
        Ok(delay) => delay,
        Err(error) => {
            agent.handle_disconnect(selector, FailoverReason::ConnectionLost, &error.to_string())
        }
    }
}

/// The state and statistics of one simulated agent.
struct SimulatedAgent {
    fleet: Arc<Fleet>,
    name: String,
    index: usize,
    since: jiff::Timestamp,
    next: Instant,
    round: u64,
    pacer: StatusPacer,
    /// Whether the agent has been connected to a server before.
    has_connected: bool,
    /// Whether a status write has succeeded.
    has_reported: bool,
    /// When the agent lost its server, if no renewal has succeeded since.
    lost: Option<Instant>,
    stats: AgentStats,
}

impl SimulatedAgent {
    fn record_error(&mut self, reason: &str) {
        if *self.fleet.stage.borrow() == Stage::Measure || self.stats.registered == 0 {
            self.stats.errors += 1;
            self.stats
                .first_error
                .get_or_insert_with(|| reason.to_owned());
        }
    }

    fn handle_disconnect(
        &mut self,
        selector: &mut ServerSelector,
        why: FailoverReason,
        reason: &str,
    ) -> Duration {
        self.record_error(reason);
        self.stats.reconnects += 1;
        self.lost.get_or_insert_with(Instant::now);
        selector.fail_over(why).unwrap_or_default()
    }

    /// Registers, opens the watches and renews the lease. Returns the delay before connecting to another server, or the error
    /// that ended this connection.
    async fn run_connection(
        &mut self,
        selector: &mut ServerSelector,
        connection: &mut Connection,
    ) -> Result<Duration, WireError> {
        let name = &self.name.clone();
        let status = format!("{}/{name}/status", objects::CLUSTERS);
        let lease = format!("{}/{name}", objects::LEASES);
        if self.stats.registered == 0 {
            while let Err(error) =
                register(&mut with_control_deadline(connection), name, self.index).await
            {
                if !matches!(error, WireError::Deadline(_) | WireError::Rejected(_)) {
                    return Err(error);
                }
                self.record_error(&format!("register: {error}"));
                tokio::time::sleep(self.fleet.interval.mul_f64(rand::random_range(RETRY_DELAY)))
                    .await;
            }
            self.stats.registered = 1;
            // A status write that times out must not prevent lease renewals.
            let body = objects::status(self.since, 0);
            let result = self
                .send_patch(connection, "first status", &status, &body)
                .await?;
            self.has_reported = matches!(result, RequestResult::Succeeded(_));
        }
        let works_path =
            format!("/apis/work.karmada.io/v1alpha1/namespaces/karmada-es-{name}/works");
        let works = format!("{works_path}?watch=true&allowWatchBookmarks=true");
        let own = format!(
            "{}?watch=true&allowWatchBookmarks=true&fieldSelector=metadata.name%3D{name}",
            objects::CLUSTERS
        );
        let works = connection
            .open(Method::GET, &works, "", Bytes::new())
            .await?;
        let own = connection.open(Method::GET, &own, "", Bytes::new()).await?;
        let reporter =
            (self.fleet.profile == Profile::Reporting).then(|| with_control_deadline(connection));
        let works = async {
            match reporter {
                Some(reporter) => {
                    work_reports::report(works.into_body(), reporter, &works_path).await
                }
                None => drain(works).await,
            }
        };
        let (mut works, mut own) = (pin!(works), pin!(drain(own)));
        if std::mem::replace(&mut self.has_connected, true) {
            // After a reconnect, renew immediately, because the new server has no heartbeat from this agent.
            self.next = Instant::now();
        }
        loop {
            tokio::select! {
                refused = self.renew_periodically(connection, &lease, &status) => refused?,
                error = &mut works => return Err(error),
                error = &mut own => return Err(error),
                () = selector.wait_for_preferred_server() => return Ok(Duration::ZERO),
            }
            if let Some(delay) = selector.fail_over(FailoverReason::HeartbeatFailed) {
                self.stats.reconnects += 1;
                self.lost.get_or_insert_with(Instant::now);
                return Ok(delay);
            }
            tokio::time::sleep(Duration::from_secs_f64(rand::random_range(RETRY_DELAY))).await;
        }
    }

    /// Renews the lease every interval, until a renewal times out or is rejected with 503.
    async fn renew_periodically(
        &mut self,
        connection: &mut Connection,
        lease: &str,
        status: &str,
    ) -> Result<(), WireError> {
        // Status writes run concurrently, so that they never delay a renewal.
        let mut writing = pin!(Fuse::terminated());
        let mut written_at = Instant::now();
        loop {
            tokio::select! {
                () = tokio::time::sleep_until(self.next) => {}
                (start, answer) = &mut writing => {
                    let told = self.record_response("status", start, answer)?;
                    self.has_reported |= matches!(told, RequestResult::Succeeded(_));
                    self.pacer.record(written_at, matches!(told, RequestResult::Rejected(StatusCode::TOO_MANY_REQUESTS)));
                    if let RequestResult::Succeeded(Some(took)) = told {
                        self.stats.statuses.push(took);
                    }
                    continue;
                }
            }
            let renewal = objects::renewal(clock::now());
            match self
                .send_patch(connection, "renewal", lease, &renewal)
                .await?
            {
                RequestResult::Rejected(StatusCode::SERVICE_UNAVAILABLE)
                | RequestResult::TimedOut => return Ok(()),
                RequestResult::Rejected(_) => {}
                RequestResult::Succeeded(None) => self.record_recovery(),
                RequestResult::Succeeded(Some(took)) => {
                    self.record_recovery();
                    self.stats.renewals.push(took);
                }
            }
            // After a delay of more than one interval, continue from now. Agents do not make up for missed renewals.
            self.next = (self.next + self.fleet.interval).max(Instant::now());
            self.round += 1;
            if ((self.fleet.profile == Profile::Busy && !self.pacer.is_paused())
                || !self.has_reported)
                && writing.is_terminated()
            {
                let is_full = !self.has_reported
                    || (self.round + self.index as u64).is_multiple_of(ROUNDS_PER_FULL_STATUS);
                let body = if is_full {
                    to_raw_value(&objects::status(self.since, self.round))
                } else {
                    to_raw_value(&objects::status_change(self.round))
                };
                let body = body.expect("a status is JSON");
                written_at = Instant::now();
                let (start, mut connection) = (self.start(), with_control_deadline(connection));
                writing.set(async move { (start, connection.patch(status, &body).await) }.fuse());
            }
        }
    }

    fn record_recovery(&mut self) {
        let lost = self.lost.take();
        if let Some(lost) = lost.filter(|_| *self.fleet.stage.borrow() == Stage::Trouble) {
            self.stats.away.push(lost.elapsed());
        }
    }

    /// Sends a patch. A timeout does not close the connection, because HTTP/2 pings detect a dead one.
    async fn send_patch(
        &mut self,
        connection: &mut Connection,
        what: &str,
        path: &str,
        body: &(impl Serialize + Sync),
    ) -> Result<RequestResult, WireError> {
        let start = self.start();
        let response = connection.patch(path, body).await;
        self.record_response(what, start, response)
    }

    /// Returns the current time during the measurement, and `None` otherwise.
    fn start(&self) -> Option<Instant> {
        (*self.fleet.stage.borrow() == Stage::Measure).then(Instant::now)
    }

    fn record_response(
        &mut self,
        what: &str,
        start: Option<Instant>,
        response: Result<WireResponse, WireError>,
    ) -> Result<RequestResult, WireError> {
        match response {
            Err(late @ WireError::Deadline(_)) => {
                self.record_error(&format!("{what}: {late}"));
                Ok(RequestResult::TimedOut)
            }
            Err(error) => Err(error),
            Ok(response) if response.code.is_success() => {
                Ok(RequestResult::Succeeded(start.map(|start| start.elapsed())))
            }
            Ok(response) => {
                let (code, text) = (response.code, response.text());
                self.record_error(&format!("{what}: {code}: {text}"));
                Ok(RequestResult::Rejected(code))
            }
        }
    }
}

/// The result of a request.
enum RequestResult {
    /// The request succeeded. Holds its latency if it was sent during the measurement.
    Succeeded(Option<Duration>),
    Rejected(StatusCode),
    TimedOut,
}

/// Returns a handle to the same connection with the deadline for requests other than renewals.
fn with_control_deadline(connection: &Connection) -> Connection {
    connection
        .share(CONTROL_PLANE_TIMEOUT)
        .expect("agents use only HTTP/2")
}

async fn register(connection: &mut Connection, name: &str, index: usize) -> Result<(), WireError> {
    for (path, body) in [
        (objects::CLUSTERS, objects::cluster(name, index)),
        (objects::LEASES, objects::lease(name, clock::now())),
    ] {
        let response = connection.post(path, &body).await?;
        if response.code == StatusCode::TOO_MANY_REQUESTS {
            return Err(WireError::Rejected(response.code));
        }
        // A conflict is fine: the connection may have broken after an earlier create succeeded.
        if !response.code.is_success() && response.code != StatusCode::CONFLICT {
            return Err(rejection("register", &response));
        }
    }
    Ok(())
}

fn rejection(what: &str, response: &WireResponse) -> WireError {
    std::io::Error::other(format!("{what}: {}: {}", response.code, response.text())).into()
}

/// Reads a watch to its end.
async fn drain(response: http::Response<hyper::body::Incoming>) -> WireError {
    let code = response.status();
    let mut body = response.into_body();
    loop {
        match body.frame().await {
            Some(Ok(_)) => {}
            Some(Err(error)) => return error.into(),
            None => return std::io::Error::other(format!("the watch ended ({code})")).into(),
        }
    }
}
