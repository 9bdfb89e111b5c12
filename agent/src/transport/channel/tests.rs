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

async fn send(channel: &Channel, path: &str) -> Result<Response<Ending>, tower::BoxError> {
    let request = Request::get(path).body(Body::empty()).unwrap();
    let answer = channel.clone().call(request);
    tokio::time::timeout(DEADLINE, answer)
        .await
        .expect("a response before the timeout")
}

async fn ask(channel: &Channel) -> String {
    let answer = send(channel, "/").await.unwrap();
    let text = answer.into_body().collect().await.unwrap().to_bytes();
    String::from_utf8(text.to_vec()).unwrap()
}

fn channel(near: SocketAddr, fallback: SocketAddr) -> Channel {
    let uri = |address: SocketAddr| format!("http://{address}").parse().unwrap();
    let servers = Servers {
        near: vec![uri(near)],
        fallback: vec![uri(fallback)],
        cluster: "m1".to_owned(),
        spread: Duration::from_millis(10),
    };
    let (tls, _) = unverified().unwrap();
    let credentials = Credentials { tls, bearer: None };
    Channel::new(
        &servers,
        credentials,
        Arc::new(Vitals::new(Metrics::default())),
    )
}

#[tokio::test]
async fn requests_go_elsewhere_while_a_server_is_away_and_come_back_with_their_watches() {
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    let ((near, first), (far, _second)) = (serve(any).await, serve(any).await);
    let channel = channel(near, far);
    assert_eq!(ask(&channel).await, near.port().to_string());

    drop(first);
    // A request may fail together with the connection, but the next one must succeed.
    let _ = send(&channel, "/").await;
    assert_eq!(ask(&channel).await, far.port().to_string());
    let watch = send(&channel, "/?watch=true").await.unwrap();

    let _first = serve(near).await;
    let _keeps_near = AbortOnDropHandle::new(tokio::spawn(channel.clone().keep_near()));
    let watched = tokio::time::timeout(DEADLINE, watch.into_body().collect());
    let watched = watched
        .await
        .expect("the watch ends when the agent fails back");
    assert_eq!(watched.unwrap().to_bytes(), far.port().to_string());
    assert_eq!(ask(&channel).await, near.port().to_string());
}

#[tokio::test]
async fn whoever_cannot_serve_is_left() {
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    let ((near, _first), (far, _second)) = (serve(any).await, serve(any).await);
    let channel = channel(near, far);
    assert_eq!(ask(&channel).await, near.port().to_string());
    channel.go_elsewhere();
    assert_eq!(ask(&channel).await, far.port().to_string());
}

#[tokio::test]
async fn a_request_fails_when_nobody_can_be_reached() {
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    let ((near, first), (far, second)) = (serve(any).await, serve(any).await);
    drop((first, second));
    let error = send(&channel(near, far), "/")
        .await
        .err()
        .expect("the request must fail");
    assert!(error.to_string().contains("refused"), "{error}");
}
