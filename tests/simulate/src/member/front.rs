//! Network fault injection: a TCP proxy in front of a member that can hang, refuse or delay connections.

use std::{io, net::SocketAddr, time::Duration};

use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::watch,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// The simulated network condition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Network {
    #[default]
    Open,
    /// New connections are refused, and established ones are closed.
    Refuse,
    /// Connections are accepted, but no data is forwarded.
    Hang,
    /// Every chunk of data is delayed by this duration.
    #[serde(with = "humantime_duration")]
    Slow(Duration),
}

mod humantime_duration {
    use std::time::Duration;

    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub fn serialize<S: Serializer>(delay: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&humantime::format_duration(*delay))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
        humantime::parse_duration(&String::deserialize(deserializer)?).map_err(D::Error::custom)
    }
}

/// Proxies connections from `listener` to `inner` under the current `network` condition, until `shutdown`.
pub async fn run(
    listener: TcpListener,
    inner: SocketAddr,
    mut network: watch::Receiver<Network>,
    shutdown: CancellationToken,
) -> io::Result<()> {
    let address = listener.local_addr()?;
    let mut listener = Some(listener);
    let connections = TaskTracker::new();
    let mut established = shutdown.child_token();
    loop {
        let now = *network.borrow_and_update();
        if now == Network::Refuse {
            listener = None;
            established.cancel();
            established = shutdown.child_token();
            tokio::select! {
                () = shutdown.cancelled() => break,
                changed = network.changed() => if changed.is_err() { break },
            }
            continue;
        }
        let bound = match listener.take() {
            Some(bound) => bound,
            None => TcpListener::bind(address).await?,
        };
        tokio::select! {
            () = shutdown.cancelled() => break,
            changed = network.changed() => if changed.is_err() { break },
            accepted = bound.accept() => if let Ok((outer, _)) = accepted {
                let (network, stop) = (network.clone(), established.clone());
                connections.spawn(async move {
                    tokio::select! {
                        () = stop.cancelled() => {}
                        () = forward_connection(outer, inner, network) => {}
                    }
                });
            },
        }
        listener = Some(bound);
    }
    connections.close();
    connections.wait().await;
    Ok(())
}

async fn forward_connection(
    outer: TcpStream,
    inner: SocketAddr,
    network: watch::Receiver<Network>,
) {
    let Ok(inner) = TcpStream::connect(inner).await else {
        return;
    };
    let _ = (outer.set_nodelay(true), inner.set_nodelay(true));
    let (from_outer, to_outer) = outer.into_split();
    let (from_inner, to_inner) = inner.into_split();
    tokio::join!(
        pump(from_outer, to_inner, network.clone()),
        pump(from_inner, to_outer, network)
    );
}

async fn pump(
    mut from: tokio::net::tcp::OwnedReadHalf,
    mut to: tokio::net::tcp::OwnedWriteHalf,
    mut network: watch::Receiver<Network>,
) {
    let mut buffer = vec![0; 16 * 1024];
    while let Ok(length @ 1..) = from.read(&mut buffer).await {
        let Ok(now) = network
            .wait_for(|now| *now != Network::Hang)
            .await
            .map(|now| *now)
        else {
            break;
        };
        if let Network::Slow(delay) = now {
            tokio::time::sleep(delay).await;
        }
        if to.write_all(&buffer[..length]).await.is_err() {
            break;
        }
    }
    let _ = to.shutdown().await;
}
