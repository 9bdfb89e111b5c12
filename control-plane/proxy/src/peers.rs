//! Passes an agent's connection on to the replica that asked for it. Behind one address, an agent cannot choose its replica.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use evenkeel_api::auth::{MASTERS, UserInfo};
use evenkeel_control_plane_common::clock;
use evenkeel_control_plane_identity::pki::{self, Pki};
use evenkeel_member::{
    client::error_chain,
    proxy::stream::{self, BoxError, ProxyBody},
};
use evenkeel_shared::proxy::{TUNNEL_PROTOCOL, tunnel_path};
use evenkeel_store::Store;
use http::{HeaderValue, Request, Response, Uri, header};
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use tokio::net::{TcpStream, UdpSocket};
use tokio_rustls::{TlsConnector, client::TlsStream};

use super::{Outcome, unavailable};

/// The prefix of the notice in which a replica publishes its address.
const ADDRESS: &str = "address/";
const REPLICA_USER: &str = "system:evenkeel:replica";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);

/// This replica, and its means of reaching the others.
#[derive(Clone)]
pub struct Peers {
    pub replica: Arc<str>,
    pub store: Store,
    pub pki: Arc<Pki>,
}

pub fn is_replica(user: &UserInfo) -> bool {
    user.name == REPLICA_USER && user.is_in(MASTERS)
}

/// Returns the default of `--peer-address`: the bound address, or else the one from which etcd is reached, or else the host name.
pub async fn default_address(bound: SocketAddr, etcd: &str) -> String {
    let towards_etcd = async {
        let etcd: Uri = etcd.parse().ok()?;
        let remote = tokio::net::lookup_host(etcd.authority()?.as_str())
            .await
            .ok()?
            .next()?;
        // Connecting a UDP socket sends nothing.
        let socket = UdpSocket::bind(if remote.is_ipv4() {
            "0.0.0.0:0"
        } else {
            "[::]:0"
        })
        .await
        .ok()?;
        socket.connect(remote).await.ok()?;
        Some(socket.local_addr().ok()?.ip()).filter(|address| !address.is_loopback())
    };
    if !bound.ip().is_unspecified() {
        return bound.to_string();
    }
    match towards_etcd.await {
        Some(address) => SocketAddr::new(address, bound.port()).to_string(),
        None => format!(
            "{}:{}",
            pki::host_name().as_deref().unwrap_or("localhost"),
            bound.port()
        ),
    }
}

impl Peers {
    fn address_of(&self, replica: &str) -> Option<String> {
        let notices = self.store.notices();
        let (_, address) = notices
            .iter()
            .find(|(name, _)| name.strip_prefix(ADDRESS) == Some(replica))?;
        String::from_utf8(address.to_vec()).ok()
    }

    /// Publishes this replica's address if the store lacks it, as it does after the replica's lease has expired.
    pub async fn publish(&self, address: &str) -> Result<(), String> {
        if self.address_of(&self.replica).is_some() {
            return Ok(());
        }
        let posted = self
            .store
            .post(
                &format!("{ADDRESS}{}", self.replica),
                address.to_owned().into(),
            )
            .await;
        posted.map_err(|error| error.to_string())
    }

    pub(super) async fn pass_on(
        &self,
        cluster: &str,
        replica: &str,
        from_agent: ProxyBody,
    ) -> Outcome {
        let address = self.address_of(replica).ok_or_else(|| {
            unavailable("the replica that asked for the connection is gone".to_owned())
        })?;
        let connecting = tokio::time::timeout(
            CONNECT_TIMEOUT,
            self.connect(&address, tunnel_path(cluster, replica), from_agent),
        );
        connecting.await.unwrap_or_else(|elapsed| Err(elapsed.into())).map_err(|error| {
            let error = error_chain(error.as_ref());
            tracing::warn!(address, error, "failed to pass a tunnel on to another replica; check its --peer-address");
            unavailable(format!("the replica at {address} cannot be reached from this one; check its --peer-address: {error}"))
        })
    }

    /// Returns the addresses that the other replicas have published.
    pub(super) fn other_addresses(&self) -> Vec<String> {
        let notices = self.store.notices().into_iter();
        notices
            .filter(|(name, _)| {
                name.strip_prefix(ADDRESS)
                    .is_some_and(|name| *name != *self.replica)
            })
            .filter_map(|(_, address)| String::from_utf8(address.to_vec()).ok())
            .collect()
    }

    /// Connects to another replica, as a replica, for one version of HTTP.
    pub(super) async fn connect_tls(
        &self,
        address: &str,
        protocol: &[u8],
    ) -> Result<TlsStream<TcpStream>, BoxError> {
        let mut tls =
            pki::replica::client_config(&self.pki.authority(), REPLICA_USER, clock::now())?;
        tls.alpn_protocols = vec![protocol.to_vec()];
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        let name = ServerName::try_from("localhost")?;
        Ok(TlsConnector::from(Arc::new(tls))
            .connect(name, socket)
            .await?)
    }

    async fn connect(
        &self,
        address: &str,
        path: String,
        from_agent: ProxyBody,
    ) -> Result<Response<ProxyBody>, BoxError> {
        let socket = self.connect_tls(address, b"http/1.1").await?;
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(socket)).await?;
        tokio::spawn(connection.with_upgrades());
        let mut request = Request::get(path)
            .header(header::HOST, address)
            .body(stream::whole(""))?;
        stream::ask_for_upgrade(&mut request, HeaderValue::from_static(TUNNEL_PROTOCOL));
        stream::relayed(
            sender.send_request(request).await?.map(stream::boxed),
            Some(from_agent),
        )
        .await
    }
}
