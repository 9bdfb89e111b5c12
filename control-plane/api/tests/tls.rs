//! Tests of the API server over TLS: protocols, client certificates, certificate rotation and connection limits.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use evenkeel_api::{
    Limits, Server,
    auth::{
        Attributes, Authenticator, Authorizer, BadCredential, Credentials, Decision, UserInfo,
        certificate::CertificateAuthenticator,
    },
};
use http::{Request, StatusCode};
use http_body_util::{BodyExt as _, Empty, Full};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose};
use rustls::{
    ClientConfig, RootCertStore, ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName},
    server::WebPkiClientVerifier,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    sync::watch,
    time::timeout,
};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tokio_util::sync::CancellationToken;

const DEADLINE: Duration = Duration::from_secs(20);

struct TestCa {
    issuer: Issuer<'static, KeyPair>,
    certificate: CertificateDer<'static>,
}

impl TestCa {
    fn new() -> Self {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        params.distinguished_name.push(DnType::CommonName, "ca");
        let certificate = params.self_signed(&key).unwrap().der().clone();
        Self {
            issuer: Issuer::new(params, key),
            certificate,
        }
    }

    fn issue(&self, name: &str) -> (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>) {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        (vec![certificate.der().clone()], key.into())
    }

    fn roots(&self) -> Arc<RootCertStore> {
        let mut roots = RootCertStore::empty();
        roots.add(self.certificate.clone()).unwrap();
        Arc::new(roots)
    }

    fn server(&self) -> Arc<ServerConfig> {
        let (chain, key) = self.issue("server");
        let verifier = WebPkiClientVerifier::builder_with_provider(self.roots(), provider())
            .allow_unauthenticated()
            .build()
            .unwrap();
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_client_cert_verifier(verifier)
            .with_single_cert(chain, key)
            .unwrap();
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Arc::new(config)
    }

