//! A simulated cloud in which the recorded AKS operation is still running.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use evenkeel_tests::{
    clock::now,
    cloud::{Cloud, Settings},
};
use http::{Method, Request, Response, Uri};
use http_body_util::{BodyExt, Full};
use hyper::{body::Incoming, service::service_fn};
use hyper_util::rt::TokioIo;
use serde::Deserialize;
use serde_json::Value;
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;

/// The name of the hosted cluster in the fixture.
pub const CLUSTER: &str = "azure";

/// A request that changed the cloud during the recording.
#[derive(Deserialize)]
pub struct CloudWrite {
    method: String,
    path: String,
    body: Value,
}

/// Starts a cloud, replays the writes and leaves the last one running. The returned address serves that operation under
/// its recorded ID. The cloud stops with the test's runtime.
pub async fn replay(writes: &[CloudWrite], recorded_id: &str) -> (Cloud, SocketAddr) {
    let cloud = Cloud::new(Settings {
        cluster: Duration::from_mins(10),
        group: Duration::from_mins(10),
        page: 100,
        keys: BTreeMap::new(),
        applications: BTreeMap::from([("test-cloud".into(), "test-cloud-secret".into())]),
        clock: Arc::new(now),
    });
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(cloud.clone().serve(listener, CancellationToken::new()));

    let form = "grant_type=client_credentials&client_id=test-cloud&client_secret=test-cloud-secret\
        &scope=https://management.azure.com/.default";
    let login = send_plain(address, Method::POST, "/t/oauth2/v2.0/token", None, form).await;
    let login: Value = serde_json::from_slice(login.unwrap().body()).unwrap();
    let mut running = None;
    for write in writes {
        if running.is_some() {
            cloud.finish(CLUSTER).unwrap();
        }
        let (method, body) = (write.method.parse().unwrap(), write.body.to_string());
        let token = login["access_token"].as_str();
        let response = send_plain(address, method, &write.path, token, &body).await;
        let response = response.unwrap();
        let url = response.headers().get("azure-asyncoperation");
        let url = url.map(|url| Uri::try_from(url.as_bytes()).unwrap());
        running = url.and_then(|url| url.into_parts().path_and_query);
    }
    cloud.take_log();

    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let proxy_address = proxy.local_addr().unwrap();
    let (recorded, replayed) = (recorded_id.parse().unwrap(), running.unwrap().into());
    tokio::spawn(rewrite_uri(proxy, address, recorded, replayed));
    (cloud, proxy_address)
}

/// Proxies all requests to `backend`, and replaces one URI with another.
async fn rewrite_uri(listener: TcpListener, backend: SocketAddr, from: Uri, to: Uri) {
    while let Ok((stream, _)) = listener.accept().await {
        let (from, to) = (from.clone(), to.clone());
        let service = service_fn(move |request: Request<Incoming>| {
            let (mut parts, body) = request.into_parts();
            if parts.uri.path() == from.path() {
                parts.uri = to.clone();
            }
            async move {
                let body = body.collect().await?.to_bytes();
                let response = exchange(backend, Request::from_parts(parts, body)).await?;
                Ok::<_, Error>(response.map(Full::new))
            }
        });
        let server = hyper::server::conn::http1::Builder::new();
        tokio::spawn(server.serve_connection(TokioIo::new(stream), service));
    }
}

type Error = Box<dyn std::error::Error + Send + Sync>;

/// Sends a request without TLS. A status other than 2xx is an error.
pub async fn send_plain(
    address: SocketAddr,
    method: Method,
    path: &str,
    token: Option<&str>,
    body: &str,
) -> Result<Response<Bytes>, Error> {
    let mut request = Request::builder()
        .method(method)
        .uri(path)
        .header("host", address.to_string());
    if let Some(token) = token {
        request = request.header("authorization", format!("Bearer {token}"));
    }
    let response = exchange(address, request.body(body.to_owned().into())?).await?;
    if response.status().is_success() {
        Ok(response)
    } else {
        Err(format!("{path}: {response:?}").into())
    }
}

async fn exchange(address: SocketAddr, request: Request<Bytes>) -> Result<Response<Bytes>, Error> {
    let stream = TokioIo::new(TcpStream::connect(address).await?);
    let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await?;
    tokio::spawn(connection);
    let response = sender.send_request(request.map(Full::new)).await?;
    let (parts, body) = response.into_parts();
    let body = body.collect().await?.to_bytes();
    Ok(Response::from_parts(parts, body))
}
