//! Tests the transport over real sockets: a server with canned responses, a proxy, and TLS with a private CA.

use std::{net::SocketAddr, sync::Arc};

use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

use super::*;

const OK: &str = "HTTP/1.1 200 OK\r\nretry-after: 7\r\ncontent-length: 5\r\n\r\nhello";

/// Reads the head of a request, or as much of it as arrives.
async fn head(stream: &mut (impl AsyncRead + Unpin)) -> String {
    let mut read = Vec::new();
    while !read.ends_with(b"\r\n\r\n") {
        match stream.read_u8().await {
            Ok(byte) => read.push(byte),
            Err(_) => break,
        }
    }
    String::from_utf8_lossy(&read).into_owned()
}

/// Starts a server that responds to the first request of each connection with these bytes and then closes it.
async fn server(response: &'static str) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            head(&mut stream).await;
            let _ = stream.write_all(response.as_bytes()).await;
        }
    });
    address
}

fn get(url: &str) -> Request<Bytes> {
    Request::get(url).body(Bytes::new()).unwrap()
}

fn http(limits: Limits) -> HttpClient {
    HttpClient::new(&TrustStore::new(None).unwrap(), None, limits)
}

#[tokio::test]
async fn the_whole_response_is_read() {
    let url = format!("http://{}/", server(OK).await);
    let response = http(Limits::default()).send(get(&url)).await.unwrap();
    assert_eq!(
        (response.status.as_u16(), &response.body[..]),
        (200, &b"hello"[..])
    );
    assert_eq!(response.retry_after(), Some(Duration::from_secs(7)));
}

#[tokio::test]
async fn transport_errors_are_classified() {
    let closed = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let closed_port = closed.local_addr().unwrap();
    drop(closed);
    let limits = Limits {
        attempt: Duration::from_secs(20),
        body: 4,
    };
    let table = [
        (
            "connection refused",
            closed_port,
            "connect",
            Class::Unavailable,
        ),
        (
            "closed without a response",
            server("").await,
            "broken",
            Class::Unanswered,
        ),
        (
            "truncated response",
            server("HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\nab").await,
            "broken",
            Class::Unanswered,
        ),
        (
            "no HTTP",
            server("hello\r\n\r\n").await,
            "broken",
            Class::Unanswered,
        ),
        (
            "too large",
            server(OK).await,
            "too-large",
            Class::Unanswered,
        ),
    ];
    for (name, address, code, class) in table {
        let url = format!("http://{address}/");
        let failure = http(limits).send(get(&url)).await.expect_err(name);
        let write = failure.told(RequestKind::Write);
        assert_eq!((write.code.as_str(), write.class), (code, class), "{name}");
        let read = failure.told(RequestKind::Read);
        assert_eq!(read.class, Class::Unavailable, "{name}");
    }
}

#[tokio::test]
async fn a_missing_response_times_out() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    let limits = Limits {
        attempt: Duration::from_millis(50),
        ..Limits::default()
    };
    let failure = http(limits)
        .send(get(&url))
        .await
        .expect_err("the server never responds");
    assert_eq!(failure, TransportError::Late(limits.attempt));
}

/// Returns a self-signed certificate for `cloud.example` as PEM, and a TLS acceptor that presents it.
fn self_signed_server() -> (String, tokio_rustls::TlsAcceptor) {
    let generated = rcgen::generate_simple_self_signed(["cloud.example".to_owned()]).unwrap();
    let key = PrivatePkcs8KeyDer::from(generated.signing_key.serialize_der());
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![generated.cert.der().clone()], PrivateKeyDer::from(key))
        .unwrap();
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
    (generated.cert.pem(), acceptor)
}

/// Starts a proxy that accepts `Basic dTpw` and then acts as the TLS server itself, whichever host the client requested.
async fn proxy(
    acceptor: tokio_rustls::TlsAcceptor,
) -> (SocketAddr, tokio::sync::mpsc::Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (sender, received) = tokio::sync::mpsc::channel(16);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let received = head(&mut stream).await;
            let allowed = received
                .to_ascii_lowercase()
                .contains("proxy-authorization: basic dtpw");
            let _ = sender.send(received).await;
            let response: &[u8] = if allowed {
                b"HTTP/1.1 200 OK\r\n\r\n"
            } else {
                b"HTTP/1.1 407 Proxy Authentication Required\r\n\r\n"
            };
            let _ = stream.write_all(response).await;
            if allowed {
                let _ = serve(&acceptor, stream).await;
            }
        }
    });
    (address, received)
}

async fn serve(acceptor: &tokio_rustls::TlsAcceptor, stream: TcpStream) -> std::io::Result<()> {
    let mut stream = acceptor.accept(stream).await?;
    head(&mut stream).await;
    answer(&mut stream).await
}

async fn answer(stream: &mut (impl AsyncWrite + Unpin)) -> std::io::Result<()> {
    stream.write_all(OK.as_bytes()).await?;
    stream.shutdown().await
}

#[tokio::test]
async fn connects_through_a_proxy_with_an_extra_ca() {
    let (ca, acceptor) = self_signed_server();
    let (address, mut received) = proxy(acceptor).await;
    let trust = TrustStore::new(Some(ca.as_bytes())).unwrap();
    let system_roots = TrustStore::new(None).unwrap();
    let table = [
        ("authenticated", "u:p@", &trust, None),
        ("not authenticated", "", &trust, Some("connect")),
        (
            "a CA that is not known",
            "u:p@",
            &system_roots,
            Some("connect"),
        ),
    ];
    for (name, user, trust, want) in table {
        let proxy = Proxy::new(&format!("http://{user}{address}"), "").unwrap();
        let http = HttpClient::new(trust, Some(&proxy), Limits::default());
        let got = http.send(get("https://cloud.example/x")).await;
        let request_head = received.recv().await.unwrap();
        assert!(
            request_head.starts_with("CONNECT cloud.example:443 HTTP/1.1\r\n"),
            "{name}: {request_head}"
        );
        let error = got
            .as_ref()
            .err()
            .map(|failure| failure.told(RequestKind::Write).code);
        assert_eq!(error.as_deref(), want, "{name}: {got:?}");
    }
}

#[test]
fn an_invalid_extra_ca_is_rejected() {
    let broken = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
    let table = [
        ("", "the extra CA bundle contains no certificate"),
        (broken, "a certificate in the extra CA bundle is invalid"),
    ];
    for (pem, want) in table {
        let error = TrustStore::new(Some(pem.as_bytes()))
            .expect_err(want)
            .to_string();
        assert!(error.starts_with(want), "{error}");
    }
}
