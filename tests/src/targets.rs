//! Performance targets, and the exit code of a load program. The measured results are in docs/benchmarks.md.

use std::process::ExitCode;

/// The targets that were missed, one line each.
pub type MissedTargets = Vec<String>;
/// An error that prevented the measurement.
pub type LoadError = Box<dyn std::error::Error + Send + Sync>;

/// Records a missed target if `measured` exceeds `target`. Both are in milliseconds.
pub fn check_target(missed: &mut MissedTargets, what: &str, measured: f64, target: f64) {
    if measured > target {
        missed.push(format!("{what}: {measured:.0} ms, target {target:.0} ms"));
    }
}

/// Prints the error or the missed targets. Returns exit code 1 if there are any.
pub fn report_outcome(program: &str, outcome: Result<MissedTargets, LoadError>) -> ExitCode {
    match outcome {
        Ok(missed) => {
            for missed in &missed {
                println!("  MISSED: {missed}");
            }
            ExitCode::from(u8::from(!missed.is_empty()))
        }
        Err(error) => {
            eprintln!("{program}: {error}");
            ExitCode::FAILURE
        }
    }
}
