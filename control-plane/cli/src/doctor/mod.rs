//! The `doctor` command, which checks a running fleet and says what to fix. It changes nothing.

mod admission;
mod clusters;
mod control_plane;

use std::error::Error;

use clap::Args;
use jiff::SignedDuration;

use super::remote::{Connection, cluster_name};

/// The difference between two clocks that is reported. Certificates are backdated by more than this.
const MAX_CLOCK_SKEW: SignedDuration = SignedDuration::from_secs(60);

#[derive(Debug, Args)]
pub struct DoctorFlags {
    /// The clusters to check [default: all]
    #[arg(value_name = "CLUSTER", value_parser = cluster_name)]
    pub clusters: Vec<String>,
    #[command(flatten)]
    pub data: Connection,
}

/// Prints the result of each check, and counts the problems.
#[derive(Default)]
struct Report {
    warnings: usize,
    failures: usize,
}

impl Report {
    fn print(verdict: &str, subject: &str, text: &str) {
        crate::terminal::print(&format!("{verdict:<4}  {subject:<14}  {text}"));
    }

    fn pass(subject: &str, text: &str) {
        Self::print("ok", subject, text);
    }

    fn warn(&mut self, subject: &str, text: &str) {
        self.warnings += 1;
        Self::print("WARN", subject, text);
    }

    fn fail(&mut self, subject: &str, text: &str) {
        self.failures += 1;
        Self::print("FAIL", subject, text);
    }
}

/// Formats the magnitude of a duration in its largest unit.
fn roughly(duration: SignedDuration) -> String {
    evenkeel_api::render::table::age(
        jiff::Timestamp::UNIX_EPOCH,
        jiff::Timestamp::UNIX_EPOCH + duration.abs(),
    )
}

/// Returns the summary, which is an error if a check has failed.
pub(crate) async fn run(flags: &DoctorFlags) -> Result<String, Box<dyn Error>> {
    let (client, mut report) = (flags.data.open().await?, Report::default());
    let server = control_plane::check(&client, &mut report).await?;
    if let Err(error) = admission::check(&client, &mut report).await {
        report.warn("admission", &format!("cannot be checked: {error}"));
    }
    if let Err(error) = clusters::check(&client, &server, &flags.clusters, &mut report).await {
        report.fail("clusters", &format!("cannot be checked: {error}"));
    }
    let summary = format!(
        "{} failure(s), {} warning(s)",
        report.failures, report.warnings
    );
    if report.failures == 0 {
        Ok(summary)
    } else {
        Err(summary.into())
    }
}
