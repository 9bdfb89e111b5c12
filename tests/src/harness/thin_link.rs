//! A TCP proxy that counts, limits, delays and cuts, like the link of a shop. All its connections share its rate.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{
        TcpListener, TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    sync::mpsc,
    time::{Instant, sleep_until},
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

/// The payload of one packet.
const SEGMENT_BYTES: usize = 1400;

#[derive(Clone, Copy, Default)]
pub struct Shape {
    /// The rate in each direction. Without one, there is no limit.
    pub kilobits_per_second: Option<u32>,
    pub round_trip: Duration,
    /// Whether new connections are closed at once.
    pub is_down: bool,
}

#[derive(Default)]
struct Direction {
    bytes: AtomicU64,
    /// When the last packet will have been sent.
    busy_until: Mutex<Option<Instant>>,
}

#[derive(Default)]
struct Shared {
    shape: Mutex<Shape>,
    connections: Mutex<CancellationToken>,
    up: Direction,
    down: Direction,
}

/// A running proxy. It stops when it is dropped.
pub struct ThinLink {
    pub address: SocketAddr,
    shared: Arc<Shared>,
    _accepting: AbortOnDropHandle<()>,
}

impl ThinLink {
    pub async fn to(target: SocketAddr) -> Self {
        let listener = TcpListener::bind(("127.0.0.1", super::free_port()))
            .await
            .expect("the proxy's port is free");
        let shared = Arc::<Shared>::default();
        Self {
            address: listener.local_addr().expect("the listener has an address"),
            _accepting: AbortOnDropHandle::new(tokio::spawn(accept(
                listener,
                target,
                Arc::clone(&shared),
            ))),
            shared,
        }
    }

    pub fn set(&self, shape: Shape) {
        *self.shared.shape.lock() = shape;
        if shape.is_down {
            self.cut();
        }
    }

    /// Ends all connections.
    pub fn cut(&self) {
        std::mem::take(&mut *self.shared.connections.lock()).cancel();
    }

    /// Returns the bytes so far in both directions, with those of TLS and without those of TCP and IP.
    pub fn bytes(&self) -> u64 {
        self.shared.up.bytes.load(Ordering::Relaxed)
            + self.shared.down.bytes.load(Ordering::Relaxed)
    }
}

impl Drop for ThinLink {
    fn drop(&mut self) {
        self.cut();
    }
}

async fn accept(listener: TcpListener, target: SocketAddr, shared: Arc<Shared>) {
    while let Ok((client, _)) = listener.accept().await {
        if shared.shape.lock().is_down {
            continue;
        }
        let cut = shared.connections.lock().clone();
        tokio::spawn(cut.run_until_cancelled_owned(forward(client, target, Arc::clone(&shared))));
    }
}

async fn forward(
    client: TcpStream,
    target: SocketAddr,
    shared: Arc<Shared>,
) -> std::io::Result<()> {
    let server = TcpStream::connect(target).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (from_client, to_client) = client.into_split();
    let (from_server, to_server) = server.into_split();
    tokio::join!(
        carry(from_client, to_server, &shared.up, &shared),
        carry(from_server, to_client, &shared.down, &shared)
    );
    Ok(())
}

async fn carry(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    direction: &Direction,
    shared: &Shared,
) {
    let (in_flight, mut arriving) = mpsc::unbounded_channel();
    let sending = async move {
        let mut buffer = [0; SEGMENT_BYTES];
        while let Ok(length @ 1..) = from.read(&mut buffer).await {
            let shape = *shared.shape.lock();
            if let Some(rate) = shape.kilobits_per_second {
                sleep_until(direction.reserve(Duration::from_millis(8 * length as u64) / rate))
                    .await;
            }
            direction.bytes.fetch_add(length as u64, Ordering::Relaxed);
            if in_flight
                .send((
                    Instant::now() + shape.round_trip / 2,
                    buffer[..length].to_vec(),
                ))
                .is_err()
            {
                return;
            }
        }
    };
    let receiving = async move {
        while let Some((arrival, segment)) = arriving.recv().await {
            if arrival > Instant::now() {
                sleep_until(arrival).await;
            }
            if to.write_all(&segment).await.is_err() {
                return;
            }
        }
    };
    tokio::join!(sending, receiving);
}

impl Direction {
    /// Queues a packet that takes this long to send, and returns when it will have been sent.
    fn reserve(&self, time: Duration) -> Instant {
        let mut busy_until = self.busy_until.lock();
        let now = Instant::now();
        let start = busy_until.map_or(now, |until| until.max(now));
        *busy_until.insert(start + time)
    }
}
