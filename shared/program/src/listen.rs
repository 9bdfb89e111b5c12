//! Opens listening sockets.

use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener},
};

use socket2::{Domain, Socket, Type};

/// Opens a non-blocking listener. As in Go, `0.0.0.0` and `[::]` cover both address families where the machine has them, because a
/// kubelet probes whichever address a pod has first.
///
/// The backlog is the largest that `net.core.somaxconn` allows, because all agents of a fleet may connect at once. When the backlog is
/// full, a connection attempt is dropped silently and the client retries only after seconds.
pub fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    if !address.ip().is_unspecified() {
        return open(address);
    }
    open((Ipv6Addr::UNSPECIFIED, address.port()).into()).or_else(|error| match error.kind() {
        io::ErrorKind::AddrInUse => Err(error),
        _ => open((Ipv4Addr::UNSPECIFIED, address.port()).into()),
    })
}

fn open(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    if address.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(u16::MAX.into())?;
    Ok(socket.into())
}

#[cfg(test)]
mod tests {
    use std::{net::TcpStream, time::Duration};

    use super::*;

    #[test]
    fn hundreds_can_connect_before_the_first_is_accepted() {
        let allowed = std::fs::read_to_string("/proc/sys/net/core/somaxconn").unwrap_or_default();
        let listener = listen(([127, 0, 0, 1], 0).into()).unwrap();
        let address = listener.local_addr().unwrap();
        let connect = |_| TcpStream::connect_timeout(&address, Duration::from_secs(5));
        let all = (0..allowed.trim().parse().unwrap_or(128).min(300)).map(connect);
        all.collect::<io::Result<Vec<_>>>().unwrap();
    }
}
