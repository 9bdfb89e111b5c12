//! Reads the processor time and the peak memory of the control plane, and finds when it has come to rest.

use std::{collections::HashMap, ffi::OsString, fs, time::Duration};

use evenkeel_tests::{
    harness::process::{peak_resident, resident},
    targets::LoadError,
    wire::Connection,
};
use tokio::time::Instant;

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The control plane is at rest if it writes nothing and uses less of one core than this.
const RESTING_CORES: f64 = 0.4;

#[derive(Debug)]
pub struct Cost {
    pub processor_milliseconds: f64,
    /// Until the answer or the last write, whichever is later.
    pub wait_milliseconds: f64,
    /// By how much the peak exceeds the memory before.
    pub megabytes: f64,
}

/// The processor time of a process. `/proc/PID/stat` counts in steps of 10 ms, so this adds up that of the threads.
pub struct Meter {
    pid: u32,
    /// The nanoseconds of each thread that has been seen. One that ends has been idle since it was read.
    threads: HashMap<OsString, u64>,
}

impl Meter {
    pub fn new(pid: u32) -> Self {
        Self {
            pid,
            threads: HashMap::new(),
        }
    }

    pub fn used(&mut self) -> Result<Duration, LoadError> {
        for thread in fs::read_dir(format!("/proc/{}/task", self.pid))?.flatten() {
            if let Ok(text) = fs::read_to_string(thread.path().join("schedstat"))
                && let Some((nanoseconds, _)) = text.split_once(' ')
            {
                self.threads
                    .insert(thread.file_name(), nanoseconds.parse()?);
            }
        }
        Ok(Duration::from_nanos(self.threads.values().sum()))
    }

    /// Forgets the peak so far, and returns the present memory in bytes.
    pub fn reset_peak(&self) -> Result<u64, LoadError> {
        fs::write(format!("/proc/{}/clear_refs", self.pid), "5")?;
        Ok(resident(self.pid).ok_or("the control plane has ended")?)
    }

    pub fn peak(&self) -> Result<u64, LoadError> {
        Ok(peak_resident(self.pid).ok_or("the control plane has ended")?)
    }

    /// Waits until the control plane has been at rest for `quiet`. Returns when it last wrote, if it did.
    pub async fn wait_for_rest(
        &mut self,
        admin: &mut Connection,
        quiet: Duration,
    ) -> Result<Option<Instant>, LoadError> {
        let mut known = revision(admin).await?;
        let mut written = None;
        loop {
            let began = Instant::now();
            let used = self.used()?;
            while began.elapsed() < quiet {
                tokio::time::sleep(POLL_INTERVAL).await;
                let current = revision(admin).await?;
                if current != known {
                    known = current;
                    written = Some(Instant::now());
                }
            }
            let is_busy = self.used()?.saturating_sub(used) > quiet.mul_f64(RESTING_CORES);
            if !is_busy && written.is_none_or(|written| written < began) {
                return Ok(written);
            }
        }
    }
}

/// Returns the store's revision, which every list has.
async fn revision(admin: &mut Connection) -> Result<String, LoadError> {
    let list = admin
        .get("/api/v1/namespaces/kube-public/services")
        .await?
        .json()?;
    let revision = list["metadata"]["resourceVersion"].as_str();
    Ok(revision.ok_or("a list has no resourceVersion")?.to_owned())
}
