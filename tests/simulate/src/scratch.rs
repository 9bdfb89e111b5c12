//! Temporary folders and free ports.

use std::{
    net::{TcpListener, UdpSocket},
    path::{Path, PathBuf},
};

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

/// Returns a free loopback TCP port, and reserves it for as long as this process runs.
///
/// The port is below the ephemeral range, so the kernel never assigns it to another socket before the program binds it, or while the
/// program restarts. The reservation is the UDP port of the same number, which every other caller on the machine needs too.
pub fn free_port() -> u16 {
    let reserve = |port: u16| {
        let reservation = UdpSocket::bind(("127.0.0.1", port)).ok()?;
        TcpListener::bind(("127.0.0.1", port)).ok()?;
        std::mem::forget(reservation);
        Some(port)
    };
    (0..100)
        .find_map(|_| reserve(rand::random_range(20_000..30_000)))
        .expect("a free port among a hundred")
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    /// Without reservations, 500 draws from 10,000 ports hold a dozen duplicates.
    #[test]
    fn a_port_is_not_handed_out_twice() {
        let ports: HashSet<_> = (0..500).map(|_| super::free_port()).collect();
        assert_eq!(ports.len(), 500);
    }
}
