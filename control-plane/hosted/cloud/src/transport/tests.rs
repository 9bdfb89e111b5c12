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
async fn server(answer: &'static str) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            head(&mut stream).await;
            let _ = stream.write_all(answer.as_bytes()).await;
        }
    });
    address
}

fn get(url: &str) -> Request<Bytes> {
    Request::get(url).body(Bytes::new()).unwrap()
}

fn http(limits: Limits) -> Http {
    Http::new(&Trust::new(None).unwrap(), None, limits)
}

#[tokio::test]
async fn an_answer_is_read_to_its_end() {
    let url = format!("http://{}/", server(OK).await);
    let answer = http(Limits::default()).send(get(&url)).await.unwrap();
    assert_eq!(
        (answer.status.as_u16(), &answer.body[..]),
        (200, &b"hello"[..])
    );
    assert_eq!(answer.retry_after(), Some(Duration::from_secs(7)));
}

#[tokio::test]
async fn what_goes_wrong() {
    let closed = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let nobody = closed.local_addr().unwrap();
    drop(closed);
    let limits = Limits {
        attempt: Duration::from_secs(20),
        body: 4,
    };
    let table = [
        ("connection refused", nobody, "connect", Class::Unavailable),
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
        let write = failure.told(Kind::Write);
        assert_eq!((write.code.as_str(), write.class), (code, class), "{name}");
        let read = failure.told(Kind::Read);
        assert_eq!(read.class, Class::Unavailable, "{name}");
    }
}

#[tokio::test]
async fn an_answer_that_does_not_come_is_late() {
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
    assert_eq!(failure, Failure::Late(limits.attempt));
}

/// Returns a self-signed certificate for `cloud.example` as PEM, and a TLS acceptor that presents it.
fn authority() -> (String, tokio_rustls::TlsAcceptor) {
    let made = rcgen::generate_simple_self_signed(["cloud.example".to_owned()]).unwrap();
    let key = PrivatePkcs8KeyDer::from(made.signing_key.serialize_der());
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![made.cert.der().clone()], PrivateKeyDer::from(key))
        .unwrap();
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
    (made.cert.pem(), acceptor)
}

/// Starts a proxy that accepts `Basic dTpw` and then acts as the TLS server itself, whichever host the client requested.
async fn proxy(
    acceptor: tokio_rustls::TlsAcceptor,
) -> (SocketAddr, tokio::sync::mpsc::Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (told, asked) = tokio::sync::mpsc::channel(16);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let asked = head(&mut stream).await;
            let allowed = asked
                .to_ascii_lowercase()
                .contains("proxy-authorization: basic dtpw");
            let _ = told.send(asked).await;
            let answer: &[u8] = if allowed {
                b"HTTP/1.1 200 OK\r\n\r\n"
            } else {
                b"HTTP/1.1 407 Proxy Authentication Required\r\n\r\n"
            };
            let _ = stream.write_all(answer).await;
            if allowed {
                let _ = serve(&acceptor, stream).await;
            }
        }
    });
    (address, asked)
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
async fn through_a_proxy_with_a_ca_of_ones_own() {
    let (ca, acceptor) = authority();
    let (address, mut asked) = proxy(acceptor).await;
    let trust = Trust::new(Some(ca.as_bytes())).unwrap();
    let strangers = Trust::new(None).unwrap();
    let table = [
        ("authenticated", "u:p@", &trust, None),
        ("not authenticated", "", &trust, Some("connect")),
        (
            "a CA that is not known",
            "u:p@",
            &strangers,
            Some("connect"),
        ),
    ];
    for (name, user, trust, want) in table {
        let proxy = Proxy::new(&format!("http://{user}{address}"), "").unwrap();
        let http = Http::new(trust, Some(&proxy), Limits::default());
        let got = http.send(get("https://cloud.example/x")).await;
        let heard = asked.recv().await.unwrap();
        assert!(
            heard.starts_with("CONNECT cloud.example:443 HTTP/1.1\r\n"),
            "{name}: {heard}"
        );
        let error = got
            .as_ref()
            .err()
            .map(|failure| failure.told(Kind::Write).code);
        assert_eq!(error.as_deref(), want, "{name}: {got:?}");
    }
}

#[test]
fn an_extra_ca_that_is_none_is_refused() {
    let broken = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
    let table = [
        ("", "the extra CA bundle contains no certificate"),
        (broken, "a certificate in the extra CA bundle is invalid"),
    ];
    for (pem, want) in table {
        let error = Trust::new(Some(pem.as_bytes()))
            .expect_err(want)
            .to_string();
        assert!(error.starts_with(want), "{error}");
    }
}
