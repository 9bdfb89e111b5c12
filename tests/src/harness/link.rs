//! A TCP proxy between two programs that can refuse, hang or delay connections.

use std::net::SocketAddr;

use tokio::{net::TcpListener, sync::watch};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::member::front::{self, Network};

/// A running proxy. It stops when it is dropped.
pub struct Link {
    pub address: SocketAddr,
    network: watch::Sender<Network>,
    _running: DropGuard,
}

impl Link {
    /// Starts a proxy that forwards connections to `target`.
    pub async fn to(target: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await;
        let listener =
            listener.unwrap_or_else(|error| panic!("failed to bind the proxy's port: {error}"));
        let address = listener
            .local_addr()
            .unwrap_or_else(|error| panic!("{error}"));
        let (network, state) = watch::channel(Network::Open);
        let stop = CancellationToken::new();
        tokio::spawn(front::run(listener, target, state, stop.clone()));
        Self {
            address,
            network,
            _running: stop.drop_guard(),
        }
    }

    pub fn set(&self, network: Network) {
        self.network.send_replace(network);
    }
}
