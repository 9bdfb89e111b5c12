//! Performance targets, and the exit code of a load program. The measured results are in docs/benchmarks.md.

use std::{fs::OpenOptions, io::Write as _, process::ExitCode};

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

/// The variable that names the file to which [`record_figure`] appends.
pub const FIGURES_VARIABLE: &str = "EVENKEEL_FIGURES";

/// Appends the line `NAME VALUE` to the file in [`FIGURES_VARIABLE`], if that is set. `scale-report` reads such files.
pub fn record_figure(name: &str, value: f64) {
    if let Some(path) = std::env::var_os(FIGURES_VARIABLE) {
        let file = OpenOptions::new().create(true).append(true).open(&path);
        file.and_then(|mut file| writeln!(file, "{name} {value}"))
            .unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    }
}
