//! Memory and open files of every process, over time.

use std::{fmt::Write as _, sync::Arc, time::Duration};

use evenkeel_tests::harness::process::resident;
use parking_lot::Mutex;
use tokio::task::AbortHandle;

/// Sampling interval.
const PERIOD: Duration = Duration::from_secs(10);
/// Number of samples between two printed lines, which makes one line per minute.
const SAMPLES_PER_LINE: u32 = 6;
/// Allowed memory growth from the third quarter of a run to the last: a fraction, plus megabytes.
const ALLOWED_GROWTH: (f64, f64) = (0.05, 3.0);
/// Additional megabytes allowed per additional connection, because faults move agents between replicas.
const MEGABYTES_PER_CONNECTION: f64 = 0.065;

/// The resident memory and open files of a process at one time.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Sample {
    pub process: u32,
    pub megabytes: f64,
    pub files: usize,
}

impl Sample {
    /// Samples a process. Returns `None` if it has exited.
    pub fn of(process: u32) -> Option<Self> {
        let files = std::fs::read_dir(format!("/proc/{process}/fd")).ok()?;
        Some(Self {
            process,
            megabytes: resident(process)? as f64 / 1e6,
            files: files.count(),
        })
    }
}

struct Series {
    name: String,
    process: u32,
    samples: Vec<Sample>,
}

/// Samples a set of processes periodically, until it is dropped.
pub struct ResourceMonitor {
    all: Arc<Mutex<Vec<Series>>>,
    task: AbortHandle,
}

impl Drop for ResourceMonitor {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl ResourceMonitor {
    /// Starts to sample `processes`. Call [`update_pids`](Self::update_pids) after any of them restarts.
    pub fn start(processes: Vec<(String, u32)>) -> Self {
        let series = processes.into_iter().map(|(name, process)| Series {
            name,
            process,
            samples: Vec::new(),
        });
        let all = Arc::new(Mutex::new(series.collect::<Vec<_>>()));
        let read = Arc::clone(&all);
        let task = tokio::spawn(async move {
            let mut ticks = tokio::time::interval(PERIOD);
            println!("minute: process megabytes/open files, for each process");
            for count in 0..u32::MAX {
                ticks.tick().await;
                let mut all = read.lock();
                for series in all.iter_mut() {
                    series.samples.extend(Sample::of(series.process));
                }
                if count % SAMPLES_PER_LINE == 0 {
                    println!("{}:{}", count / SAMPLES_PER_LINE, line(&all));
                }
            }
        });
        Self {
            all,
            task: task.abort_handle(),
        }
    }

    /// Updates the process IDs. `processes` must be in the same order as at the start.
    pub fn update_pids(&self, processes: &[(String, u32)]) {
        for (series, (_, process)) in self.all.lock().iter_mut().zip(processes) {
            series.process = *process;
        }
    }

    /// Returns, for each process that ran through the second half, the medians of its two quarters and whether memory grew.
    pub fn growth(&self) -> Vec<(String, [Sample; 2], bool)> {
        let all = self.all.lock();
        let grown = all.iter().filter_map(|series| {
            let [before, after] = quarters(&series.samples)?;
            let (fraction, more) = ALLOWED_GROWTH;
            let connections = after.files.saturating_sub(before.files) as f64;
            let limit =
                before.megabytes * (1.0 + fraction) + more + connections * MEGABYTES_PER_CONNECTION;
            Some((
                series.name.clone(),
                [before, after],
                after.megabytes > limit,
            ))
        });
        grown.collect()
    }
}

fn line(all: &[Series]) -> String {
    let mut line = String::new();
    for series in all {
        if let Some(last) = series.samples.last() {
            // Writing to a String cannot fail.
            let _ = write!(
                line,
                " {} {:.1}/{}",
                series.name, last.megabytes, last.files
            );
        }
    }
    line
}

/// Returns the medians of the last two quarters, or `None` if the process restarted during them.
fn quarters(samples: &[Sample]) -> Option<[Sample; 2]> {
    let second = &samples[samples.len() / 2..];
    let process = second.last()?.process;
    if second.iter().any(|sample| sample.process != process) {
        return None;
    }
    let median = |samples: &[Sample]| {
        let mut megabytes: Vec<_> = samples.iter().map(|sample| sample.megabytes).collect();
        let mut files: Vec<_> = samples.iter().map(|sample| sample.files).collect();
        megabytes.sort_by(f64::total_cmp);
        files.sort_unstable();
        Some(Sample {
            process,
            megabytes: *megabytes.get(megabytes.len() / 2)?,
            files: *files.get(files.len() / 2)?,
        })
    };
    let (third, fourth) = second.split_at(second.len() / 2);
    Some([median(third)?, median(fourth)?])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_second_half_of_one_process_is_compared() {
        let samples = |all: &[(u32, f64)]| {
            let sample = |(process, megabytes): &(u32, f64)| Sample {
                process: *process,
                megabytes: *megabytes,
                files: 10,
            };
            all.iter().map(sample).collect::<Vec<_>>()
        };
        for (name, given, expected) in [
            ("none", vec![], None),
            ("one", vec![(1, 5.0)], None),
            (
                "warms up, then stable",
                vec![
                    (1, 1.0),
                    (1, 9.0),
                    (1, 20.0),
                    (1, 20.0),
                    (1, 21.0),
                    (1, 20.0),
                    (1, 22.0),
                    (1, 20.0),
                ],
                Some([21.0, 22.0]),
            ),
            (
                "restarted in the first half",
                vec![(1, 50.0), (2, 1.0), (2, 2.0), (2, 3.0)],
                Some([2.0, 3.0]),
            ),
            (
                "restarted in the second half",
                vec![(1, 1.0), (1, 2.0), (1, 3.0), (2, 4.0)],
                None,
            ),
        ] {
            let found = quarters(&samples(&given));
            let found = found.map(|found| found.map(|sample| sample.megabytes));
            assert_eq!(found, expected, "{name}");
        }
    }
}
