//! Stands in for the network of a real member's pods. It is kube-apiserver's proxy for HTTPS, and connects any pod's port to the same
//! port on loopback, where a test runs the pod's program.

use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, copy_bidirectional},
    net::{TcpListener, TcpStream},
};
use tokio_util::task::AbortOnDropHandle;

use crate::scratch::free_port;

/// Returns the proxy's port, and the task that serves it.
pub async fn serve() -> (u16, AbortOnDropHandle<()>) {
    let port = free_port();
    let listener = TcpListener::bind(("127.0.0.1", port))
        .await
        .expect("a free port");
    let task = tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(forward(client));
        }
    });
    (port, AbortOnDropHandle::new(task))
}

/// Serves one CONNECT request.
async fn forward(client: TcpStream) -> Option<()> {
    let mut lines = BufReader::new(client).lines();
    let request = lines.next_line().await.ok()??;
    let (_, port) = request.split(' ').nth(1)?.rsplit_once(':')?;
    while !lines.next_line().await.ok()??.is_empty() {}
    let mut pod = TcpStream::connect(("127.0.0.1", port.parse().ok()?))
        .await
        .ok()?;
    let client = lines.get_mut();
    client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.ok()?;
    copy_bidirectional(client, &mut pod).await.ok().map(drop)
}
