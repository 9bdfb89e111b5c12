use std::net::SocketAddr;

use bytes::Bytes;
use futures::{StreamExt, stream};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use hyper::{body::Incoming, server::conn::http2, service::service_fn};
use hyper_util::rt::TokioIo;
use tokio::{net::TcpListener, task::JoinSet};
use tokio_util::task::AbortOnDropHandle;
use tower::Service;

use super::*;
use crate::{metrics::Metrics, transport::unverified};

const DEADLINE: Duration = Duration::from_secs(30);

#[test]
fn paths_are_joined_to_the_servers() {
    for (server, path, whole) in [
        ("https://a:6443", "/api?x=1", "https://a:6443/api?x=1"),
        ("https://a/fleet/", "/apis/x", "https://a/fleet/apis/x"),
        ("https://[::1]:6443/", "/", "https://[::1]:6443/"),
    ] {
        let joined = at(&server.parse().unwrap(), &path.parse().unwrap()).unwrap();
        assert_eq!(joined.to_string(), whole);
    }
}

/// Starts a server that responds with its port, and keeps watch responses open. Dropping the handle stops it.
async fn serve(address: SocketAddr) -> (SocketAddr, AbortOnDropHandle<()>) {
    let listener = TcpListener::bind(address).await.unwrap();
    let address = listener.local_addr().unwrap();
    let task = tokio::spawn(async move {
        let mut connections = JoinSet::new();
        while let Ok((stream, _)) = listener.accept().await {
            let service = service_fn(move |request: Request<Incoming>| async move {
                let name = Frame::data(Bytes::from(address.port().to_string()));
                let name = stream::iter([Ok::<_, std::convert::Infallible>(name)]);
                let rest = if request.uri().query().is_some() {
                    stream::pending().left_stream()
                } else {
                    stream::empty().right_stream()
                };
                Ok::<_, std::convert::Infallible>(Response::new(StreamBody::new(name.chain(rest))))
            });
            connections.spawn(
                http2::Builder::new(TokioExecutor::new())
                    .serve_connection(TokioIo::new(stream), service),
            );
        }
    });
    (address, AbortOnDropHandle::new(task))
}

async fn send(channel: &Channel, path: &str) -> Result<Response<CancellableBody>, tower::BoxError> {
    let request = Request::get(path).body(Body::empty()).unwrap();
    let response = channel.clone().call(request);
    tokio::time::timeout(DEADLINE, response)
        .await
        .expect("a response before the timeout")
}

async fn responding_port(channel: &Channel) -> String {
    let response = send(channel, "/").await.unwrap();
    let text = response.into_body().collect().await.unwrap().to_bytes();
    String::from_utf8(text.to_vec()).unwrap()
}

fn channel(primary: SocketAddr, fallback: SocketAddr) -> Channel {
    let uri = |address: SocketAddr| format!("http://{address}").parse().unwrap();
    let servers = Servers {
        primary: vec![uri(primary)],
        fallback: vec![uri(fallback)],
        cluster: "m1".to_owned(),
        reconnect_jitter: Duration::from_millis(10),
        proxy: None,
    };
    let (tls, _) = unverified().unwrap();
    let credentials = Credentials { tls, bearer: None };
    Channel::new(
        &servers,
        credentials,
        Arc::new(Readiness::new(Metrics::default())),
    )
}

#[tokio::test]
async fn requests_and_watches_fail_over_and_fail_back() {
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    let ((primary, first), (far, _second)) = (serve(any).await, serve(any).await);
    let channel = channel(primary, far);
    assert_eq!(responding_port(&channel).await, primary.port().to_string());

    drop(first);
    // A request may fail together with the connection, but the next one must succeed.
    let _ = send(&channel, "/").await;
    assert_eq!(responding_port(&channel).await, far.port().to_string());
    let watch = send(&channel, "/?watch=true").await.unwrap();

    let _first = serve(primary).await;
    let _keeps_near = AbortOnDropHandle::new(tokio::spawn(channel.clone().run_failback()));
    let watched = tokio::time::timeout(DEADLINE, watch.into_body().collect());
    let watched = watched
        .await
        .expect("the watch ends when the agent fails back");
    assert_eq!(watched.unwrap().to_bytes(), far.port().to_string());
    assert_eq!(responding_port(&channel).await, primary.port().to_string());
}

#[tokio::test]
async fn switch_server_moves_to_the_next_server() {
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    let ((primary, _first), (far, _second)) = (serve(any).await, serve(any).await);
    let channel = channel(primary, far);
    assert_eq!(responding_port(&channel).await, primary.port().to_string());
    channel.switch_server();
    assert_eq!(responding_port(&channel).await, far.port().to_string());
}

#[tokio::test]
async fn a_request_fails_when_all_servers_are_unreachable() {
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    let ((primary, first), (far, second)) = (serve(any).await, serve(any).await);
    drop((first, second));
    let error = send(&channel(primary, far), "/")
        .await
        .err()
        .expect("the request must fail");
    assert!(error.to_string().contains("refused"), "{error}");
}
