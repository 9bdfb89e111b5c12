//! Behaviour specific to the etcd engine: several replicas on one prefix, outages, compaction of unwatched revisions,
//! authentication and invalid options.
#![cfg(feature = "etcd")]

use std::time::Duration;

use evenkeel_store::{
    CommitError, Key, ListQuery, OpenError, Resource, Store,
    engine::etcd::{EtcdCredentials, EtcdOptions, Retention},
};

use crate::common::{
    etcd::{Etcd, Proxy, free_address, open, options_for, shared, wait_until_writable},
    *,
};

/// Waits until `store` has reached the revision of `with`.
async fn caught_up(store: &Store, with: &Store) {
    tokio::time::timeout(Duration::from_secs(10), store.reached(with.revision()))
        .await
        .expect("in time");
}

#[tokio::test]
async fn replicas_see_each_others_writes_and_reject_stale_ones() {
    let address = shared();
    let etcd = options_for(address);
    let [one, two] = [open(&etcd, &options()).await, open(&etcd, &options()).await];
    let elsewhere = open(&options_for(address), &options()).await;
    let a = key("n", "a");
    let (_, mut watch) = two.list_and_watch(&all());
    let a1 = commit_create(&one, &a, "1").await;
    assert_eq!(describe_event(&next(&mut watch).await), "Added n/a 1");
    let a2 = commit_one(&two, update(&a, a1, "2")).await;
    // A conflict reports the current object, even if this replica's watch had not delivered it yet.
    match one.commit(vec![update(&a, a1, "3")]).await {
        Err(CommitError::Conflict { key, current }) => {
            assert_eq!(key, a);
            assert_eq!(current.map(|object| object.revision), Some(a2));
        }
        other => panic!("{:?}", other.err()),
    }
    assert!(one.commit(vec![create(&a, "4")]).await.is_err());
    commit_one(&one, delete(&a, a2)).await;
    assert_eq!(describe_event(&next(&mut watch).await), "Modified n/a 2");
    assert_eq!(describe_event(&next(&mut watch).await), "Deleted n/a 2");
    assert!(two.get(&a).is_none());
    assert!(
        elsewhere
            .list(&all(), &ListQuery::default(), &|_| true)
            .expect("a list at the current revision")
            .objects
            .is_empty()
    );
}

