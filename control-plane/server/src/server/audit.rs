//! The audit log backend: a bounded queue, a writer thread, and rotation by size.
//!
//! 1. A request enqueues its line and never blocks, so a heartbeat never waits for the disk. If the queue ([`QUEUE_BYTES`]) is
//!    full or the file cannot be written, lines are dropped and counted, and the server keeps running.
//! 2. A file that would exceed its maximum size becomes FILE.1, FILE.1 becomes FILE.2, and the oldest is deleted.
//! 3. The queue is flushed before the process exits.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, BufWriter, Write},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
        mpsc::{Receiver, SyncSender, TrySendError, sync_channel},
    },
    thread::JoinHandle,
};

use evenkeel_api::{
    audit::{Audit, Level, Sink},
    auth::{Attributes, UserInfo},
};
use evenkeel_shared::identity;
use parking_lot::Mutex;
use prometheus_client::{metrics::counter::Counter, registry::Registry};

use crate::config::audit::{Options, Target};

/// The maximum total size of the queued lines, in bytes.
const QUEUE_BYTES: usize = 64 << 20;
/// The maximum number of queued lines.
const QUEUE_LINES: usize = 1 << 16;

/// The resources whose bodies are never logged. These are the ones in the audit policy that Kubernetes recommends, and those
/// that can carry Secrets.
const CONFIDENTIAL: &[(&str, &str)] = &[
    ("", "secrets"),
    ("", "configmaps"),
    ("", "serviceaccounts/token"),
    ("authentication.k8s.io", "tokenreviews"),
    ("work.karmada.io", "works"),
    ("policy.karmada.io", "overridepolicies"),
    ("policy.karmada.io", "clusteroverridepolicies"),
    ("rollout.evenkeel.io", "rolloutsnapshots"),
    ("placement.evenkeel.io", "placementsimulations"),
];
/// The paths that are not logged, because they are polled constantly.
const UNLOGGED_PATHS: &[&str] = &["/healthz", "/livez", "/readyz", "/version", "/openapi"];

/// The counters of the audit log.
#[derive(Clone, Default)]
struct Metrics {
    lines: Counter,
    dropped: Counter,
    failed: Counter,
}

/// An open audit log.
pub(crate) struct AuditLog {
    queue: Arc<Queue>,
    thread: Option<JoinHandle<()>>,
    metrics: Metrics,
    level: Level,
}

struct Queue {
    /// The sender, or `None` once the log is closed.
    sender: Mutex<Option<SyncSender<Vec<u8>>>>,
    bytes: Arc<AtomicUsize>,
    limit: usize,
    dropped: Counter,
}

impl Sink for Queue {
    fn write(&self, line: Vec<u8>) {
        let length = line.len();
        let queued_bytes = self.bytes.fetch_add(length, Ordering::Relaxed);
        let is_queued = queued_bytes + length <= self.limit
            && match &*self.sender.lock() {
                None => false,
                Some(sender) => match sender.try_send(line) {
                    Ok(()) => true,
                    Err(TrySendError::Full(_) | TrySendError::Disconnected(_)) => false,
                },
            };
        if !is_queued {
            self.bytes.fetch_sub(length, Ordering::Relaxed);
            self.dropped.inc();
        }
    }
}

impl AuditLog {
    /// Opens the log.
    ///
    /// # Errors
    /// Fails if the file cannot be opened.
    pub(crate) fn open(options: &Options) -> io::Result<Self> {
        let out: Box<dyn Output> = match &options.target {
            Target::Stdout => Box::new(Stdout),
            Target::File(path) => Box::new(RotatingFile::open(
                path,
                options.max_size,
                options.max_backups,
            )?),
        };
        Self::with_output(out, options.level, QUEUE_BYTES)
    }

    fn with_output(out: Box<dyn Output>, level: Level, limit: usize) -> io::Result<Self> {
        let (sender, receiver) = sync_channel(QUEUE_LINES);
        let metrics = Metrics::default();
        let bytes = Arc::<AtomicUsize>::default();
        let writer = Writer {
            receiver,
            bytes: Arc::clone(&bytes),
            out,
            metrics: metrics.clone(),
            failing: false,
        };
        let thread = std::thread::Builder::new()
            .name("audit".into())
            .spawn(|| writer.run())?;
        Ok(Self {
            queue: Arc::new(Queue {
                sender: Mutex::new(Some(sender)),
                bytes,
                limit,
                dropped: metrics.dropped.clone(),
            }),
            thread: Some(thread),
            metrics,
            level,
        })
    }

    /// Returns the audit policy and sink for the API server.
    pub(crate) fn audit(&self) -> Audit {
        Audit {
            level: self.level,
            confidential: CONFIDENTIAL,
            silent: UNLOGGED_PATHS,
            is_heartbeat: Arc::new(is_heartbeat),
            sink: Arc::clone(&self.queue) as Arc<dyn Sink>,
        }
    }

