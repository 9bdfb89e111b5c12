//! A simulated agent that only sends an agent's requests: registration, two watches, lease renewals and status writes.

use std::{pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use evenkeel_agent::{CONTROL_DEADLINE, Trouble};
use futures::future::{Fuse, FusedFuture as _, FutureExt as _};
use http::{Method, StatusCode};
use http_body_util::BodyExt;
use serde::{Deserialize, Serialize};
use tokio::{sync::watch, time::Instant};

use super::{endpoint::Way, objects};
use crate::{
    clock,
    wire::{Answer, Connection, WireError},
};

/// The periodic requests that simulated agents send.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Profile {
    /// Lease renewals only.
    #[default]
    Quiet,
    /// Lease renewals, and a 7 kB status write with each of them.
    Busy,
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
pub struct Seen {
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

impl Seen {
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

/// Range of the retry delay: in seconds for a rejected renewal on the same server, and in intervals for a registration.
const AGAIN: std::ops::Range<f64> = 0.5..2.0;

/// Runs a simulated agent until [`Stage::Over`]. `phase` is the offset of its requests within each interval.
pub async fn live(
    fleet: Arc<Fleet>,
    mut way: Way,
    name: String,
    index: usize,
    phase: Duration,
) -> Seen {
    let mut stage = fleet.stage.clone();
    let ended = async move {
        // The sender normally outlives the fleet. If it is dropped, the run is over too.
        let _ = stage.wait_for(|stage| *stage == Stage::Over).await;
    };
    tokio::pin!(ended);
    let mut heart = Heart {
        fleet,
        name,
        index,
        since: clock::now(),
        next: Instant::now() + phase,
        round: 0,
        is_known: false,
        has_reported: false,
        lost: None,
        seen: Seen::default(),
    };
    loop {
        let rest = tokio::select! {
            () = &mut ended => return heart.seen,
            rest = session(&mut way, &mut heart) => rest,
        };
        tokio::select! {
            () = &mut ended => return heart.seen,
            () = tokio::time::sleep(rest) => {}
        }
    }
}

/// Runs one connection until it ends. Returns the delay before the next connection attempt.
async fn session(way: &mut Way, heart: &mut Heart) -> Duration {
    let mut connection = match way.connect().await {
        Ok(connection) => connection,
        Err(error) => return heart.lose(way, Trouble::Unreachable, &error.to_string()),
    };
    match heart.beat(way, &mut connection).await {
        Ok(rest) => rest,
        Err(error) => heart.lose(way, Trouble::Lost, &error.to_string()),
    }
}

/// The state and statistics of one simulated agent.
struct Heart {
    fleet: Arc<Fleet>,
    name: String,
    index: usize,
    since: jiff::Timestamp,
    next: Instant,
    round: u64,
    /// Whether the agent has been connected to a server before.
    is_known: bool,
    /// Whether a status write has succeeded.
    has_reported: bool,
    /// When the agent lost its server, if no renewal has succeeded since.
    lost: Option<Instant>,
    seen: Seen,
}

impl Heart {
    fn fault(&mut self, reason: &str) {
        if *self.fleet.stage.borrow() == Stage::Measure || self.seen.registered == 0 {
            self.seen.errors += 1;
            self.seen
                .first_error
                .get_or_insert_with(|| reason.to_owned());
        }
    }

    fn lose(&mut self, way: &mut Way, why: Trouble, reason: &str) -> Duration {
        self.fault(reason);
        self.seen.reconnects += 1;
        self.lost.get_or_insert_with(Instant::now);
        way.leave(why).unwrap_or_default()
    }

    /// Registers, opens the watches and renews the lease. Returns the delay before connecting to another server, or the error
    /// that ended this connection.
    async fn beat(
        &mut self,
        way: &mut Way,
        connection: &mut Connection,
    ) -> Result<Duration, WireError> {
        let name = &self.name.clone();
        let status = format!("{}/{name}/status", objects::CLUSTERS);
        let lease = format!("{}/{name}", objects::LEASES);
        if self.seen.registered == 0 {
            while let Err(error) = register(&mut patient(connection), name, self.index).await {
                if !matches!(error, WireError::Deadline(_) | WireError::Refused(_)) {
                    return Err(error);
                }
                self.fault(&format!("register: {error}"));
                tokio::time::sleep(self.fleet.interval.mul_f64(rand::random_range(AGAIN))).await;
            }
            self.seen.registered = 1;
            // A status write that times out must not prevent lease renewals.
            let body = objects::status(self.since, 0);
            let told = self.ask(connection, "first status", &status, &body).await?;
            self.has_reported = matches!(told, Told::Done(_));
        }
        let works = format!(
            "/apis/work.karmada.io/v1alpha1/namespaces/karmada-es-{name}/works?watch=true&allowWatchBookmarks=true"
        );
        let own = format!(
            "{}?watch=true&allowWatchBookmarks=true&fieldSelector=metadata.name%3D{name}",
            objects::CLUSTERS
        );
        let works = connection
            .open(Method::GET, &works, "", Bytes::new())
            .await?;
        let own = connection.open(Method::GET, &own, "", Bytes::new()).await?;
        let (mut works, mut own) = (pin!(drain(works)), pin!(drain(own)));
        if std::mem::replace(&mut self.is_known, true) {
            // After a reconnect, renew immediately, because the new server has no heartbeat from this agent.
            self.next = Instant::now();
        }
        loop {
            tokio::select! {
                refused = self.send(connection, &lease, &status) => refused?,
                error = &mut works => return Err(error),
                error = &mut own => return Err(error),
                () = way.lead_back() => return Ok(Duration::ZERO),
            }
            if let Some(rest) = way.leave(Trouble::Refuses) {
                self.seen.reconnects += 1;
                self.lost.get_or_insert_with(Instant::now);
                return Ok(rest);
            }
            tokio::time::sleep(Duration::from_secs_f64(rand::random_range(AGAIN))).await;
        }
    }

    /// Renews the lease every interval, until a renewal times out or is rejected with 503.
    async fn send(
        &mut self,
        connection: &mut Connection,
        lease: &str,
        status: &str,
    ) -> Result<(), WireError> {
        // Status writes run concurrently, so that they never delay a renewal.
        let mut writing = pin!(Fuse::terminated());
        loop {
            tokio::select! {
                () = tokio::time::sleep_until(self.next) => {}
                (start, answer) = &mut writing => {
                    let told = self.note("status", start, answer)?;
                    self.has_reported |= matches!(told, Told::Done(_));
                    if let Told::Done(Some(took)) = told {
                        self.seen.statuses.push(took);
                    }
                    continue;
                }
            }
            let renewal = objects::renewal(clock::now());
            match self.ask(connection, "renewal", lease, &renewal).await? {
                Told::Refused(StatusCode::SERVICE_UNAVAILABLE) | Told::Late => return Ok(()),
                Told::Refused(_) => {}
                Told::Done(None) => self.heard(),
                Told::Done(Some(took)) => {
                    self.heard();
                    self.seen.renewals.push(took);
                }
            }
            // After a delay of more than one interval, continue from now. Agents do not make up for missed renewals.
            self.next = (self.next + self.fleet.interval).max(Instant::now());
            self.round += 1;
            if (self.fleet.profile == Profile::Busy || !self.has_reported)
                && writing.is_terminated()
            {
                let body = objects::status(self.since, self.round);
                let (start, mut connection) = (self.start(), patient(connection));
                writing.set(async move { (start, connection.patch(status, &body).await) }.fuse());
            }
        }
    }

    fn heard(&mut self) {
        let lost = self.lost.take();
        if let Some(lost) = lost.filter(|_| *self.fleet.stage.borrow() == Stage::Trouble) {
            self.seen.away.push(lost.elapsed());
        }
    }

    /// Sends a patch. A timeout does not close the connection, because HTTP/2 pings detect a dead one.
    async fn ask(
        &mut self,
        connection: &mut Connection,
        what: &str,
        path: &str,
        body: &(impl Serialize + Sync),
    ) -> Result<Told, WireError> {
        let start = self.start();
        let answer = connection.patch(path, body).await;
        self.note(what, start, answer)
    }

    /// Returns the current time during the measurement, and `None` otherwise.
    fn start(&self) -> Option<Instant> {
        (*self.fleet.stage.borrow() == Stage::Measure).then(Instant::now)
    }

    fn note(
        &mut self,
        what: &str,
        start: Option<Instant>,
        answer: Result<Answer, WireError>,
    ) -> Result<Told, WireError> {
        match answer {
            Err(late @ WireError::Deadline(_)) => {
                self.fault(&format!("{what}: {late}"));
                Ok(Told::Late)
            }
            Err(error) => Err(error),
            Ok(answer) if answer.code.is_success() => {
                Ok(Told::Done(start.map(|start| start.elapsed())))
            }
            Ok(answer) => {
                let (code, text) = (answer.code, answer.text());
                self.fault(&format!("{what}: {code}: {text}"));
                Ok(Told::Refused(code))
            }
        }
    }
}

/// The result of a request.
enum Told {
    /// The request succeeded. Holds its latency if it was sent during the measurement.
    Done(Option<Duration>),
    Refused(StatusCode),
    Late,
}

/// Returns a handle to the same connection with the deadline for requests other than renewals.
fn patient(connection: &Connection) -> Connection {
    connection
        .share(CONTROL_DEADLINE)
        .expect("agents use only HTTP/2")
}

async fn register(connection: &mut Connection, name: &str, index: usize) -> Result<(), WireError> {
    for (path, body) in [
        (objects::CLUSTERS, objects::cluster(name, index)),
        (objects::LEASES, objects::lease(name, clock::now())),
    ] {
        let answer = connection.post(path, &body).await?;
        if answer.code == StatusCode::TOO_MANY_REQUESTS {
            return Err(WireError::Refused(answer.code));
        }
        // A conflict is fine: the connection may have broken after an earlier create succeeded.
        if !answer.code.is_success() && answer.code != StatusCode::CONFLICT {
            return Err(refused("register", &answer));
        }
    }
    Ok(())
}

fn refused(what: &str, answer: &Answer) -> WireError {
    std::io::Error::other(format!("{what}: {}: {}", answer.code, answer.text())).into()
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
