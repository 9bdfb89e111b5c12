//! Tests of starts, restarts, invalid files, renewal and hot reload, over real TLS in this process.

use std::{fs, io::Write as _, os::unix::fs::PermissionsExt as _};

use evenkeel_api::auth::certificate::CertificateAuthenticator;
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, KeyPair};
use rustls::{
    ClientConfig, HandshakeKind, RootCertStore,
    client::Resumption,
    pki_types::{PrivateKeyDer, ServerName, UnixTime},
    time_provider::TimeProvider,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio_rustls::{TlsAcceptor, TlsConnector, client::TlsStream};

use super::*;

const DAY: Duration = Duration::from_hours(24);

fn start() -> Timestamp {
    "2030-01-01T00:00:00Z".parse().unwrap()
}

fn days(n: u32) -> Timestamp {
    start() + DAY * n
}

fn options(directory: &Path) -> PkiOptions {
    PkiOptions {
        data_dir: directory.into(),
        bind: "127.0.0.1:6443".parse().unwrap(),
        advertise: vec!["fleet.example.com".into()],
        operator_ca: None,
        sni: None,
    }
}

fn open(directory: &Path) -> Pki {
    Pki::open(&options(directory), start()).unwrap()
}

/// A clock for rustls.
#[derive(Clone)]
struct At(Clock);

impl fmt::Debug for At {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("At")
    }
}

impl TimeProvider for At {
    fn current_time(&self) -> Option<UnixTime> {
        let seconds = u64::try_from((self.0)().as_second()).ok()?;
        Some(UnixTime::since_unix_epoch(Duration::from_secs(seconds)))
    }
}

fn fixed(now: Timestamp) -> Clock {
    Arc::new(move || now)
}

/// Returns a client that trusts one CA, with or without a client certificate.
fn client(
    trusted: &CertificateAuthority,
    identity: Option<(CertificateDer<'static>, KeyPair)>,
    clock: Clock,
) -> Arc<ClientConfig> {
    let mut roots = RootCertStore::empty();
    roots.add(trusted.certificate().clone()).unwrap();
    let builder = ClientConfig::builder_with_details(provider(), Arc::new(At(clock)))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots);
    let mut config = match identity {
        None => builder.with_no_client_auth(),
        Some((certificate, key)) => builder
            .with_client_auth_cert(
                vec![certificate],
                PrivateKeyDer::Pkcs8(key.serialize_der().into()),
            )
            .unwrap(),
    };
    config.resumption = Resumption::in_memory_sessions(4);
    config.alpn_protocols = vec![b"h2".to_vec()];
    Arc::new(config)
}

fn client_certificate(
    ca: &CertificateAuthority,
    lifetime: Duration,
    now: Timestamp,
) -> (CertificateDer<'static>, KeyPair) {
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::default();
    params.distinguished_name =
        subject("system:karmada:agent:north", Some("system:karmada:agents"));
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    let certificate = ca.issue(params, &key, lifetime, now).unwrap();
    (certificate.der().clone(), key)
}

type ServerSide = tokio_rustls::server::TlsStream<tokio::io::DuplexStream>;

/// Performs a handshake and exchanges one byte. Returns both ends of the connection, or the first error.
async fn connect(
    server: &Arc<ServerConfig>,
    server_time: Timestamp,
    client: &Arc<ClientConfig>,
) -> Result<(ServerSide, TlsStream<tokio::io::DuplexStream>), String> {
    let mut server = ServerConfig::clone(server);
    server.time_provider = Arc::new(At(fixed(server_time)));
    let (near, far) = tokio::io::duplex(1 << 16);
    let accept = async {
        let mut stream = TlsAcceptor::from(Arc::new(server)).accept(near).await?;
        stream.write_all(b"x").await?;
        stream.flush().await?;
        Ok::<_, std::io::Error>(stream)
    };
    let dial = async {
        let mut stream = TlsConnector::from(Arc::clone(client))
            .connect(ServerName::try_from("localhost").unwrap(), far)
            .await?;
        stream.read_exact(&mut [0]).await?;
        Ok::<_, std::io::Error>(stream)
    };
    match tokio::join!(accept, dial) {
        (Ok(server), Ok(client)) => Ok((server, client)),
        (Err(server), _) => Err(format!("server: {server}")),
        (_, Err(client)) => Err(format!("client: {client}")),
    }
}