    /// Registers the audit log's metrics.
    pub(crate) fn register(&self, registry: &mut Registry) {
        for (name, help, counter) in [
            (
                "evenkeel_audit_lines",
                "Lines written to the audit log",
                &self.metrics.lines,
            ),
            (
                "evenkeel_audit_lines_dropped",
                "Audit log lines dropped because the write queue was full",
                &self.metrics.dropped,
            ),
            (
                "evenkeel_audit_lines_failed",
                "Audit log lines dropped because the write failed",
                &self.metrics.failed,
            ),
        ] {
            registry.register(name, help, counter.clone());
        }
    }

    /// Flushes the queue and closes the log. This call blocks.
    pub(crate) fn close(&mut self) {
        drop(self.queue.sender.lock().take());
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the audit log writer panicked");
        }
    }
}

/// Returns whether a request is an agent's Lease renewal, status write, MetricsReport or InquiryReport. 10,000 agents send about 2,000 of them a second.
fn is_heartbeat(user: &UserInfo, attributes: &Attributes) -> bool {
    let is_lease_or_status = match (&*attributes.group, &*attributes.resource) {
        ("coordination.k8s.io", "leases") => true,
        ("autoscaling.evenkeel.io", "metricsreports")
        | ("rollout.evenkeel.io", "inquiryreports") => {
            return identity::is_agent(&user.name, &user.groups)
                || evenkeel_control_plane_proxy::peers::is_replica(user);
        }
        ("cluster.karmada.io", "clusters") => attributes.subresource == "status",
        _ => false,
    };
    is_lease_or_status && identity::is_agent(&user.name, &user.groups)
}

/// The destination of audit lines.
trait Output: Send {
    fn write_line(&mut self, line: &[u8]) -> io::Result<()>;
    fn flush(&mut self) -> io::Result<()>;
}

struct Stdout;

impl Output for Stdout {
    fn write_line(&mut self, line: &[u8]) -> io::Result<()> {
        let mut out = io::stdout().lock();
        out.write_all(line)?;
        out.write_all(b"\n")
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stdout().lock().flush()
    }
}

/// A log file with rotation by size.
struct RotatingFile {
    path: PathBuf,
    file: BufWriter<File>,
    size: u64,
    max_size: u64,
    max_backups: usize,
}

impl RotatingFile {
    fn open(path: &Path, max_size: u64, max_backups: usize) -> io::Result<Self> {
        let (file, size) = append(path)?;
        Ok(Self {
            path: path.to_owned(),
            file,
            size,
            max_size,
            max_backups,
        })
    }

    fn backup_path(&self, number: usize) -> PathBuf {
        let mut name = self.path.clone().into_os_string();
        name.push(format!(".{number}"));
        name.into()
    }

