//! The wall clock of one program, which a test can set while it runs: libfaketime is loaded into it. Its other clock, by which
//! it measures, goes on as it does.

use std::path::{Path, PathBuf};

const LIBRARY: &str = "/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1";

/// See the [module](self).
#[derive(Clone, Debug)]
pub struct Dial(PathBuf);

impl Dial {
    /// One that keeps its time in this file, and is right. Skips the test where the library is not there.
    pub fn new(file: PathBuf) -> Self {
        if !Path::new(LIBRARY).exists() {
            super::skip::missing("faketime");
        }
        let dial = Self(file);
        dial.set("+0");
        dial
    }

    /// How far it is off from now on: `+1h`, `-4m`.
    pub fn set(&self, offset: &str) {
        let file = &self.0;
        std::fs::write(file, offset).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    }

    /// The variables with which a program goes by it.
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