    fn client(&self, name: Option<&str>, protocol: &[u8]) -> ClientConfig {
        let builder = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(self.roots());
        let mut config = match name {
            Some(name) => {
                let (chain, key) = self.issue(name);
                builder.with_client_auth_cert(chain, key).unwrap()
            }
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = vec![protocol.to_vec()];
        config
    }
}

/// An authorizer that allows only one user.
struct AllowOnly(&'static str);

impl Authorizer for AllowOnly {
    fn authorize(&self, user: &UserInfo, _: &Attributes) -> Decision {
        if user.name == self.0 {
            Decision::Allow
        } else {
            Decision::NoOpinion
        }
    }
}

/// A certificate authenticator that revokes all certificates once its generation counter is not zero.
struct Revocable(CertificateAuthenticator, AtomicU64);

impl Authenticator for Revocable {
    fn authenticate(
        &self,
        credentials: &Credentials<'_>,
    ) -> Result<Option<UserInfo>, BadCredential> {
        let user = self.0.authenticate(credentials)?;
        Ok(user.filter(|_| self.edition() == 0))
    }

    fn edition(&self) -> u64 {
        self.1.load(Ordering::Relaxed)
    }
}

struct TestServer {
    server: Arc<Server>,
    authenticator: Arc<Revocable>,
    address: std::net::SocketAddr,
    certificates: watch::Sender<Arc<ServerConfig>>,
    shutdown: CancellationToken,
    task: tokio::task::JoinHandle<std::io::Result<()>>,
}

async fn start(ca: &TestCa, limits: Limits) -> TestServer {
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    #[expect(clippy::disallowed_methods, reason = "tests may read the clock")]
    let clock = Arc::new(jiff::Timestamp::now);
    let authenticator = Arc::new(Revocable(
        CertificateAuthenticator::new(clock),
        AtomicU64::new(0),
    ));
    let server = crate::small::builder()
        .limits(limits)
        .authenticator(Arc::clone(&authenticator) as _)
        .authorizer(Arc::new(AllowOnly("alice")))
        .build();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (certificates, receiver) = watch::channel(ca.server());
    let shutdown = CancellationToken::new();
    let serving = Arc::clone(&server).serve(listener, Some(receiver), shutdown.clone());
    let task = tokio::spawn(serving);
    TestServer {
        server,
        authenticator,
        address,
        certificates,
        shutdown,
        task,
    }
}

impl TestServer {
    async fn connect(&self, config: ClientConfig) -> std::io::Result<TlsStream<TcpStream>> {
        let stream = TcpStream::connect(self.address).await?;
        let name = ServerName::try_from("localhost").unwrap();
        TlsConnector::from(Arc::new(config))
            .connect(name, stream)
            .await
    }

    async fn get(&self, config: ClientConfig, path: &str) -> (StatusCode, Bytes) {
        let http2 = config.alpn_protocols[0] == b"h2";
        let stream = TokioIo::new(self.connect(config).await.unwrap());
        let request = Request::builder()
            .uri(format!("https://localhost{path}"))
            .header("host", "localhost")
            .body(Empty::<Bytes>::new())
            .unwrap();
        let response = if http2 {
            let (mut sender, connection) =
                hyper::client::conn::http2::handshake(TokioExecutor::new(), stream)
                    .await
                    .unwrap();
            tokio::spawn(connection);
            sender.send_request(request).await.unwrap()
        } else {
            let (mut sender, connection) =
                hyper::client::conn::http1::handshake(stream).await.unwrap();
            tokio::spawn(connection);
            sender.send_request(request).await.unwrap()
        };
        let code = response.status();
        (
            code,
            response.into_body().collect().await.unwrap().to_bytes(),
        )
    }

    async fn stop(self) {
        self.shutdown.cancel();
        timeout(DEADLINE, self.task)
            .await
            .expect("the server stops")
            .unwrap()
            .unwrap();
    }
}

#[tokio::test]
async fn a_client_certificate_identifies_the_user() {
    let ca = TestCa::new();
    let server = start(&ca, Limits::default()).await;
    for (name, protocol, code) in [
        (Some("alice"), b"h2".as_slice(), StatusCode::OK),
        (Some("alice"), b"http/1.1", StatusCode::OK),
        (Some("bob"), b"h2", StatusCode::FORBIDDEN),
        (None, b"h2", StatusCode::FORBIDDEN),
    ] {
        let config = ca.client(name, protocol);
        let (actual_code, body) = server.get(config, "/api/v1/configmaps").await;
        assert_eq!(actual_code, code, "{name:?} {body:?}");
    }
    let config = ca.client(None, b"h2");
    assert_eq!(server.get(config, "/healthz").await.0, StatusCode::OK);
    server.stop().await;
}

/// Revoking a certificate must take effect at once on open connections, and must end their watches.
#[tokio::test]
async fn revocation_applies_to_open_connections_and_watches() {
    let ca = TestCa::new();
    let server = start(&ca, Limits::default()).await;
    let alice = Arc::new(UserInfo {
        name: "alice".to_owned(),
        ..UserInfo::default()
    });
    let create = async |path: &str| {
        let object = Full::new(Bytes::from_static(br#"{"metadata": {"name": "a"}}"#));
        let request = Request::post(path).body(object).unwrap();
        let response = server.server.answer_as(Arc::clone(&alice), request).await;
        assert_eq!(response.status(), StatusCode::CREATED);
    };
    create("/api/v1/namespaces").await;
    let stream = server.connect(ca.client(Some("alice"), b"h2")).await;
    let (sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream.unwrap()))
            .await
            .unwrap();
    tokio::spawn(connection);
    let list_config_maps = async |query: &str| {
        let request = Request::get(format!("https://localhost/api/v1/configmaps{query}"))
            .body(Empty::<Bytes>::new())
            .unwrap();
        sender.clone().send_request(request).await.unwrap()
    };
    let watch = list_config_maps("?watch=true").await;
    assert_eq!(watch.status(), StatusCode::OK);

    server.authenticator.1.store(1, Ordering::Relaxed);
    create("/api/v1/namespaces/a/configmaps").await;
    let events = timeout(DEADLINE, watch.into_body().collect()).await;
    let events = events.expect("the watch ends").unwrap().to_bytes();
    assert!(events.is_empty(), "{events:?}");
    assert_eq!(list_config_maps("").await.status(), StatusCode::FORBIDDEN);
    server.stop().await;
}

#[tokio::test]
async fn the_serving_certificate_rotates_without_a_restart() {
    let (old, new) = (TestCa::new(), TestCa::new());
    let server = start(&old, Limits::default()).await;
    let get = |ca: &TestCa| server.get(ca.client(None, b"h2"), "/healthz");
    assert_eq!(get(&old).await.0, StatusCode::OK);
    server.certificates.send(new.server()).unwrap();
    assert_eq!(get(&new).await.0, StatusCode::OK);
    assert!(server.connect(old.client(None, b"h2")).await.is_err());
    server.stop().await;
}

#[tokio::test]
async fn a_stalled_handshake_times_out() {
    let ca = TestCa::new();
    let limits = Limits {
        handshake_timeout: Duration::from_millis(50),
        ..Limits::default()
    };
    let server = start(&ca, limits).await;
    let mut silent = TcpStream::connect(server.address).await.unwrap();
    let mut rest = Vec::new();
    timeout(DEADLINE, silent.read_to_end(&mut rest))
        .await
        .expect("the connection is closed")
        .ok();
    assert!(rest.is_empty());
    server.stop().await;
}

/// Simulates a pulled cable: the connection stays open, but the client does not answer pings.
#[tokio::test]
async fn an_unresponsive_client_is_disconnected() {
    let ca = TestCa::new();
    let limits = Limits {
        ping_interval: Duration::from_millis(50),
        ping_timeout: Duration::from_millis(50),
        ..Limits::default()
    };
    let server = start(&ca, limits).await;
    let config = ca.client(Some("alice"), b"h2");
    let mut gone = server.connect(config).await.unwrap();
    // Send the HTTP/2 preface with empty settings, and nothing after it.
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    gone.write_all(preface).await.unwrap();
    gone.flush().await.unwrap();
    let mut rest = Vec::new();
    timeout(DEADLINE, gone.read_to_end(&mut rest))
        .await
        .expect("the connection is closed")
        .ok();
    assert!(!rest.is_empty(), "the server accepted the preface");
    server.stop().await;
}

#[tokio::test]
async fn connections_beyond_the_limit_are_closed() {
    let ca = TestCa::new();
    let limits = Limits {
        max_connections: 1,
        ..Limits::default()
    };
    let server = start(&ca, limits).await;
    let first = server.connect(ca.client(None, b"h2")).await.unwrap();
    assert!(server.connect(ca.client(None, b"h2")).await.is_err());
    drop(first);
    timeout(DEADLINE, async {
        while server.connect(ca.client(None, b"h2")).await.is_err() {
            tokio::task::yield_now().await;
        }
    })
    .await
    .expect("the connection slot is released");
    server.stop().await;
}

#[tokio::test]
async fn a_server_drains_its_connections_and_accepts_new_ones() {
    let ca = TestCa::new();
    let server = start(&ca, Limits::default()).await;
    let config = || ca.client(Some("alice"), b"h2");
    let stream = TokioIo::new(server.connect(config()).await.unwrap());
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), stream)
            .await
            .unwrap();
    let connection = tokio::spawn(connection);
    let watch = Request::builder()
        .uri("https://localhost/api/v1/configmaps?watch=true")
        .body(Empty::<Bytes>::new())
        .unwrap();
    let watch = sender.send_request(watch).await.unwrap();
    assert_eq!(watch.status(), StatusCode::OK);
    let mut events = watch.into_body();
    let early = timeout(Duration::from_millis(50), events.frame()).await;
    assert!(early.is_err(), "the watch stays open");

    server.server.dismiss();
    let rest = timeout(DEADLINE, events.collect()).await;
    let rest = rest.expect("the watch ends").expect("cleanly");
    assert!(rest.to_bytes().is_empty());
    let ended = timeout(DEADLINE, connection).await;
    ended.expect("the connection ends").unwrap().unwrap();
    assert_eq!(server.get(config(), "/healthz").await.0, StatusCode::OK);
    server.stop().await;
}

#[tokio::test]
async fn the_rate_limit_applies_per_user() {
    let ca = TestCa::new();
    let limits = Limits {
        max_rate_per_identity: 1,
        ..Limits::default()
    };
    let server = start(&ca, limits).await;
    let mut codes = Vec::new();
    for _ in 0..6 {
        let config = ca.client(Some("bob"), b"h2");
        codes.push(server.get(config, "/api/v1/configmaps").await.0.as_u16());
    }
    assert_eq!(codes[..4], [403; 4], "the burst is four seconds");
    assert!(codes.contains(&429), "{codes:?}");
    let alice = ca.client(Some("alice"), b"h2");
    let (code, _) = server.get(alice, "/api/v1/configmaps").await;
    assert_eq!(code, StatusCode::OK);
    server.stop().await;
}

fn provider() -> Arc<rustls::crypto::CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}
