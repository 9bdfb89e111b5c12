//! Metrics of the process, the store and the certificates, collected at each scrape.

use std::{sync::Arc, time::Duration};

use evenkeel_control_plane_common::clock::Stopwatch;
use evenkeel_control_plane_identity::pki::{self, Pki};
use evenkeel_store::Store;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{counter::ConstCounter, gauge::ConstGauge, info::Info},
    registry::Registry,
};

use super::open_files;

/// Registers the build, store and process metrics.
pub(crate) fn register(registry: &mut Registry, store: Store, stopwatch: Stopwatch) {
    registry.register(
        "evenkeel_build",
        "The version of the running control plane",
        Info::new([("version", env!("CARGO_PKG_VERSION"))]),
    );
    registry.register_collector(Box::new(StoreCollector { store }));
    registry.register_collector(Box::new(ProcessCollector { stopwatch }));
}

/// Registers the expiry dates of the certificates.
pub(crate) fn register_certificates(registry: &mut Registry, pki: Arc<Pki>) {
    registry.register_collector(Box::new(CertificateCollector(pki)));
}

#[derive(Debug)]
struct CertificateCollector(Arc<Pki>);

impl Collector for CertificateCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let mut family = encoder.encode_descriptor(
            "evenkeel_certificate_expiration_timestamp_seconds",
            "When the CA, the serving certificate and the certificate in admin.kubeconfig expire, as Unix time",
            None,
            prometheus_client::metrics::MetricType::Gauge,
        )?;
        let admin = pki::not_after(&self.0.admin().certificate).unwrap_or_default();
        for (name, expiry) in [
            ("ca", self.0.ca().not_after()),
            ("serving", self.0.serving_not_after()),
            ("admin", admin),
        ] {
            ConstGauge::new(expiry.as_second())
                .encode(family.encode_family(&[("certificate", name)])?)?;
        }
        Ok(())
    }
}

#[derive(Debug)]
struct StoreCollector {
    store: Store,
}

impl Collector for StoreCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let stats = self.store.statistics();
        counter(
            &mut encoder,
            "evenkeel_store_writes",
            "Durable transactions committed to the store",
            stats.writes,
        )?;
        counter(
            &mut encoder,
            "evenkeel_store_commits",
            "Group commits of the store, each a batch of one or more transactions",
            stats.commits,
        )?;
        counter(
            &mut encoder,
            "evenkeel_store_fsyncs",
            "Calls to fsync on the store file",
            stats.fsyncs,
        )?;
        counter(
            &mut encoder,
            "evenkeel_store_written_bytes",
            "Bytes written to the store file",
            stats.written_bytes,
        )?;
        counter(
            &mut encoder,
            "evenkeel_store_volatile_writes",
            "Lease renewals written to memory only, until the next checkpoint",
            stats.volatile_writes,
        )?;
        counter(
            &mut encoder,
            "evenkeel_store_checkpointed",
            "Renewed objects flushed to disk by checkpoints",
            stats.checkpointed,
        )?;
        counter(
            &mut encoder,
            "evenkeel_store_events",
            "Durable changes published to watchers",
            stats.events,
        )?;
        gauge(
            &mut encoder,
            "evenkeel_store_pending_writes",
            "Transactions queued for the store's writer",
            stats.pending_writes,
        )?;
        gauge(
            &mut encoder,
            "evenkeel_store_writable",
            "1 if the store takes writes, otherwise 0",
            self.store.write_failure().is_none().into(),
        )?;
        counter(
            &mut encoder,
            "evenkeel_store_late_writes",
            "Controller writes rejected because this replica had lost leadership",
            stats.late_writes,
        )?;
        counter(
            &mut encoder,
            "evenkeel_store_failed_compactions",
            "Compactions that etcd rejected or did not answer",
            self.store.failed_compactions(),
        )?;
        counter(
            &mut encoder,
            "evenkeel_store_repairs",
            "Times that the stored data was found damaged, and was repaired from memory",
            self.store.repairs().count(),
        )?;
        gauge(
            &mut encoder,
            "evenkeel_store_objects",
            "Objects in the store",
            stats.objects as u64,
        )?;
        gauge(
            &mut encoder,
            "evenkeel_store_bytes",
            "Total JSON size of the objects in the store, in bytes",
            stats.bytes as u64,
        )?;
        gauge(
            &mut encoder,
            "evenkeel_store_watchers",
            "Open watches on the store",
            stats.watchers as u64,
        )?;
        gauge(
            &mut encoder,
            "evenkeel_store_revision",
            "The current revision of the store",
            self.store.revision().0,
        )
    }
}

#[derive(Debug)]
struct ProcessCollector {
    stopwatch: Stopwatch,
}

impl Collector for ProcessCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        if let Some(bytes) = resident_bytes() {
            gauge(
                &mut encoder,
                "process_resident_memory_bytes",
                "Resident memory size in bytes",
                bytes,
            )?;
        }
        for (name, help, files) in [
            (
                "process_open_fds",
                "Open file descriptors, including connections",
                open_files::count(),
            ),
            (
                "process_max_fds",
                "Maximum number of open file descriptors",
                open_files::soft_limit(),
            ),
        ] {
            if let Some(files) = files {
                gauge(&mut encoder, name, help, files)?;
            }
        }
        if let Some(time) = cpu_time() {
            let seconds = ConstCounter::new(time.as_secs_f64());
            let metric = encoder.encode_descriptor(
                "process_cpu_seconds",
                "User and system CPU time of this process, in seconds",
                None,
                seconds.metric_type(),
            )?;
            seconds.encode(metric)?;
        }
        gauge(
            &mut encoder,
            "evenkeel_uptime_seconds",
            "Seconds since the control plane started",
            self.stopwatch.read().as_secs(),
        )
    }
}

/// Returns the resident memory size from `/proc/self/status`.
fn resident_bytes() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find(|line| line.starts_with("VmRSS:"))?;
    let kilobytes = line.split_whitespace().nth(1)?.parse::<u64>().ok()?;
    Some(kilobytes * 1024)
}

/// Returns the user and system CPU time from `/proc/self/stat`, which counts in ticks of 10 ms.
fn cpu_time() -> Option<Duration> {
    let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
    // The program name, in parentheses, may contain spaces.
    let (_, fields) = stat.rsplit_once(')')?;
    let mut fields = fields.split_whitespace().skip(11);
    let user = fields.next()?.parse::<u64>().ok()?;
    let kernel = fields.next()?.parse::<u64>().ok()?;
    Some(Duration::from_millis(10 * (user + kernel)))
}

fn counter(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    value: u64,
) -> Result<(), std::fmt::Error> {
    let value = ConstCounter::new(value);
    let metric = encoder.encode_descriptor(name, help, None, value.metric_type())?;
    value.encode(metric)
}

fn gauge(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    value: u64,
) -> Result<(), std::fmt::Error> {
    let value = ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX));
    let metric = encoder.encode_descriptor(name, help, None, value.metric_type())?;
    value.encode(metric)
}