    fn rotate(&mut self) -> io::Result<()> {
        self.file.flush()?;
        for number in (1..self.max_backups).rev() {
            match fs::rename(self.backup_path(number), self.backup_path(number + 1)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        if self.max_backups == 0 {
            fs::remove_file(&self.path)?;
        } else {
            fs::rename(&self.path, self.backup_path(1))?;
        }
        (self.file, self.size) = append(&self.path)?;
        Ok(())
    }
}

/// Opens a file for appending, and returns it with its size. A new file gets mode 0600.
fn append(path: &Path) -> io::Result<(BufWriter<File>, u64)> {
    let file = OpenOptions::new()
        .append(true)
        .create(true)
        .mode(0o600)
        .open(path)?;
    let size = file.metadata()?.len();
    Ok((BufWriter::with_capacity(64 << 10, file), size))
}

impl Output for RotatingFile {
    fn write_line(&mut self, line: &[u8]) -> io::Result<()> {
        let length = line.len() as u64 + 1;
        if self.size > 0 && self.size + length > self.max_size {
            self.rotate()?;
        }
        self.file.write_all(line)?;
        self.file.write_all(b"\n")?;
        self.size += length;
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

struct Writer {
    receiver: Receiver<Vec<u8>>,
    bytes: Arc<AtomicUsize>,
    out: Box<dyn Output>,
    metrics: Metrics,
    /// Whether the last write failed and the error has been logged.
    failing: bool,
}

impl Writer {
    fn run(mut self) {
        while let Ok(first) = self.receiver.recv() {
            let mut next = Some(first);
            while let Some(line) = next {
                let outcome = self.out.write_line(&line);
                self.bytes.fetch_sub(line.len(), Ordering::Relaxed);
                self.count(outcome);
                next = self.receiver.try_recv().ok();
            }
            if let Err(error) = self.out.flush() {
                self.log_error_once(&error);
            }
        }
    }

    fn count(&mut self, outcome: io::Result<()>) {
        match outcome {
            Ok(()) => {
                self.metrics.lines.inc();
                if std::mem::take(&mut self.failing) {
                    tracing::info!("audit log writes recovered");
                }
            }
            Err(error) => {
                self.metrics.failed.inc();
                self.log_error_once(&error);
            }
        }
    }

    fn log_error_once(&mut self, error: &io::Error) {
        if !std::mem::replace(&mut self.failing, true) {
            tracing::error!(%error, "failed to write the audit log; dropping lines until it recovers");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(directory: &Path) -> Vec<(String, String)> {
        let mut files: Vec<_> = fs::read_dir(directory)
            .unwrap()
            .map(|entry| {
                let entry = entry.unwrap();
                let name = entry.file_name().into_string().unwrap();
                (name, fs::read_to_string(entry.path()).unwrap())
            })
            .collect();
        files.sort();
        files
    }

    fn write(log: &AuditLog, lines: &[&str]) {
        for line in lines {
            log.queue.write(line.as_bytes().to_vec());
        }
    }

    #[test]
    fn files_are_rotated_by_size_and_the_oldest_is_deleted() {
        let directory = tempfile::tempdir().unwrap();
        let options = |max_backups| Options {
            target: Target::File(directory.path().join("log")),
            level: Level::Metadata,
            max_size: 10,
            max_backups,
        };
        let mut log = AuditLog::open(&options(2)).unwrap();
        write(&log, &["one", "two", "three", "larger than a file", "five"]);
        log.close();
        let named = |name: &str, text: &str| (name.to_owned(), text.to_owned());
        assert_eq!(
            files(directory.path()),
            [
                named("log", "five\n"),
                named("log.1", "larger than a file\n"),
                named("log.2", "three\n"),
            ]
        );
        // A restart appends to the existing file.
        let mut log = AuditLog::open(&options(1)).unwrap();
        write(&log, &["six", "seven"]);
        log.close();
        let now = files(directory.path());
        assert_eq!(now[0], named("log", "seven\n"));
        assert_eq!(now[1], named("log.1", "five\nsix\n"));
        assert_eq!(log.metrics.lines.get(), 2);
    }

    #[test]
    fn the_file_is_private_and_open_errors_are_returned() {
        use std::os::unix::fs::PermissionsExt as _;
        let directory = tempfile::tempdir().unwrap();
        let options = |path: PathBuf| Options {
            target: Target::File(path),
            level: Level::Metadata,
            max_size: 10,
            max_backups: 0,
        };
        let path = directory.path().join("log");
        AuditLog::open(&options(path.clone())).unwrap().close();
        let mode = fs::metadata(path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let error = AuditLog::open(&options(directory.path().join("none/log")));
        assert_eq!(error.err().unwrap().kind(), io::ErrorKind::NotFound);
    }

    /// An output that accepts one line per message on its channel.
    struct Slow(Receiver<()>);
    impl Output for Slow {
        fn write_line(&mut self, _: &[u8]) -> io::Result<()> {
            self.0.recv().map_err(io::Error::other)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_stuck_output_drops_lines_without_blocking() {
        let (go, gate) = sync_channel(0);
        let mut log = AuditLog::with_output(Box::new(Slow(gate)), Level::Metadata, 10).unwrap();
        write(&log, &["1234", "5678", "too much"]);
        assert_eq!(log.metrics.dropped.get(), 1);
        go.send(()).unwrap();
        go.send(()).unwrap();
        drop(go);
        log.close();
        assert_eq!(log.metrics.lines.get(), 2);
        assert_eq!(log.queue.bytes.load(Ordering::Relaxed), 0);
        write(&log, &["after the end"]);
        assert_eq!(log.metrics.dropped.get(), 2);
    }

    #[test]
    fn failed_writes_are_counted() {
        let (go, gate) = sync_channel(0);
        drop(go);
        let mut log = AuditLog::with_output(Box::new(Slow(gate)), Level::Metadata, 100).unwrap();
        write(&log, &["a", "b"]);
        log.close();
        assert_eq!((log.metrics.lines.get(), log.metrics.failed.get()), (0, 2));
    }

    #[test]
    fn only_agents_send_heartbeats() {
        let user = |name: &str, group: &str| UserInfo {
            name: name.into(),
            groups: vec![group.into()],
            ..UserInfo::default()
        };
        let agent = user("system:karmada:agent:north", identity::AGENTS_GROUP);
        let admin = user("admin", "system:masters");
        let resource = |group: &str, resource: &str, subresource: &str| Attributes {
            group: group.into(),
            resource: resource.into(),
            subresource: subresource.into(),
            ..Attributes::default()
        };
        let lease = resource("coordination.k8s.io", "leases", "");
        let status = resource("cluster.karmada.io", "clusters", "status");
        for (user, attributes, expected) in [
            (&agent, &lease, true),
            (&agent, &status, true),
            (&admin, &lease, false),
            (&admin, &status, false),
            (
                &agent,
                &resource("cluster.karmada.io", "clusters", ""),
                false,
            ),
            (&agent, &resource("", "leases", ""), false),
        ] {
            assert_eq!(is_heartbeat(user, attributes), expected, "{attributes:?}");
        }
    }
}
