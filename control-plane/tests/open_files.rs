//! The control plane raises a low soft limit on open files to the hard limit.

use std::{
    process::{Child, Command, Stdio},
    time::Duration,
};

use tokio::time::{Instant, sleep};

const DEADLINE: Duration = Duration::from_secs(30);
const SOFT: &str = "256";

struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Returns the soft and the hard limit on open files of a process.
fn limits(pid: u32) -> Option<(String, String)> {
    let limits = std::fs::read_to_string(format!("/proc/{pid}/limits")).ok()?;
    let line = limits
        .lines()
        .find_map(|line| line.strip_prefix("Max open files"))?;
    let mut words = line.split_whitespace().map(str::to_owned);
    Some((words.next()?, words.next()?))
}

#[tokio::test]
async fn the_soft_limit_on_open_files_is_raised() {
    let folder = tempfile::tempdir().unwrap();
    let started = Command::new("sh")
        .args([
            "-c",
            "ulimit -S -n \"$1\" && exec \"$0\" --data-dir \"$2\" --bind 127.0.0.1:0",
        ])
        .arg(env!("CARGO_BIN_EXE_evenkeel-control-plane"))
        .arg(SOFT)
        .arg(folder.path())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn();
    let mut running = Running(started.unwrap());
    let deadline = Instant::now() + DEADLINE;
    let pid = running.0.id();
    // The shell has this test's limits until it lowers them and execs the control plane.
    let has_started = || {
        std::fs::read_link(format!("/proc/{pid}/exe"))
            .is_ok_and(|program| program.ends_with("evenkeel-control-plane"))
    };
    while !has_started() || limits(pid).is_none_or(|(soft, hard)| soft != hard) {
        assert!(Instant::now() < deadline, "{:?}", limits(pid));
        sleep(Duration::from_millis(10)).await;
    }
    assert!(
        running.0.try_wait().unwrap().is_none(),
        "the control plane exited"
    );
}
