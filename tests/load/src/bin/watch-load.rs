//! Watch load: measures event latency with many watchers and writes of one kind, and the memory per watcher.

use std::{
    iter::once,
    process::ExitCode,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use clap::Parser;
use evenkeel_tests::{
    fleet::gauge::Gauge,
    harness::{ControlPlane, Timings, eventually},
    targets::{LoadError, MissedTargets, check_target, report_outcome},
    wire::Connection,
};
use http::{Method, StatusCode};
use http_body_util::BodyExt as _;
use memchr::{memchr, memmem::Finder, memrchr};
use serde_json::json;
use tokio::{task::JoinSet, time::Instant};

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Starts a control plane, and measures how late events reach many watchers. Exits with 1 if a target is missed.
#[derive(Parser)]
#[command(version, about)]
struct Flags {
    /// Number of watchers.
    #[arg(long, default_value_t = 1000)]
    watchers: usize,
    /// Number of watches per connection.
    #[arg(long, default_value_t = 100)]
    per_connection: usize,
    /// Number of namespaces that watchers and writes are spread over. With 1, every watcher receives every write.
    #[arg(long, default_value_t = 1000)]
    namespaces: usize,
    /// Writes per second.
    #[arg(long, default_value_t = 1000)]
    rate: u32,
    /// Number of concurrent writers.
    #[arg(long, default_value_t = 64)]
    writers: u32,
    /// Duration of the measurement.
    #[arg(long, default_value = "20s", value_parser = humantime::parse_duration)]
    duration: Duration,
    /// Bytes of data in each object.
    #[arg(long, default_value_t = 512)]
    size: usize,
    /// Target for the p99 latency from sending a write to receiving its event at a watcher.
    #[arg(long, default_value = "50ms", value_parser = humantime::parse_duration)]
    bar: Duration,
}

impl Flags {
    /// Returns the number of objects in each namespace.
    fn objects(&self) -> usize {
        (self.writers as usize).div_ceil(self.namespaces)
    }
}

/// Histogram buckets are 100 µs wide, up to ten seconds. One more bucket counts all longer latencies.
const BUCKET_WIDTH: Duration = Duration::from_micros(100);
const BUCKET_COUNT: usize = 100_000;
/// The JSON that precedes a write's send time, in microseconds.
const SENT_PREFIX: &[u8] = br#""sent":""#;
/// Timeout for opening the watches before the measurement, and for receiving the last events after it.
const TIMEOUT: Duration = Duration::from_mins(2);

/// Latency histogram of the events that all watchers received.
struct EventLatencies {
    origin: Instant,
    sent: Finder<'static>,
    buckets: Vec<AtomicU64>,
    count: AtomicU64,
}

impl EventLatencies {
    fn new() -> Self {
        Self {
            origin: Instant::now(),
            sent: Finder::new(SENT_PREFIX),
            buckets: (0..=BUCKET_COUNT).map(|_| AtomicU64::new(0)).collect(),
            count: AtomicU64::new(0),
        }
    }

    /// Records the events in one chunk of a watch stream. `rest` holds the incomplete last line of the previous chunk.
    fn record_chunk(&self, rest: &mut Vec<u8>, chunk: &[u8]) {
        let (Some(first), Some(last)) = (memchr(b'\n', chunk), memrchr(b'\n', chunk)) else {
            rest.extend_from_slice(chunk);
            return;
        };
        rest.extend_from_slice(&chunk[..first]);
        let (now, mut count) = (self.origin.elapsed(), 0);
        for lines in [&rest[..], &chunk[first..last]] {
            for index in self.sent.find_iter(lines) {
                let digits = lines[index + SENT_PREFIX.len()..]
                    .iter()
                    .take_while(|byte| byte.is_ascii_digit());
                let sent = digits.fold(0, |number, digit| number * 10 + u64::from(digit - b'0'));
                let latency = now.saturating_sub(Duration::from_micros(sent));
                let bucket = (latency.as_nanos() / BUCKET_WIDTH.as_nanos()) as usize;
                self.buckets[bucket.min(BUCKET_COUNT)].fetch_add(1, Ordering::Relaxed);
                count += 1;
            }
        }
        self.count.fetch_add(count, Ordering::Relaxed);
        rest.clear();
        rest.extend_from_slice(&chunk[last..]);
    }

    fn percentile(&self, quantile: f64) -> Duration {
        let total = self.count.load(Ordering::Relaxed) as f64;
        let mut seen = 0;
        for (bucket, count) in self.buckets.iter().enumerate() {
            seen += count.load(Ordering::Relaxed);
            if seen as f64 >= total * quantile {
                return BUCKET_WIDTH * u32::try_from(bucket + 1).unwrap_or(u32::MAX);
            }
        }
        Duration::MAX
    }
}

fn config_maps_path(namespace: usize) -> String {
    format!("/api/v1/namespaces/w{namespace}/configmaps")
}

async fn run(control_plane: &mut ControlPlane, flags: &Flags) -> Result<MissedTargets, LoadError> {
    prepare(control_plane, flags).await?;
    let latencies = Arc::new(EventLatencies::new());
    let before = control_plane.process().resident();
    let mut watches = JoinSet::new();
    let mut connections = Vec::new();
    for watcher in 0..flags.watchers {
        if watcher % flags.per_connection == 0 {
            connections.push(control_plane.admin_endpoint().connect_wide().await?);
        }
        if let Some(connection) = connections.last_mut() {
            let path = format!(
                "{}?watch=true&resourceVersion=0",
                config_maps_path(watcher % flags.namespaces)
            );
            watches.spawn(watch(connection, &path, Arc::clone(&latencies)).await?);
        }
    }
    let open = flags.watchers as f64;
    eventually("all watches are open", TIMEOUT, async || {
        let count = control_plane.metric("evenkeel_api_watches").await;
        (count >= open)
            .then_some(())
            .ok_or_else(|| count.to_string())
    })
    .await;
    let watcher_bytes = control_plane.process().resident().saturating_sub(before);

    let gauge = Gauge::start(control_plane.process().pid());
    let begun = Instant::now();
    let written = write(control_plane, flags, &latencies).await?;
    let seconds = begun.elapsed().as_secs_f64();
    let cost = gauge.read();
    let expected = expected(flags, written);
    eventually(
        "every watcher has received every event",
        TIMEOUT,
        async || {
            let count = latencies.count.load(Ordering::Relaxed);
            (count >= expected)
                .then_some(())
                .ok_or_else(|| format!("{count} of {expected} events"))
        },
    )
    .await;
    let latency = latencies.percentile(0.99);
    println!(
        "{} watchers in {} namespaces, {:.0} writes/s for {seconds:.0} s: {:.0} events/s, latency p50 {:?}, p99 {latency:?}",
        flags.watchers,
        flags.namespaces,
        written as f64 / seconds,
        expected as f64 / seconds,
        latencies.percentile(0.5),
    );
    println!(
        "  control plane: {:.1} kB per idle watcher, {:.0} MB resident, {:.2} cores",
        watcher_bytes as f64 / 1024.0 / open,
        cost.resident_megabytes,
        cost.cores
    );
    let [latency, target] = [latency, flags.bar].map(|time| time.as_secs_f64() * 1e3);
    let mut missed = MissedTargets::new();
    check_target(&mut missed, "p99 event latency", latency, target);
    if (written as f64) < 0.99 * f64::from(flags.rate) * flags.duration.as_secs_f64() {
        missed.push(format!("the write rate was below {}/s", flags.rate));
    }
    Ok(missed)
}

/// Creates the namespaces and their objects: at least one object per writer in total, so that writers do not contend.
async fn prepare(control_plane: &ControlPlane, flags: &Flags) -> Result<(), LoadError> {
    let mut connection = control_plane.admin_endpoint().connect().await?;
    for namespace in 0..flags.namespaces {
        let name = json!({"metadata": {"name": format!("w{namespace}")}});
        let objects = (0..flags.objects()).map(|index| {
            let data = json!({"x": "x".repeat(flags.size)});
            let object = json!({"metadata": {"name": format!("m{index}")}, "data": data});
            (config_maps_path(namespace), object)
        });
        for (path, body) in once(("/api/v1/namespaces".to_owned(), name)).chain(objects) {
            let response = connection.post(&path, &body).await?;
            if response.code != StatusCode::CREATED {
                return Err(format!("{path}: {}", response.text()).into());
            }
        }
    }
    Ok(())
}

/// Opens a watch, and returns a future that reads it to its end.
async fn watch(
    connection: &mut Connection,
    path: &str,
    latencies: Arc<EventLatencies>,
) -> Result<impl Future<Output = ()> + use<>, LoadError> {
    let response = connection
        .open(Method::GET, path, "", bytes::Bytes::new())
        .await?;
    if response.status() != StatusCode::OK {
        return Err(format!("{path}: {}", response.status()).into());
    }
    let mut body = response.into_body();
    Ok(async move {
        let mut rest = Vec::new();
        while let Some(Ok(frame)) = body.frame().await {
            if let Ok(chunk) = frame.into_data() {
                latencies.record_chunk(&mut rest, &chunk);
            }
        }
    })
}

/// Writes at the configured rate, and returns the number of writes.
async fn write(
    control_plane: &ControlPlane,
    flags: &Flags,
    latencies: &EventLatencies,
) -> Result<u64, LoadError> {
    let end = Instant::now() + flags.duration;
    let pause = Duration::from_secs(1) * flags.writers / flags.rate;
    let next = Arc::new(AtomicU64::new(0));
    let mut writers = JoinSet::new();
    for writer in 0..flags.writers {
        let mut connection = control_plane.admin_endpoint().connect().await?;
        let (next, namespaces, origin) =
            (Arc::clone(&next), flags.namespaces as u64, latencies.origin);
        let object = writer as usize % flags.objects();
        let first = Instant::now() + pause * writer / flags.writers;
        writers.spawn(async move {
            let mut ticks = tokio::time::interval_at(first, pause);
            while Instant::now() < end {
                ticks.tick().await;
                let number = next.fetch_add(1, Ordering::Relaxed);
                let path = format!(
                    "{}/m{object}",
                    config_maps_path(usize::try_from(number % namespaces)?)
                );
                let sent = origin.elapsed().as_micros().to_string();
                let patch = json!({"data": {"sent": sent}});
                let response = connection.patch(&path, &patch).await?;
                if response.code != StatusCode::OK {
                    return Err(format!("{path}: {}", response.text()).into());
                }
            }
            Ok::<_, LoadError>(())
        });
    }
    while let Some(done) = writers.join_next().await {
        done??;
    }
    Ok(next.load(Ordering::Relaxed))
}

/// Returns the number of events that `written` writes cause. Writes and watchers are both assigned to namespaces round-robin.
fn expected(flags: &Flags, written: u64) -> u64 {
    (0..flags.namespaces)
        .map(|namespace| {
            let per_namespace = |all: u64| {
                let (all, parts, index) = (all, flags.namespaces as u64, namespace as u64);
                all / parts + u64::from(index < all % parts)
            };
            per_namespace(written) * per_namespace(flags.watchers as u64)
        })
        .sum()
}

#[tokio::main]
async fn main() -> ExitCode {
    let flags = Flags::parse();
    let mut control_plane = ControlPlane::start_with(Timings::DEFAULT, &[]).await;
    report_outcome("watch-load", run(&mut control_plane, &flags).await)
}
