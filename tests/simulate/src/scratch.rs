//! Temporary folders and free ports.

use std::path::{Path, PathBuf};

/// A temporary folder that is removed on drop.
pub struct Folder(tempfile::TempDir);

impl Folder {
    /// Creates the folder. Panics if that fails.
    pub fn new() -> Self {
        Self(
            tempfile::Builder::new()
                .prefix("evenkeel-")
                .tempdir()
                .unwrap_or_else(|error| panic!("failed to create a temporary folder: {error}")),
        )
    }

    pub fn path(&self) -> &Path {
        self.0.path()
    }

    /// Writes a file in the folder, and returns its path.
    pub fn write(&self, name: &str, content: &str) -> PathBuf {
        let path = self.path().join(name);
        std::fs::write(&path, content)
            .unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        path
    }
}

impl Default for Folder {
    fn default() -> Self {
        Self::new()
    }
}

/// Returns a free loopback port below the ephemeral range. The kernel therefore never assigns it to another socket before
/// the program binds it, or while the program restarts.
pub fn free_port() -> u16 {
    (0..100)
        .map(|_| rand::random_range(20_000..30_000))
        .find(|port| std::net::TcpListener::bind(("127.0.0.1", *port)).is_ok())
        .expect("a free port among a hundred")
}
