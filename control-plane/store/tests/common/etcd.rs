//! An etcd server that tests start on demand, and a TCP proxy that injects network failures in front of it.

use std::{
    io::{Read as _, Write as _},
    net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream},
    process::{Command, Stdio},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    thread,
    time::Duration,
};

use evenkeel_store::{
    Store, StoreOptions,
    engine::etcd::{EtcdOptions, Retention},
};
use parking_lot::{Condvar, Mutex};

/// Returns the address of the etcd that all tests in this process share, and starts it on first use.
pub fn shared() -> SocketAddr {
    static SHARED: OnceLock<Etcd> = OnceLock::new();
    SHARED.get_or_init(Etcd::start).address
}

/// A single-member etcd. It is killed when this value is dropped or the process exits.
pub struct Etcd {
    pub address: SocketAddr,
    guard: std::process::Child,
}

impl Etcd {
    pub fn start() -> Self {
        Self::start_with("http", &[])
    }

    /// Starts an etcd that serves `http` or `https`, with extra flags.
    pub fn start_with(scheme: &str, flags: &[&str]) -> Self {
        // The data need not be durable, so prefer tmpfs, which is faster than a disk.
        let shm = std::path::Path::new("/dev/shm");
        let dir = if shm.is_dir() {
            tempfile::tempdir_in(shm)
        } else {
            tempfile::tempdir()
        };
        let dir = dir.expect("a directory").keep();
        let (address, peer) = (free_address(), free_address());
        let client = format!("{scheme}://{address}");
        let peer = format!("http://{peer}");
        // The shell kills etcd and removes its data when stdin closes, which happens on drop or when this process exits. The
        // shared instance is never dropped.
        let guard = Command::new("sh")
            .args([
                "-c",
                "etcd --data-dir \"$DIR\" \"$@\" </dev/null & pid=$!; read -r _; kill -9 $pid; wait $pid; rm -rf \"$DIR\"",
                "sh",
            ])
            .env("DIR", &dir)
            .args([
                "--listen-client-urls",
                &client,
                "--advertise-client-urls",
                &client,
            ])
            .args([
                "--listen-peer-urls",
                &peer,
                "--initial-advertise-peer-urls",
                &peer,
            ])
            .args([
                "--initial-cluster",
                &format!("default={peer}"),
                "--log-level",
                "error",
            ])
            .args(flags)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("a shell");
        Self { address, guard }
    }

    /// Runs etcdctl against this server and asserts that it succeeds.
    pub fn ctl(&self, arguments: &[&str]) {
        let output = Command::new("etcdctl")
            .env("ETCDCTL_API", "3")
            .arg(format!("--endpoints={}", self.address))
            .args(arguments)
            .output()
            .expect("etcdctl, from the package etcd-client");
        assert!(output.status.success(), "{arguments:?}: {output:?}");
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        drop(self.guard.stdin.take());
        let _ = self.guard.wait();
    }
}

/// Returns an unused local address. Its port is below the ephemeral range, so the kernel cannot give it to another test's socket
/// in the meantime. The UDP port of the same number stays bound, which reserves it among the test processes.
pub fn free_address() -> SocketAddr {
    (0..100)
        .map(|_| SocketAddr::from((Ipv4Addr::LOCALHOST, rand::random_range(20_000..30_000))))
        .find(|address| {
            let is_reserved = std::net::UdpSocket::bind(address)
                .map(std::mem::forget)
                .is_ok();
            is_reserved && TcpListener::bind(address).is_ok()
        })
        .expect("a free port among a hundred")
}

/// Returns etcd options with a unique key prefix.
pub fn options_for(address: SocketAddr) -> EtcdOptions {
    static COUNT: AtomicUsize = AtomicUsize::new(0);
    let count = COUNT.fetch_add(1, Ordering::Relaxed);
    let mut options = EtcdOptions::new(vec![format!("http://{address}")], &format!("t{count}"));
    options.compaction = Some(Retention {
        time: Duration::ZERO,
        ..Retention::default()
    });
    options
}

/// Opens a store, retrying for up to 30 s while etcd starts.
pub async fn open(etcd: &EtcdOptions, options: &StoreOptions) -> Store {
    let deadline = tokio::time::Instant::now() + Duration::from_secs(30);
    loop {
        match Store::open_etcd(etcd, options.clone(), super::keyring()).await {
            Ok((store, _)) if store.active_key().is_some() => return store,
            // It is opened again, because a blob does not advance the store's revision as it does etcd's.
            Ok((store, _)) => {
                store.settle_key().await.expect("a key");
                store.close().await.expect("closed");
                continue;
            }
            Err(error) => assert!(tokio::time::Instant::now() < deadline, "{error}"),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Waits until the store accepts writes again.
pub async fn wait_until_writable(store: &Store) {
    let deadline = tokio::time::Instant::now() + Duration::from_secs(30);
    loop {
        let probe = store.set_state("probe", bytes::Bytes::new()).await;
        match (probe, store.failure()) {
            (Ok(()), None) => return,
            state => assert!(tokio::time::Instant::now() < deadline, "{state:?}"),
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// A TCP proxy between a store and etcd that can drop or stall connections.
pub struct Proxy {
    pub address: SocketAddr,
    state: Arc<State>,
}

#[derive(Default)]
struct State {
    connections: Mutex<Vec<TcpStream>>,
    /// Whether new connections are closed immediately.
    down: AtomicBool,
    ended: AtomicBool,
    /// Whether forwarding is paused while connections stay open.
    paused: Mutex<bool>,
    resumed: Condvar,
}

impl State {
    fn forward(&self, mut from: TcpStream, mut to: TcpStream) {
        let mut buffer = [0; 16 << 10];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            let mut paused = self.paused.lock();
            self.resumed.wait_while(&mut paused, |paused| *paused);
            drop(paused);
            if to.write_all(&buffer[..length]).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Both);
    }
}

impl Proxy {
    pub fn start(target: SocketAddr) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        let address = listener.local_addr().expect("an address");
        let state = Arc::new(State::default());
        let thread_state = Arc::clone(&state);
        thread::spawn(move || {
            for client in listener.incoming() {
                if thread_state.ended.load(Ordering::Acquire) {
                    return;
                }
                let Ok(client) = client else { continue };
                let mut connections = thread_state.connections.lock();
                if thread_state.down.load(Ordering::Acquire) {
                    continue;
                }
                // etcd may be starting.
                let Ok(server) = TcpStream::connect(target) else {
                    continue;
                };
                for (from, to) in [(&client, &server), (&server, &client)] {
                    let from = from.try_clone().expect("a handle");
                    let to = to.try_clone().expect("a handle");
                    let state = Arc::clone(&thread_state);
                    thread::spawn(move || state.forward(from, to));
                }
                connections.extend([client, server]);
            }
        });
        Self { address, state }
    }

    /// Closes all current connections. New connections are still accepted.
    pub fn drop_connections(&self) {
        for connection in self.state.connections.lock().drain(..) {
            let _ = connection.shutdown(Shutdown::Both);
        }
    }

    /// Pauses or resumes forwarding without closing connections, like a network partition.
    pub fn set_paused(&self, paused: bool) {
        *self.state.paused.lock() = paused;
        self.state.resumed.notify_all();
    }

    /// Closes all current connections, and starts or stops rejecting new ones.
    pub fn set_down(&self, down: bool) {
        self.state.down.store(down, Ordering::Release);
        self.drop_connections();
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.state.ended.store(true, Ordering::Release);
        self.set_paused(false);
        self.drop_connections();
        let _ = TcpStream::connect(self.address);
    }
}