#[test]
fn a_restart_keeps_the_ca_and_the_kubeconfig() {
    let directory = tempfile::tempdir().unwrap();
    let first = open(directory.path());
    let path = directory.path().join("admin.kubeconfig");
    let kubeconfig = fs::read_to_string(&path).unwrap();
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!(mode(&path), 0o600);
    for name in ["ca.key", "ca.crt"] {
        assert_eq!(mode(&directory.path().join("pki").join(name)), 0o600);
    }
    assert!(kubeconfig.contains("server: https://127.0.0.1:6443"));

    let second = Pki::open(&options(directory.path()), days(30)).unwrap();
    assert_eq!(first.ca().pin(), second.ca().pin());
    assert!(first.ca().pin().starts_with("sha256:") && first.ca().pin().len() == 7 + 64);
    assert_eq!(fs::read_to_string(&path).unwrap(), kubeconfig);
}

#[test]
fn the_kubeconfig_is_rewritten_when_expiring_outdated_or_invalid() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("admin.kubeconfig");
    open(directory.path());
    let mut last = fs::read_to_string(&path).unwrap();
    let mut expect_new = |what: &str, act: &dyn Fn()| {
        act();
        let now = fs::read_to_string(&path).unwrap();
        assert_ne!(now, last, "{what}");
        last = now;
    };
    expect_new("near expiry", &|| {
        Pki::open(&options(directory.path()), days(300)).unwrap();
    });
    expect_new("address", &|| {
        let mut options = options(directory.path());
        options.bind = "[::]:7443".parse().unwrap();
        Pki::open(&options, days(300)).unwrap();
    });
    assert!(last.contains("server: https://[::1]:7443"));
    let mut expect_new = |what: &str, act: &dyn Fn()| {
        act();
        let now = fs::read_to_string(&path).unwrap();
        assert_ne!(now, last, "{what}");
        last = now;
    };
    expect_new("authority", &|| {
        fs::remove_dir_all(directory.path().join("pki")).unwrap();
        open(directory.path());
    });
    expect_new("broken", &|| {
        fs::write(&path, "clusters: [").unwrap();
        open(directory.path());
    });
}

#[test]
fn an_invalid_ca_is_rejected_with_path_and_reason() {
    type Break = fn(&Path, &Path);
    let cases: [(&str, Break, &str, &str); 6] = [
        (
            "the key is gone",
            |_, key| fs::remove_file(key).unwrap(),
            "ca.key",
            "entity not found",
        ),
        (
            "the key does not match",
            |_, key| fs::write(key, KeyPair::generate().unwrap().serialize_pem()).unwrap(),
            "ca.key",
            "not the key of the certificate in",
        ),
        (
            "the key is cut off",
            |_, key| fs::write(key, &fs::read(key).unwrap()[..80]).unwrap(),
            "ca.key",
            "holds no PRIVATE KEY block",
        ),
        (
            "the certificate is empty",
            |certificate, _| fs::write(certificate, "").unwrap(),
            "ca.crt",
            "holds no CERTIFICATE block",
        ),
        (
            "the certificate is noise",
            |certificate, _| {
                fs::write(
                    certificate,
                    "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n",
                )
                .unwrap();
            },
            "ca.crt",
            "not a certificate",
        ),
        (
            "the certificate is not a CA",
            |certificate, key| {
                let leaf = KeyPair::from_pem(&fs::read_to_string(key).unwrap()).unwrap();
                let params = CertificateParams::new(["x".to_owned()]).unwrap();
                fs::write(certificate, params.self_signed(&leaf).unwrap().pem()).unwrap();
            },
            "ca.crt",
            "not a CA certificate",
        ),
    ];
    for (what, damage, file, reason) in cases {
        let directory = tempfile::tempdir().unwrap();
        open(directory.path());
        let pki = directory.path().join("pki");
        damage(&pki.join("ca.crt"), &pki.join("ca.key"));
        let error = Pki::open(&options(directory.path()), start())
            .map(drop)
            .unwrap_err()
            .to_string();
        assert!(
            error.starts_with(&pki.join(file).display().to_string()) && error.contains(reason),
            "{what}: {error}"
        );
        assert!(!error.contains("BEGIN"), "{what}: {error}");
    }
    let directory = tempfile::tempdir().unwrap();
    open(directory.path());
    for (now, reason) in [
        (days(4000), "expired at"),
        ("2029-01-01T00:00:00Z".parse().unwrap(), "not valid before"),
    ] {
        let error = Pki::open(&options(directory.path()), now)
            .map(drop)
            .unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
    }
}

