//! Child processes under test. Each logs to a file, is killed on drop, and prints the tail of its log if the test fails.

use std::{
    fs::{self, File},
    io::{self, Read, Seek, SeekFrom},
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    time::Duration,
};

use super::wait::eventually;

/// The number of bytes of a log that a failing test prints.
const TAIL: u64 = 8 * 1024;

/// Returns the path of a workspace binary, in `EVENKEEL_BIN_DIR` or in a folder above the running program.
///
/// Panics with build instructions if the binary does not exist.
pub fn program(name: &str) -> PathBuf {
    let own = std::env::current_exe().unwrap_or_default();
    let folders: Vec<PathBuf> = match std::env::var_os("EVENKEEL_BIN_DIR") {
        Some(folder) => vec![folder.into()],
        // Cargo keeps a test several folders below the binaries.
        None => own.ancestors().skip(1).map(Path::to_owned).collect(),
    };
    let mut paths = folders.iter().map(|folder| folder.join(name));
    paths.find(|path| path.is_file()).unwrap_or_else(|| {
        panic!("{name} is in none of {folders:?}: run `cargo build --workspace --bins` first")
    })
}

/// A running program.
pub struct Process {
    name: String,
    child: Child,
    log: PathBuf,
}

impl Process {
    /// Starts `command` with its output appended to `log`.
    pub fn start(name: &str, command: &mut Command, log: &Path) -> io::Result<Self> {
        let output = File::options().create(true).append(true).open(log)?;
        let child = command
            // A program that is killed while it holds libfaketime's shared semaphore would block the start of every later one.
            .env_remove("FAKETIME_SHARED")
            // Go's garbage collector would take a quarter of the processor time of Kubernetes' servers.
            .env("GOGC", "400")
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output)
            .spawn()?;
        Ok(Self {
            name: name.into(),
            child,
            log: log.into(),
        })
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns the exit status if the process has exited.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }

    pub fn log(&self) -> String {
        fs::read(&self.log).map_or_default(|bytes| String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Waits until the log contains `text`.
    pub async fn wait_for_log(&self, text: &str) {
        let has_it = async || self.log().contains(text).then_some(()).ok_or("it does not");
        eventually(
            &format!("the {} logs {text:?}", self.name),
            Duration::from_secs(40),
            has_it,
        )
        .await;
    }

    /// Kills the process with SIGKILL.
    pub fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Sends a signal by name: `TERM`, `STOP`, `CONT`. After `STOP` it returns only when all threads have stopped, because
    /// they run on for a moment after `kill` has returned.
    pub fn signal(&self, signal: &str) {
        let sent = Command::new("kill")
            .arg(format!("-{signal}"))
            .arg(self.pid().to_string())
            .status();
        assert!(
            sent.is_ok_and(|status| status.success()),
            "failed to send {signal} to {}",
            self.name
        );
        let sent = tokio::time::Instant::now();
        while signal == "STOP" && !self.is_stopped() {
            assert!(
                sent.elapsed() < Duration::from_secs(30),
                "{} did not stop after SIGSTOP",
                self.name
            );
            std::thread::yield_now();
        }
    }

    fn is_stopped(&self) -> bool {
        let threads = fs::read_dir(format!("/proc/{}/task", self.pid()));
        threads.into_iter().flatten().flatten().all(|thread| {
            let stat = fs::read_to_string(thread.path().join("stat")).unwrap_or_default();
            // The state follows the name in parentheses. A thread that has ended has no file.
            stat.rsplit_once(") ")
                .is_none_or(|(_, rest)| rest.starts_with(['T', 'Z']))
        })
    }

    /// Sends SIGTERM, and waits until the process has exited.
    pub async fn terminate(&mut self, deadline: Duration) -> ExitStatus {
        self.signal("TERM");
        let name = self.name.clone();
        eventually(
            &format!("{name} exits after SIGTERM"),
            deadline,
            async || self.exit_status().ok_or("still running"),
        )
        .await
    }

    /// Returns the resident memory in bytes.
    pub fn resident(&self) -> u64 {
        resident(self.pid()).unwrap_or(0)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            eprintln!(
                "--- {} (end of its log)\n{}",
                self.name,
                tail(&self.log).unwrap_or_default()
            );
        } else if let Some((_, location)) = self.log().split_once(" panicked at ") {
            // The programs survive a panic in a request handler or a reconcile, but it must fail the test.
            panic!("{} panicked at {location:.2000}", self.name);
        }
    }
}

fn tail(path: &Path) -> io::Result<String> {
    let mut file = File::open(path)?;
    let length = file.metadata()?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(TAIL)))?;
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Returns the resident memory of a process in bytes.
pub fn resident(pid: u32) -> Option<u64> {
    bytes_of(pid, "VmRSS:")
}

/// Returns the peak resident memory of a process in bytes.
pub fn peak_resident(pid: u32) -> Option<u64> {
    bytes_of(pid, "VmHWM:")
}

/// Returns the resident memory of a process that no file backs, in bytes. A container's limit cannot reclaim it.
pub fn anonymous_resident(pid: u32) -> Option<u64> {
    bytes_of(pid, "RssAnon:")
}

fn bytes_of(pid: u32, field: &str) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix(field))?;
    line.trim()
        .strip_suffix("kB")?
        .trim()
        .parse::<u64>()
        .ok()
        .map(|kilobytes| kilobytes * 1024)
}

/// Returns the CPU time that a process has used.
pub fn cpu_time(pid: u32) -> Option<Duration> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The name in parentheses may contain spaces, so count fields after it. Fields 14 and 15 are ticks of 10 ms.
    let fields = stat
        .rsplit_once(')')?
        .1
        .split_whitespace()
        .collect::<Vec<_>>();
    let ticks = fields.get(11)?.parse::<u64>().ok()? + fields.get(12)?.parse::<u64>().ok()?;
    Some(Duration::from_millis(ticks * 10))
}
