//! How a load run ends.

use std::process::ExitCode;

/// Bars that were missed, one line each.
pub type Missed = Vec<String>;
/// Why there is nothing to hold against the bars.
pub type Failed = Box<dyn std::error::Error + Send + Sync>;

/// Notes a bar that was missed, in milliseconds.
pub fn hold(missed: &mut Missed, what: &str, measured: f64, bar: f64) {
    if measured > bar {
        missed.push(format!("{what}: {measured:.0} ms, the bar {bar:.0} ms"));
    }
}

/// Tells what went wrong, if anything did: the exit code is 1 then.
pub fn conclude(program: &str, outcome: Result<Missed, Failed>) -> ExitCode {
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