#[test]
fn a_key_left_by_a_crash_in_the_first_start_does_not_stop_the_second() {
    let directory = tempfile::tempdir().unwrap();
    open(directory.path());
    fs::remove_file(directory.path().join("pki/ca.crt")).unwrap();
    open(directory.path());
}

#[tokio::test]
async fn client_certificates_are_optional_and_identify_the_user() {
    let directory = tempfile::tempdir().unwrap();
    let pki = open(directory.path());
    let server = pki.server_config().borrow().clone();
    let anonymous = client(&pki.ca(), None, fixed(start()));
    let (near, far) = connect(&server, start(), &anonymous).await.unwrap();
    assert!(near.get_ref().1.peer_certificates().is_none());
    assert_eq!(far.get_ref().1.alpn_protocol(), Some(&b"h2"[..]));

    let known = client(
        &pki.ca(),
        Some(client_certificate(&pki.ca(), DAY, start())),
        fixed(start()),
    );
    let (near, _far) = connect(&server, start(), &known).await.unwrap();
    let leaf = near.get_ref().1.peer_certificates().unwrap()[0].clone();
    let identity = CertificateAuthenticator::identity(&leaf).unwrap();
    assert_eq!(identity.user.name, "system:karmada:agent:north");
    assert_eq!(identity.user.groups, ["system:karmada:agents"]);
    assert_eq!(identity.not_after, days(1));
}

#[tokio::test]
async fn certificates_that_were_issued_while_the_clock_was_ahead_lock_no_agent_out() {
    let directory = tempfile::tempdir().unwrap();
    let pki = open(directory.path());
    let admin = |pki: &Pki| not_after(&pki.admin().certificate).unwrap();
    let before = admin(&pki);
    pki.refresh(days(400));
    let early = client_certificate(&pki.ca(), DAY, days(400));
    pki.refresh(start());
    assert_eq!(admin(&pki), before);
    let (server, agent) = (
        pki.server_config().borrow().clone(),
        client(&pki.ca(), Some(early), fixed(start())),
    );
    connect(&server, start(), &agent).await.unwrap();
}

#[tokio::test]
async fn foreign_and_expired_certificates_fail_the_handshake_and_say_why() {
    let (ours, theirs) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (ours, theirs) = (open(ours.path()), open(theirs.path()));
    let server = ours.server_config().borrow().clone();
    let with = |ca: &CertificateAuthority, now| {
        client(
            &ours.ca(),
            Some(client_certificate(ca, DAY, now)),
            fixed(start()),
        )
    };
    for (what, client, server_time, expected) in [
        (
            "foreign",
            with(&theirs.ca(), start()),
            start(),
            "UnknownIssuer",
        ),
        (
            "expired",
            with(&ours.ca(), start()),
            days(2),
            "certificate expired",
        ),
    ] {
        let error = connect(&server, server_time, &client)
            .await
            .map(drop)
            .unwrap_err();
        assert!(error.contains(expected), "{what}: {error}");
    }
    // A client that trusts another CA rejects the server.
    let stranger = client(&theirs.ca(), None, fixed(start()));
    let error = connect(&server, start(), &stranger)
        .await
        .map(drop)
        .unwrap_err();
    assert!(
        error.contains("UnknownCA") || error.contains("UnknownIssuer"),
        "{error}"
    );
}

