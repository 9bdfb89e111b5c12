//! Clock skew injection with libfaketime: a test can shift the wall clock of one running program. The program's monotonic
//! clock is not affected.

use std::path::{Path, PathBuf};

const LIBRARY: &str = "/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1";

/// A wall clock offset, stored in a file that libfaketime reads.
#[derive(Clone, Debug)]
pub struct FakeTime(PathBuf);

impl FakeTime {
    /// Creates a clock with no offset, backed by `file`.
    pub fn new(file: PathBuf) -> Self {
        if !Path::new(LIBRARY).exists() {
            super::programs::missing("faketime");
        }
        let clock = Self(file);
        clock.set("+0");
        clock
    }

    /// Sets the offset from the real time, such as `+1h` or `-4m`.
    pub fn set(&self, offset: &str) {
        let file = &self.0;
        std::fs::write(file, offset).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    }

    /// Returns the environment variables that make a program use this clock.
    pub fn variables(&self) -> Vec<(String, String)> {
        let file = self.0.display().to_string();
        [
            ("LD_PRELOAD", LIBRARY),
            ("FAKETIME_TIMESTAMP_FILE", &file),
            ("FAKETIME_NO_CACHE", "1"),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
        ]
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .into()
    }
}