#[tokio::test]
async fn a_renewal_writes_nothing_to_etcd() {
    let address = shared();
    let etcd = options_for(address);
    let mut frequent_checkpoints = options();
    frequent_checkpoints.checkpoint_interval = Duration::from_millis(1);
    let store = open(&etcd, &frequent_checkpoints).await;
    let lease = lease("m1");
    let at = commit_create(&store, &lease, "0").await;
    for n in 1..=20 {
        store
            .renew(&lease, body("m1", &n.to_string()))
            .expect("renewed");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    let next = commit_create(&store, &key("n", "a"), "1").await;
    let (before, after) = (at.0, next.0);
    assert_eq!(after, before + 1, "twenty renewals made no revision");
    store.close().await.expect("closed");
    let store = open(&etcd, &options()).await;
    assert_eq!(
        value(&store.get(&lease).expect("the object exists").json),
        "0"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_relist_after_compaction_delivers_missed_changes() {
    let address = shared();
    let direct = options_for(address);
    let proxy = Proxy::start(address);
    let through = EtcdOptions {
        endpoints: vec![format!("http://{}", proxy.address)],
        ..direct.clone()
    };
    let (near, far) = (
        open(&direct, &options()).await,
        open(&through, &options()).await,
    );
    let (kept, changed, gone) = (key("n", "kept"), key("n", "changed"), key("n", "gone"));
    commit_create(&near, &kept, "1").await;
    let changed1 = commit_create(&near, &changed, "1").await;
    let gone1 = commit_create(&near, &gone, "1").await;
    caught_up(&far, &near).await;
    let seen = far.revision();
    let mut watch = far.watch(&all(), seen).expect("a watch");

    proxy.set_down(true);
    commit_one(&near, update(&changed, changed1, "2")).await;
    commit_one(&near, delete(&gone, gone1)).await;
    commit_create(&near, &key("n", "new"), "1").await;
    assert!(matches!(
        far.commit(vec![create(&key("n", "x"), "1")]).await,
        Err(CommitError::Unavailable(_))
    ));
    assert!(
        far.get(&gone).is_some(),
        "reads are still served from the cache"
    );
    near.compact();
    // Compaction runs in the background. Poll until a read at the old revision fails as compacted.
    let probe = Etcdctl(address);
    probe.wait_until_compacted(seen.0).await;
    proxy.set_down(false);

    for text in ["Modified n/changed 2", "Added n/new 1", "Deleted n/gone 1"] {
        assert_eq!(describe_event(&next(&mut watch).await), text);
    }
    wait_until_writable(&far).await;
    let paths = |store: &Store| -> Vec<_> {
        let listing = store.list(&all(), &ListQuery::default(), &|_| true);
        let objects = listing.expect("a list at the current revision").objects;
        objects
            .iter()
            .map(|object| (object.key.clone(), object.json.clone()))
            .collect()
    };
    assert_eq!(paths(&far), paths(&near));
    assert!(
        far.watch(&all(), seen).is_err(),
        "history before the relist is expired"
    );
    commit_create(&far, &key("n", "after"), "1").await;
    assert_eq!(describe_event(&next(&mut watch).await), "Added n/after 1");
}

struct Etcdctl(std::net::SocketAddr);

impl Etcdctl {
    async fn wait_until_compacted(&self, revision: u64) {
        let deadline = tokio::time::Instant::now() + Duration::from_secs(30);
        loop {
            let output = tokio::task::block_in_place(|| {
                std::process::Command::new("etcdctl")
                    .env("ETCDCTL_API", "3")
                    .arg(format!("--endpoints={}", self.0))
                    .args(["get", "x", "--rev", &revision.to_string()])
                    .output()
                    .expect("etcdctl, from the package etcd-client")
            });
            if String::from_utf8_lossy(&output.stderr).contains("compacted") {
                return;
            }
            assert!(tokio::time::Instant::now() < deadline, "{output:?}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

/// Returns the options with a short deadline, for calls that are expected to fail on every retry.
fn with_short_deadline(etcd: &EtcdOptions) -> EtcdOptions {
    EtcdOptions {
        deadline: Duration::from_secs(1),
        ..etcd.clone()
    }
}

/// A control plane must start even if the first etcd member that it contacts is down.
#[tokio::test]
async fn a_store_opens_at_the_first_try_while_some_members_are_down() {
    let address = shared();
    let mut etcd = options_for(address);
    open(&etcd, &options()).await;
    etcd.endpoints.extend(
        [free_address(), free_address()].map(|dead_address| format!("http://{dead_address}")),
    );
    // The client picks its first endpoint at random.
    for _ in 0..10 {
        Store::open_etcd(&etcd, options(), keyring())
            .await
            .expect("opened");
    }
}

#[tokio::test]
async fn an_unreachable_endpoint_is_reported_or_skipped() {
    let address = shared();
    let dead_address = free_address();
    let mut etcd = options_for(address);
    etcd.endpoints = vec![format!("http://{dead_address}")];
    match Store::open_etcd(&with_short_deadline(&etcd), options(), keyring()).await {
        Err(OpenError::Etcd { endpoints, reason }) => {
            assert_eq!(endpoints, etcd.endpoints[0]);
            assert!(!reason.is_empty());
        }
        other => panic!("{:?}", other.err()),
    }
    etcd.endpoints = vec![
        format!("http://{dead_address}"),
        format!("http://{address}"),
        format!("http://{}", free_address()),
    ];
    // The client may start with a dead endpoint. It switches to the next one after a single failure.
    let store = open(&etcd, &options()).await;
    wait_until_writable(&store).await;
    commit_create(&store, &key("n", "a"), "1").await;
}

#[tokio::test]
async fn the_client_authenticates_and_refreshes_its_token() {
    let own = Etcd::start();
    let mut etcd = options_for(own.address);
    let store = open(&etcd, &options()).await;
    store.close().await.expect("closed");
    own.ctl(&["user", "add", "root:secret"]);
    own.ctl(&["auth", "enable"]);
    let login = |password: &str| EtcdCredentials {
        user: "root".into(),
        password: password.into(),
    };
    for wrong in [None, Some(login("guess"))] {
        etcd.login = wrong;
        assert!(Store::open_etcd(&etcd, options(), keyring()).await.is_err());
    }
    etcd.login = Some(login("secret"));
    let store = open(&etcd, &options()).await;
    let at = commit_create(&store, &key("n", "a"), "1").await;
    // Changing the users invalidates every auth token.
    own.ctl(&["--user=root:secret", "user", "add", "other:secret"]);
    commit_one(&store, update(&key("n", "a"), at, "2")).await;
}

#[tokio::test]
async fn invalid_values_and_unsupported_formats_are_rejected() {
    let own = Etcd::start();
    let etcd = options_for(own.address);
    let store = open(&etcd, &options()).await;
    let pod = Key::new(Resource::new("", "pods"), Some("n"), "a");
    commit_create(&store, &pod, "1").await;
    let etcd_key = format!("/{}/objects/core/pods/n/b", etcd.prefix);
    own.ctl(&["put", &etcd_key, "nonsense"]);
    commit_create(&store, &key("n", "c"), "1").await;
    assert!(
        store.get(&key("n", "b")).is_none(),
        "a running store ignores the invalid value"
    );
    store.close().await.expect("closed");
    let format_key = format!("/{}/format", etcd.prefix);
    for (etcd_key, value, expected) in [
        (&format_key, "6", "has format 6"),
        (&format_key, "1", "pods:n/b has been changed"),
    ] {
        own.ctl(&["put", etcd_key, value]);
        match Store::open_etcd(&etcd, options(), keyring()).await {
            Err(OpenError::Etcd { reason, .. }) => assert!(reason.contains(expected), "{reason}"),
            other => panic!("{:?}", other.err()),
        }
    }
}

#[tokio::test]
async fn a_replica_stops_and_writes_nothing_once_the_format_is_raised() {
    let own = Etcd::start();
    let etcd = options_for(own.address);
    let store = open(&etcd, &options()).await;
    commit_create(&store, &key("n", "before"), "1").await;
    // The test's runtime has one thread, so the watch has not seen this when the write is sent.
    own.ctl(&["put", &format!("/{}/format", etcd.prefix), "6"]);
    store
        .commit(vec![create(&key("n", "after"), "1")])
        .await
        .unwrap_err();
    let why = store.ended().await.to_string();
    assert!(why.contains("has format 6"), "{why}");

    own.ctl(&["put", &format!("/{}/format", etcd.prefix), "5"]);
    assert!(
        open(&etcd, &options())
            .await
            .get(&key("n", "after"))
            .is_none()
    );
}

/// An old leader that turns on encryption writes the format 2, whatever it finds there.
#[tokio::test]
async fn a_format_that_goes_back_stops_the_replica_and_is_raised_again() {
    let own = Etcd::start();
    let etcd = options_for(own.address);
    open(&etcd, &options()).await.close().await.expect("closed");
    let format_key = format!("/{}/format", etcd.prefix);
    own.ctl(&["put", &format_key, "1"]);
    for name in ["first", "second", "third"] {
        let store = open(&etcd, &options()).await;
        store.raise_format().await.expect("raised");
        commit_create(&store, &key("n", name), "1").await;
        own.ctl(&["put", &format_key, "2"]);
        let ended = tokio::time::timeout(Duration::from_secs(10), store.ended()).await;
        let why = ended.expect("the replica stops").to_string();
        assert!(why.contains("format 2"), "{why}");
    }
}

#[tokio::test]
async fn a_migration_that_an_earlier_release_left_unfinished_starts_over() {
    let own = Etcd::start();
    let etcd = options_for(own.address);
    let unfinished = open(&etcd, &options()).await;
    commit_create(&unfinished, &key("n", "left"), "1").await;
    unfinished
        .set_state("migration/unfinished", "true".into())
        .await
        .expect("stored");
    unfinished.close().await.expect("closed");
    own.ctl(&["put", &format!("/{}/format", etcd.prefix), "1"]);

    let source = Store::in_memory(options());
    commit_create(&source, &key("n", "copied"), "1").await;
    let destination = open(&etcd, &options()).await;
    let content = evenkeel_store::migrate(&source, &destination, 0).await;
    assert_eq!(content.expect("migrated").objects, 1);
    assert!(destination.get(&key("n", "left")).is_none());
}

#[tokio::test]
async fn invalid_options_are_rejected() {
    for (endpoints, ca, expected) in [
        (vec![], None, "no endpoint"),
        (vec!["http://a b:1".to_owned()], None, "http://a b:1"),
        (
            vec!["https://a:1".to_owned()],
            Some("nonsense"),
            "https://a:1",
        ),
    ] {
        let mut etcd = EtcdOptions::new(endpoints, "x");
        etcd.ca = ca.map(Into::into);
        match Store::open_etcd(&etcd, options(), keyring()).await {
            Err(error) => assert!(error.to_string().contains(expected), "{error}"),
            Ok(_) => panic!("{expected} was accepted"),
        }
    }
}

#[tokio::test]
async fn a_full_etcd_rejects_writes_and_still_serves_reads() {
    let own = Etcd::start_with("http", &["--quota-backend-bytes", "1048576"]);
    let reader = open(&options_for(own.address), &options()).await;
    let full = options_for(own.address);
    let store = open(&full, &options()).await;
    let a = key("n", "a");
    let mut at = commit_create(&store, &a, "1").await;
    let large = "x".repeat(200_000);
    let rejection = loop {
        match store.commit(vec![update(&a, at, &large)]).await {
            Ok(objects) => at = objects[0].revision,
            Err(error) => break error,
        }
        assert!(
            at.0 < 1_000,
            "the 1 MiB quota must be exceeded within 1,000 writes"
        );
    };
    match rejection {
        CommitError::Unavailable(why) => assert!(why.contains("space exceeded"), "{why}"),
        other => panic!("{other:?}"),
    }
    // The read barrier must work when etcd is over its quota, also if another prefix filled it.
    for store in [&store, &reader, &reader] {
        store.catch_up().await.expect("the read barrier succeeds");
    }
    // etcd may apply the write that it reports as exceeding the quota, so the outcome of that write is unknown.
    let stored = store.get(&a).expect("the object exists").revision;
    assert!(stored >= at, "an acknowledged write is lost");
    // A control plane must also be able to start.
    let (again, _) = Store::open_etcd(&full, options(), keyring())
        .await
        .expect("opened");
    assert_eq!(again.get(&a).expect("the object exists").revision, stored);
    again.catch_up().await.expect("the read barrier succeeds");
}

/// Compaction must also trigger on bytes written, or a busy fleet exhausts etcd's quota between two timed compactions.
#[tokio::test]
async fn compaction_by_bytes_keeps_etcd_under_its_quota() {
    let own = Etcd::start_with("http", &["--quota-backend-bytes", "33554432"]);
    let mut etcd = options_for(own.address);
    etcd.compaction = Some(Retention {
        bytes: 1 << 20,
        ..Retention::default()
    });
    let store = open(&etcd, &options()).await;
    let (a, large) = (key("n", "a"), "x".repeat(100_000));
    let mut at = commit_create(&store, &a, "1").await;
    for _ in 0..1_000 {
        at = commit_one(&store, update(&a, at, &large)).await;
    }
}

#[tokio::test]
async fn an_oversized_body_is_rejected_without_failing_the_store() {
    let address = shared();
    let store = open(&options_for(address), &options()).await;
    let a = key("n", "a");
    let at = commit_create(&store, &a, "1").await;
    // etcd itself rejects the first size, and its gRPC layer rejects the second.
    for bytes in [1_800_000, 2 << 20] {
        match store.commit(vec![update(&a, at, &"x".repeat(bytes))]).await {
            Err(CommitError::TooLarge(why)) => assert!(why.contains("arge"), "{why}"),
            other => panic!("{bytes}: {:?}", other.map(|_| ())),
        }
    }
    assert!(store.failure().is_none());
    commit_one(&store, update(&a, at, "2")).await;
}

/// A certificate and its private key, in PEM.
struct CertifiedKey {
    certificate: String,
    key: String,
}

fn issue_certificate(issuer: &rcgen::Issuer<'_, rcgen::KeyPair>, names: &[&str]) -> CertifiedKey {
    let names: Vec<_> = names.iter().map(|name| (*name).to_owned()).collect();
    let mut params = rcgen::CertificateParams::new(names).expect("names");
    params.extended_key_usages = vec![
        rcgen::ExtendedKeyUsagePurpose::ServerAuth,
        rcgen::ExtendedKeyUsagePurpose::ClientAuth,
    ];
    let key = rcgen::KeyPair::generate().expect("a key");
    let certificate = params.signed_by(&key, issuer).expect("a certificate");
    CertifiedKey {
        certificate: certificate.pem(),
        key: key.serialize_pem(),
    }
}

#[tokio::test]
async fn mutual_tls_rejects_untrusted_peers() {
    let ca_key = rcgen::KeyPair::generate().expect("a key");
    let mut ca_params = rcgen::CertificateParams::default();
    ca_params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let ca = ca_params
        .self_signed(&ca_key)
        .expect("a CA certificate")
        .pem();
    let issuer = rcgen::Issuer::new(ca_params, ca_key);
    let server = issue_certificate(&issuer, &["localhost", "127.0.0.1"]);
    let client = issue_certificate(&issuer, &["evenkeel"]);
    let dir = tempfile::tempdir().expect("a directory");
    let file = |name: &str, text: &str| {
        let path = dir.path().join(name);
        std::fs::write(&path, text).expect("written");
        path.to_str().expect("text").to_owned()
    };
    let flags = [
        "--cert-file",
        &file("server.crt", &server.certificate),
        "--key-file",
        &file("server.key", &server.key),
        "--trusted-ca-file",
        &file("ca.crt", &ca),
        "--client-cert-auth",
    ];
    let own = Etcd::start_with("https", &flags);
    let mut etcd = options_for(own.address);
    etcd.endpoints = vec![format!("https://{}", own.address)];
    etcd.ca = Some(ca.into_bytes());
    etcd.identity = Some((client.certificate.into_bytes(), client.key.into_bytes()));
    let store = open(&etcd, &options()).await;
    commit_create(&store, &key("n", "a"), "1").await;
    wait_until_writable(&store).await;

    // A renewed certificate is used for later calls, and a key that does not match it is rejected.
    let short = with_short_deadline(&etcd);
    let opened = Store::open_etcd(&short, options(), keyring());
    let (renewed, renewal) = opened.await.expect("a store");
    let next = issue_certificate(&issuer, &["evenkeel"]);
    let with = |identity: Option<(&str, &str)>| EtcdOptions {
        identity: identity.map(|(certificate, key)| (certificate.into(), key.into())),
        ..etcd.clone()
    };
    assert!(
        renewal
            .renew(&with(Some((&next.certificate, &server.key))))
            .is_err()
    );
    commit_create(&renewed, &key("n", "b"), "1").await;
    renewal.renew(&with(None)).expect("valid options");
    assert!(renewed.catch_up().await.is_err());
    renewal
        .renew(&with(Some((&next.certificate, &next.key))))
        .expect("valid options");
    wait_until_writable(&renewed).await;
    commit_create(&renewed, &key("n", "c"), "1").await;

    let mut no_client_cert = etcd.clone();
    no_client_cert.identity = None;
    let mut wrong_ca = etcd.clone();
    wrong_ca.ca = Some(server.certificate.into_bytes());
    for (what, etcd) in [
        ("no client certificate", no_client_cert),
        ("wrong CA", wrong_ca),
    ] {
        assert!(
            Store::open_etcd(&with_short_deadline(&etcd), options(), keyring())
                .await
                .is_err(),
            "{what}"
        );
    }
}

/// A write that one replica acknowledged must be readable through another replica after a read barrier.
#[tokio::test]
async fn the_read_barrier_shows_writes_of_other_replicas() {
    let address = shared();
    let etcd = options_for(address);
    let [one, two] = [open(&etcd, &options()).await, open(&etcd, &options()).await];
    let other_prefix = open(&options_for(address), &options()).await;
    for number in 0..300 {
        let key = key("n", &format!("k{number}"));
        commit_create(&one, &key, "1").await;
        if number % 10 == 0 {
            // Create revisions under another prefix, which this store's watch never reports.
            commit_create(&other_prefix, &key, "2").await;
        }
        let (first, second) = tokio::join!(two.catch_up(), two.catch_up());
        first.and(second).expect("caught up");
        assert!(two.get(&key).is_some(), "{number}");
    }
}

/// The watch must leave a partitioned member quickly. Waiting for the keepalive would block all writes for up to 15 s.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_client_fails_over_from_an_unresponsive_member() {
    let address = shared();
    let members = [Proxy::start(address), Proxy::start(address)];
    let mut etcd = options_for(address);
    let endpoints = members.iter().map(|member| member.address);
    etcd.endpoints = endpoints.map(|at| format!("http://{at}")).collect();
    let store = open(&etcd, &options()).await;
    let leadership = store.campaign("me").await;
    // The store uses one of the members. Only that one may fail, because two failures in a row outlast the leader's lease.
    for (number, member) in members.iter().enumerate() {
        member.set_paused(true);
        let started = tokio::time::Instant::now();
        for attempt in 0.. {
            let write = create(&key("n", &format!("a{number}-{attempt}")), "1");
            let result = store.commit_as(leadership.fence(), vec![write]);
            let result = tokio::time::timeout(Duration::from_millis(500), result).await;
            if result.is_ok_and(|result| result.is_ok()) {
                break;
            }
            let passed = started.elapsed();
            assert!(passed < Duration::from_secs(4), "{number}: {passed:?}");
        }
        if started.elapsed() >= Duration::from_millis(500) {
            return;
        }
        member.set_paused(false);
    }
    panic!("the store used neither member");
}

#[tokio::test]
async fn a_partitioned_store_reports_the_outage_and_fails_the_read_barrier() {
    let address = shared();
    let proxy = Proxy::start(address);
    let mut etcd = options_for(proxy.address);
    etcd.deadline = Duration::from_millis(200);
    let store = open(&etcd, &options()).await;
    store.catch_up().await.expect("caught up");
    assert!(store.silence() < Duration::from_secs(5));
    proxy.set_down(true);
    assert!(matches!(
        store.catch_up().await,
        Err(CommitError::Unavailable(_))
    ));
    tokio::time::sleep(Duration::from_millis(300)).await;
    let _ = store.catch_up().await;
    assert!(store.silence() >= Duration::from_millis(300));
    proxy.set_down(false);
    wait_until_writable(&store).await;
    assert!(store.silence() < Duration::from_secs(5));
}

#[tokio::test]
async fn large_objects_after_small_ones_are_loaded() {
    let own = Etcd::start();
    let etcd = options_for(own.address);
    let store = open(&etcd, &options()).await;
    for number in 0..20 {
        let small = (0..50).map(|index| create(&key("a", &format!("{number}-{index}")), "1"));
        store.commit(small.collect()).await.expect("created");
    }
    // Together they are more than one response may hold.
    let text = "x".repeat(900_000);
    for number in 0..310 {
        commit_create(&store, &key("b", &number.to_string()), &text).await;
    }
    store.close().await.expect("closed");
    let (again, _) = Store::open_etcd(&etcd, options(), keyring())
        .await
        .expect("a store");
    assert_eq!(again.statistics().objects, 1310);
    assert_eq!(
        value(&again.get(&key("b", "309")).expect("an object").json),
        text
    );
}

#[tokio::test]
async fn a_damaged_value_is_not_served_and_is_repaired_from_memory() {
    let own = Etcd::start();
    let etcd = options_for(own.address);
    let store = open(&etcd, &options()).await;
    commit_create(&store, &key("n", "a"), "right").await;
    let forged = String::from_utf8(body("a", "wrong").json).expect("text");
    store.reencrypt(None).await.expect("all is sealed");
    own.ctl(&[
        "put",
        &format!("/{}/objects/core/pods/n/a", etcd.prefix),
        &forged,
    ]);
    store.catch_up().await.expect("caught up");
    assert_eq!(
        value(&store.get(&key("n", "a")).expect("an object").json),
        "right"
    );
    store.probe().await;
    assert!(
        store
            .repairs()
            .last()
            .expect("a repair")
            .to_string()
            .contains("n/a")
    );
    let again = open(&etcd, &options()).await;
    assert_eq!(
        value(&again.get(&key("n", "a")).expect("an object").json),
        "right"
    );
}