#[test]
fn an_expired_certificate_is_rejected_on_an_open_connection() {
    use evenkeel_api::auth::{Authenticator as _, Credentials};
    let directory = tempfile::tempdir().unwrap();
    let pki = open(directory.path());
    let (certificate, _) = client_certificate(&pki.ca(), DAY, start());
    let authenticate_at = |now| {
        CertificateAuthenticator::new(fixed(now)).authenticate(&Credentials {
            certificate: Some(&certificate),
            bearer: None,
            audiences: &[],
        })
    };
    assert!(authenticate_at(start()).unwrap().is_some());
    assert!(authenticate_at(days(1)).unwrap().is_some());
    let error = authenticate_at(days(2)).unwrap_err().to_string();
    assert_eq!(
        error,
        "client certificate of \"system:karmada:agent:north\" expired at 2030-01-02T00:00:00Z"
    );
}

/// Returns a wall clock that advances with tokio's time.
fn tokio_clock() -> Clock {
    let zero = tokio::time::Instant::now();
    Arc::new(move || start() + zero.elapsed())
}

#[tokio::test(start_paused = true)]
async fn the_serving_certificate_is_renewed_before_it_expires_and_swapped_under_open_connections() {
    let directory = tempfile::tempdir().unwrap();
    let pki = Arc::new(open(directory.path()));
    let clock = tokio_clock();
    let stop = CancellationToken::new();
    let task = tokio::spawn({
        let (pki, clock, stop) = (Arc::clone(&pki), Arc::clone(&clock), stop.clone());
        async move { pki.run(clock, stop).await }
    });
    let mut config = pki.server_config();
    let before = config.borrow_and_update().clone();
    let client = client(&pki.ca(), None, Arc::clone(&clock));
    let (mut old_near, mut old_far) = connect(&before, clock(), &client).await.unwrap();

    // Sleeping through these days would run every periodic check.
    tokio::time::advance(DAY * 59).await;
    tokio::time::sleep(DAY / 24).await;
    assert!(!config.has_changed().unwrap(), "renewed too early");
    tokio::time::timeout(DAY * 2, config.changed())
        .await
        .unwrap()
        .unwrap();
    let after = config.borrow_and_update().clone();
    assert!(pki.serving_not_after() > clock() + DAY * 85);

    // The open connection keeps working. A new client gets the new certificate, and can then resume its session.
    old_far.write_all(b"still here").await.unwrap();
    old_far.flush().await.unwrap();
    let mut received = [0; 10];
    old_near.read_exact(&mut received).await.unwrap();
    assert_eq!(&received, b"still here");
    let leaf = |far: &TlsStream<_>| far.get_ref().1.peer_certificates().unwrap()[0].clone();
    let fresh = self::client(&pki.ca(), None, Arc::clone(&clock));
    let (_near, far) = connect(&after, clock(), &fresh).await.unwrap();
    assert_ne!(leaf(&far), leaf(&old_far));
    let (_near, far) = connect(&after, clock(), &fresh).await.unwrap();
    assert_eq!(
        far.get_ref().1.handshake_kind(),
        Some(HandshakeKind::Resumed)
    );

    // The first certificate has expired by now, but its successor is valid.
    tokio::time::advance(DAY * 40).await;
    let (_near, _far) = connect(
        &config.borrow_and_update().clone(),
        clock(),
        &self::client(&pki.ca(), None, Arc::clone(&clock)),
    )
    .await
    .unwrap();
    stop.cancel();
    task.await.unwrap();
}

#[tokio::test]
async fn session_tickets_survive_a_renewal() {
    let directory = tempfile::tempdir().unwrap();
    let pki = open(directory.path());
    let client = client(&pki.ca(), None, fixed(start()));
    let before = pki.server_config().borrow().clone();
    connect(&before, start(), &client).await.unwrap();
    pki.refresh(days(80));
    let after = pki.server_config().borrow().clone();
    assert!(!Arc::ptr_eq(&before, &after));
    let (_near, far) = connect(&after, start(), &client).await.unwrap();
    assert_eq!(
        far.get_ref().1.handshake_kind(),
        Some(HandshakeKind::Resumed)
    );
}

