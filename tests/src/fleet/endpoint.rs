//! Server selection and failover for simulated agents, using the real agent's selection logic.

use std::{net::SocketAddr, path::Path, sync::Arc, time::Duration};

use evenkeel_agent::{EndpointSelector, FailoverReason, Servers};
use http::{StatusCode, Uri};
use tokio::time::Instant;

use crate::{
    ca::{TestCa, client_config},
    harness::control_plane::{agent_identity, load_ca},
    wire::{Connection, Endpoint, WireError},
};

/// Timeout for the TCP and TLS handshakes together.
const CONNECT_DEADLINE: Duration = Duration::from_secs(5);

/// The control plane's addresses, and the CA that signs the simulated agents' certificates.
pub struct FleetConnector {
    servers: Vec<SocketAddr>,
    authority: TestCa,
}

impl FleetConnector {
    /// Loads the CA from `data_dir`, the data directory of one of the servers.
    pub fn new(servers: Vec<SocketAddr>, data_dir: &Path) -> Self {
        Self {
            servers,
            authority: load_ca(data_dir),
        }
    }

    /// Creates the server selector for the agent of `cluster`, with its own certificate. `interval` is the renewal interval.
    pub fn selector_for(&self, cluster: &str, interval: Duration) -> ServerSelector {
        let identity = agent_identity(&self.authority, cluster);
        let mut tls = client_config(self.authority.certificate(), Some(&identity), &["h2"])
            .unwrap_or_else(|error| panic!("failed to configure TLS: {error}"));
        tls.resumption = rustls::client::Resumption::disabled();
        let endpoint = Endpoint {
            address: self.servers[0],
            tls: Arc::new(tls),
            bearer: None,
            // A real agent also waits one interval for the response to a renewal.
            deadline: interval,
        };
        ServerSelector::new(&self.servers, cluster, interval, endpoint)
    }
}

/// Selects the server that one simulated agent connects to.
pub struct ServerSelector {
    choice: EndpointSelector,
    /// The period over which agents that lose a server spread their reconnects.
    spread: Duration,
    /// Connection settings. The address is replaced by that of the selected server.
    endpoint: Endpoint,
    /// An already open connection to the selected server.
    open: Option<Connection>,
}

fn address(server: &Uri) -> SocketAddr {
    let address = server.authority().and_then(|at| at.as_str().parse().ok());
    address.unwrap_or_else(|| panic!("{server} is not a socket address"))
}

impl ServerSelector {
    fn new(servers: &[SocketAddr], cluster: &str, interval: Duration, endpoint: Endpoint) -> Self {
        let uri = |address: &SocketAddr| {
            let text = format!("https://{address}");
            text.parse::<Uri>()
                .unwrap_or_else(|error| panic!("{text}: {error}"))
        };
        let servers = Servers {
            primary: servers.iter().map(uri).collect(),
            fallback: Vec::new(),
            cluster: cluster.to_owned(),
            reconnect_jitter: interval / 2,
            proxy: None,
        };
        Self {
            spread: servers.reconnect_jitter,
            choice: EndpointSelector::new(&servers, Instant::now()),
            endpoint,
            open: None,
        }
    }

    /// Connects to the selected server.
    pub async fn connect(&mut self) -> Result<Connection, WireError> {
        if let Some(open) = self.open.take() {
            return Ok(open);
        }
        let endpoint = self.endpoint_for(self.choice.current());
        tokio::time::timeout(CONNECT_DEADLINE, endpoint.connect())
            .await
            .map_err(|_| WireError::Deadline(CONNECT_DEADLINE))?
    }

    fn endpoint_for(&self, server: &Uri) -> Endpoint {
        Endpoint {
            address: address(server),
            ..self.endpoint.clone()
        }
    }

    /// Selects another server, and returns the delay before connecting to it. Returns `None` if the agent should stay.
    pub fn fail_over(&mut self, why: FailoverReason) -> Option<Duration> {
        let draw = rand::random_range(0.0..1.0);
        self.choice.leave(why, Instant::now(), draw)
    }

    /// Probes servers that the agent prefers to the current one. Returns when one is ready, after selecting it.
    pub async fn wait_for_preferred_server(&mut self) {
        loop {
            tokio::time::sleep(self.spread.mul_f64(rand::random_range(0.5..1.5))).await;
            let Some((at, server)) = self.choice.failback_candidate(Instant::now()) else {
                continue;
            };
            let candidate = ready(&self.endpoint_for(&server)).await;
            let serves = candidate.is_some();
            self.choice.record_failback(at, serves, Instant::now());
            if serves {
                self.open = candidate;
                return;
            }
        }
    }
}

/// Returns a connection to `server` if its `/readyz` succeeds.
async fn ready(server: &Endpoint) -> Option<Connection> {
    let mut connection = server.connect().await.ok()?;
    let response = connection.get("/readyz").await.ok()?;
    (response.code == StatusCode::OK).then_some(connection)
}
