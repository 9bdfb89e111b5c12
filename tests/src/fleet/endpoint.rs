//! Where a simulated agent is connected to, and where it goes when that is gone: by the rule of the real one.

use std::{net::SocketAddr, path::Path, sync::Arc, time::Duration};

use evenkeel_agent::{Choice, Servers, Trouble};
use http::{StatusCode, Uri};
use tokio::time::Instant;

use crate::{
    ca::{Authority, client_config},
    harness::control_plane::{agent_identity, authority_of},
    wire::{Connection, Endpoint, WireError},
};

/// TCP and TLS together.
const CONNECT_DEADLINE: Duration = Duration::from_secs(5);

/// Where a fleet finds its control plane, and who signs for its agents.
pub struct Entrance {
    servers: Vec<SocketAddr>,
    authority: Authority,
}

impl Entrance {
    /// `data_dir` is that of one of the servers.
    pub fn new(servers: Vec<SocketAddr>, data_dir: &Path) -> Self {
        Self {
            servers,
            authority: authority_of(data_dir),
        }
    }

    /// The way of the agent of a cluster, with a certificate of its own. `interval`: between two renewals.
    pub fn way(&self, cluster: &str, interval: Duration) -> Way {
        let identity = agent_identity(&self.authority, cluster);
        let mut tls = client_config(self.authority.certificate(), Some(&identity), &["h2"])
            .unwrap_or_else(|error| panic!("TLS: {error}"));
        tls.resumption = rustls::client::Resumption::disabled();
        let endpoint = Endpoint {
            address: self.servers[0],
            tls: Arc::new(tls),
            bearer: None,
            // As long as a real agent waits for the answer to a renewal.
            deadline: interval,
        };
        Way::new(&self.servers, cluster, interval, endpoint)
    }
}

/// See the [module](self).
pub struct Way {
    choice: Choice,
    /// Within what time agents that lose a server come to another one.
    spread: Duration,
    /// How it connects, wherever that is.
    endpoint: Endpoint,
    /// To the server in use, already.
    open: Option<Connection>,
}

fn address(server: &Uri) -> SocketAddr {
    let address = server.authority().and_then(|at| at.as_str().parse().ok());
    address.unwrap_or_else(|| panic!("{server} is no address"))
}

impl Way {
    fn new(servers: &[SocketAddr], cluster: &str, interval: Duration, endpoint: Endpoint) -> Self {
        let uri = |address: &SocketAddr| {
            let text = format!("https://{address}");
            text.parse::<Uri>()
                .unwrap_or_else(|error| panic!("{text}: {error}"))
        };
        let servers = Servers {
            near: servers.iter().map(uri).collect(),
            fallback: Vec::new(),
            cluster: cluster.to_owned(),
            spread: interval / 2,
        };
        Self {
            spread: servers.spread,
            choice: Choice::new(&servers, Instant::now()),
            endpoint,
            open: None,
        }
    }

    /// To the server in use.
    pub async fn connect(&mut self) -> Result<Connection, WireError> {
        if let Some(open) = self.open.take() {
            return Ok(open);
        }
        let endpoint = self.to(self.choice.current());
        tokio::time::timeout(CONNECT_DEADLINE, endpoint.connect())
            .await
            .map_err(|_| WireError::Deadline(CONNECT_DEADLINE))?
    }

    fn to(&self, server: &Uri) -> Endpoint {
        Endpoint {
            address: address(server),
            ..self.endpoint.clone()
        }
    }

    /// Leaves the server in use, and says how long to wait before the next one is dialled. `None`: it is better to stay.
    pub fn leave(&mut self, why: Trouble) -> Option<Duration> {
        let draw = rand::random_range(0.0..1.0);
        self.choice.leave(why, Instant::now(), draw)
    }

    /// Looks for a server that the agent would rather talk to. Ends when one is ready, which is the one in use then.
    pub async fn lead_back(&mut self) {
        loop {
            tokio::time::sleep(self.spread.mul_f64(rand::random_range(0.5..1.5))).await;
            let Some((at, server)) = self.choice.better(Instant::now()) else {
                continue;
            };
            let candidate = ready(&self.to(&server)).await;
            let serves = candidate.is_some();
            self.choice.tried(at, serves, Instant::now());
            if serves {
                self.open = candidate;
                return;
            }
        }
    }
}

/// A connection to a server, if it serves.
async fn ready(server: &Endpoint) -> Option<Connection> {
    let mut connection = server.connect().await.ok()?;
    let answer = connection.get("/readyz").await.ok()?;
    (answer.code == StatusCode::OK).then_some(connection)
}