/// A CA and a serving certificate that the operator supplies.
struct Operator {
    directory: tempfile::TempDir,
    ca: CertificateAuthority,
}

impl Operator {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let ca = CertificateAuthority::open_or_create(directory.path(), start()).unwrap();
        let operator = Self { directory, ca };
        operator.write_serving(&operator.ca, DAY * 10);
        operator
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn write_serving(&self, ca: &CertificateAuthority, lifetime: Duration) {
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new(["localhost".to_owned()]).unwrap();
        let certificate = ca.issue(params, &key, lifetime, start()).unwrap();
        fs::write(self.path("tls.crt"), certificate.pem()).unwrap();
        // openssl writes an `EC PARAMETERS` block before an EC key.
        let mut file = fs::File::create(self.path("tls.key")).unwrap();
        write!(
            file,
            "-----BEGIN EC PARAMETERS-----\nBggqhkjOPQMBBw==\n-----END EC PARAMETERS-----\n{}",
            key.serialize_pem()
        )
        .unwrap();
    }

    fn options(&self, data_dir: &Path) -> PkiOptions {
        PkiOptions {
            operator_ca: Some(CaFiles {
                extra: None,
                certificate: self.path("ca.crt"),
                key: self.path("ca.key"),
                serving: Some(ServingFiles {
                    certificate: self.path("tls.crt"),
                    key: self.path("tls.key"),
                }),
            }),
            ..options(data_dir)
        }
    }
}

#[tokio::test]
async fn operator_files_are_reloaded_unless_invalid() {
    let operator = Operator::new();
    let data = tempfile::tempdir().unwrap();
    let pki = Pki::open(&operator.options(data.path()), start()).unwrap();
    assert_eq!(pki.ca().pin(), operator.ca.pin());
    assert!(!data.path().join("pki").exists(), "no CA is generated");
    let config = |pki: &Pki| pki.server_config().borrow().clone();
    let trusting = client(&operator.ca, None, fixed(start()));
    connect(&config(&pki), start(), &trusting).await.unwrap();

    let first = config(&pki);
    pki.refresh(start());
    assert!(Arc::ptr_eq(&first, &config(&pki)), "nothing changed");

    fs::write(operator.path("tls.crt"), "half a fi").unwrap();
    pki.refresh(start());
    assert!(
        Arc::ptr_eq(&first, &config(&pki)),
        "a broken file changes nothing"
    );

    operator.write_serving(&operator.ca, DAY * 20);
    pki.refresh(start());
    assert!(
        !Arc::ptr_eq(&first, &config(&pki)),
        "a valid file is loaded"
    );
    assert_eq!(pki.serving_not_after(), days(20));
    connect(&config(&pki), start(), &trusting).await.unwrap();
}

/// Returns whether a client that trusts one CA and asks for a name completes a handshake.
async fn accepts(pki: &Pki, ca: &CertificateAuthority, name: &'static str) -> bool {
    let (near, far) = tokio::io::duplex(1 << 16);
    let server = tokio_rustls::TlsAcceptor::from(pki.server_config().borrow().clone());
    let client = tokio_rustls::TlsConnector::from(client(ca, None, fixed(start())));
    let (_, connected) = tokio::join!(
        server.accept(near),
        client.connect(name.try_into().unwrap(), far)
    );
    connected.is_ok()
}

