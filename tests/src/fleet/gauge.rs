//! Measures the memory and CPU usage of a process through /proc.

use std::{fmt, iter::Sum, time::Duration};

use serde::Serialize;
use tokio::time::Instant;

use crate::harness::process::{cpu_time, resident};

/// The resident memory of a process, and its average CPU usage over a period.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct ResourceUsage {
    pub resident_megabytes: f64,
    /// 1.0 is one fully used core.
    pub cores: f64,
}

impl fmt::Display for ResourceUsage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            resident_megabytes,
            cores,
        } = self;
        write!(f, "{resident_megabytes:.0} MB resident, {cores:.2} cores")
    }
}

impl Sum for ResourceUsage {
    fn sum<I: Iterator<Item = Self>>(costs: I) -> Self {
        costs.fold(Self::default(), |all, one| Self {
            resident_megabytes: all.resident_megabytes + one.resident_megabytes,
            cores: all.cores + one.cores,
        })
    }
}

/// Measures the resource usage of a process since the gauge was started.
pub struct Gauge {
    pid: u32,
    since: Instant,
    used: Duration,
}

impl Gauge {
    pub fn start(pid: u32) -> Self {
        Self {
            pid,
            since: Instant::now(),
            used: cpu_time(pid).unwrap_or_default(),
        }
    }

    pub fn read(&self) -> ResourceUsage {
        let used = cpu_time(self.pid)
            .unwrap_or_default()
            .saturating_sub(self.used);
        ResourceUsage {
            resident_megabytes: resident(self.pid).unwrap_or(0) as f64 / 1e6,
            cores: used.as_secs_f64() / self.since.elapsed().as_secs_f64().max(1e-9),
        }
    }
}

/// Returns the open file limit of this process.
pub fn file_limit() -> Option<usize> {
    let limits = std::fs::read_to_string("/proc/self/limits").ok()?;
    let line = limits
        .lines()
        .find_map(|line| line.strip_prefix("Max open files"))?;
    line.split_whitespace().next()?.parse().ok()
}
