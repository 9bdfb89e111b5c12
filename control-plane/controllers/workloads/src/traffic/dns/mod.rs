//! Talks to name servers, over TCP.
//!
//! - `connection`: sends messages, and asks for the addresses of names
//! - `name_servers`: finds the servers that resolvers ask
//! - `confirm`: asks those whether they have the ordered records
//! - `primary`: signed messages to the server that takes dynamic updates
//! - `change`, `rfc2136`: the updates for one name, and their order in a batch

mod change;
pub(super) mod confirm;
mod connection;
pub(super) mod name_servers;
pub(super) mod primary;
pub(super) mod rfc2136;

use std::io;

use futures::future::BoxFuture;
use hickory_proto::rr::Name;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};

pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// Opens connections to name servers. The simulation has servers of its own.
pub trait Network: Send + Sync {
    fn connect<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> BoxFuture<'a, io::Result<Box<dyn Stream>>>;
}

pub struct Tcp;

impl Network for Tcp {
    fn connect<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> BoxFuture<'a, io::Result<Box<dyn Stream>>> {
        Box::pin(async move {
            let stream = TcpStream::connect((host, port)).await?;
            stream.set_nodelay(true)?;
            Ok(Box::new(stream) as Box<dyn Stream>)
        })
    }
}

fn absolute(name: &str) -> Result<Name, String> {
    Name::from_ascii(format!("{}.", name.trim_end_matches('.')))
        .map_err(|error| format!("{name} is no DNS name: {error}"))
}

/// Returns a name as users write it.
fn plain(name: &Name) -> String {
    name.to_ascii().trim_end_matches('.').to_ascii_lowercase()
}