#[tokio::test]
async fn a_certificate_of_another_ca_is_served_for_the_names_that_agents_do_not_use() {
    let (public, renewed, data) = (
        Operator::new(),
        Operator::new(),
        tempfile::tempdir().unwrap(),
    );
    let files = ServingFiles {
        certificate: public.path("tls.crt"),
        key: public.path("tls.key"),
    };
    let write = |ca: &CertificateAuthority, name: &str| {
        let (key, params) = (
            KeyPair::generate().unwrap(),
            CertificateParams::new([name.to_owned()]).unwrap(),
        );
        fs::write(
            &files.certificate,
            ca.issue(params, &key, DAY, start()).unwrap().pem(),
        )
        .unwrap();
        fs::write(&files.key, key.serialize_pem()).unwrap();
    };
    let options = PkiOptions {
        sni: Some(files.clone()),
        ..options(data.path())
    };
    write(&public.ca, "fleet.example.com");
    let error = Pki::open(&options, start()).unwrap_err().to_string();
    assert!(
        error.contains("needs a DNS name that --advertise"),
        "{error}"
    );

    write(&public.ca, "*.example.com");
    let pki = Pki::open(&options, start()).unwrap();
    assert!(accepts(&pki, &public.ca, "ui.example.com").await);
    for name in ["fleet.example.com", "localhost", "127.0.0.1"] {
        assert!(accepts(&pki, &pki.ca(), name).await, "{name}");
    }
    fs::write(&files.key, "half a fi").unwrap();
    pki.refresh(start());
    assert!(accepts(&pki, &public.ca, "ui.example.com").await);
    write(&renewed.ca, "ui.example.com");
    pki.refresh(days(2));
    assert!(accepts(&pki, &public.ca, "ui.example.com").await);
    pki.refresh(start());
    assert!(accepts(&pki, &renewed.ca, "ui.example.com").await);
}

#[tokio::test]
async fn an_operators_ca_is_reloaded_in_steps_that_lock_no_agent_out() {
    let (old, new, files) = (Operator::new(), Operator::new(), Operator::new());
    let set = |signer: &Operator, extra: &Operator| {
        for (from, to) in [
            (signer.path("ca.crt"), "ca.crt"),
            (signer.path("ca.key"), "ca.key"),
            (extra.path("ca.crt"), "extra.crt"),
        ] {
            fs::copy(from, files.path(to)).unwrap();
        }
    };
    let data = tempfile::tempdir().unwrap();
    let mut options = files.options(data.path());
    let paths = options.operator_ca.as_mut().unwrap();
    (paths.serving, paths.extra) = (None, Some(files.path("extra.crt")));
    set(&old, &old);
    let pki = Pki::open(&options, start()).unwrap();
    let (agent, _) = client_certificate(&old.ca, DAY, start());
    for (signer, extra, signs, is_trusted) in [
        (&new, &new, &old, true),
        (&old, &new, &old, true),
        (&new, &new, &old, true),
        (&new, &old, &new, true),
        (&new, &new, &new, false),
    ] {
        set(signer, extra);
        pki.refresh(start());
        assert!(accepts(&pki, &signs.ca, "localhost").await);
        assert_eq!(pki.authority().still_trusts(&agent), is_trusted);
    }
}

#[test]
fn an_invalid_operator_serving_certificate_is_rejected() {
    type Break = fn(&Operator);
    let cases: [(&str, Break, Timestamp, &str, &str); 4] = [
        (
            "from another CA",
            |operator| operator.write_serving(&Operator::new().ca, DAY),
            start(),
            "tls.crt",
            "not signed by the configured CA",
        ),
        ("expired", |_| {}, days(11), "tls.crt", "has expired"),
        (
            "another key",
            |operator| {
                fs::write(
                    operator.path("tls.key"),
                    KeyPair::generate().unwrap().serialize_pem(),
                )
                .unwrap();
            },
            start(),
            "tls.key",
            "the key does not match the certificate",
        ),
        (
            "no key",
            |operator| fs::remove_file(operator.path("tls.key")).unwrap(),
            start(),
            "tls.key",
            "entity not found",
        ),
    ];
    for (what, damage, now, file, reason) in cases {
        let (operator, data) = (Operator::new(), tempfile::tempdir().unwrap());
        damage(&operator);
        let error = Pki::open(&operator.options(data.path()), now)
            .map(drop)
            .unwrap_err()
            .to_string();
        assert!(
            error.starts_with(&operator.path(file).display().to_string()) && error.contains(reason),
            "{what}: {error}"
        );
    }
}
