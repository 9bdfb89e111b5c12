//! Fails a test whose program is not installed, with a message that says so.

/// Fails the test because a program is not installed.
pub fn missing(program: &str) -> ! {
    panic!("missing program: {program}; `./tests/run.sh tools` installs it");
}

/// Fails the test unless a program is on `PATH`.
pub fn require(program: &str) {
    let path = std::env::var_os("PATH").unwrap_or_default();
    if !std::env::split_paths(&path).any(|folder| folder.join(program).is_file()) {
        missing(program);
    }
}
