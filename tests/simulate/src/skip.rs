//! Ends a test that cannot run on this machine. Rust's test runners have no such result, so the test panics, and never counts
//! as passed. `tests/run.sh` recognizes the message, and counts and lists the test as skipped.

/// Skips the test because the machine does not allow something.
pub fn unsupported(reason: &str) -> ! {
    panic!("SKIPPED: {reason}");
}

/// Skips the test because a program is not installed. With `CI=true`, `tests/run.sh` counts this as a failure.
pub fn missing(program: &str) -> ! {
    panic!("SKIPPED: missing program: {program}");
}

/// Skips the test unless a program is on `PATH`.
pub fn require_program(program: &str) {
    let path = std::env::var_os("PATH").unwrap_or_default();
    if !std::env::split_paths(&path).any(|folder| folder.join(program).is_file()) {
        missing(program);
    }
}
