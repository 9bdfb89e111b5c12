//! Disk-full injection: a resizable tmpfs that is mounted over a program's data directory. Needs root.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

/// A tmpfs that replaces a directory until it is dropped.
pub struct Disk {
    at: PathBuf,
    /// Where the original directory is kept in the meantime.
    aside: PathBuf,
}

/// Runs a program and returns its standard output. Panics if it fails.
fn run(program: &str, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).output();
    let output = output.unwrap_or_else(|error| panic!("{program}: {error}"));
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let why = text(&output.stderr);
    assert!(output.status.success(), "{program} {arguments:?}: {why}");
    text(&output.stdout)
}

fn copy(from: &Path, to: &Path) {
    let everything = from.join(".").display().to_string();
    run("cp", &["-a", &everything, &to.display().to_string()]);
}

impl Disk {
    /// Replaces `folder` with a 4 GiB tmpfs that has the same contents.
    pub fn mount_over(folder: &Path) -> Self {
        let this = Self {
            at: folder.to_owned(),
            aside: folder.with_extension("aside"),
        };
        let replaced =
            std::fs::rename(&this.at, &this.aside).and_then(|()| std::fs::create_dir(&this.at));
        replaced.unwrap_or_else(|error| panic!("{}: {error}", this.at.display()));
        run(
            "mount",
            &[
                "-t",
                "tmpfs",
                "-o",
                "size=4g",
                "evenkeel",
                &this.mount_point(),
            ],
        );
        copy(&this.aside, &this.at);
        this
    }

    fn mount_point(&self) -> String {
        self.at.display().to_string()
    }

    /// Shrinks the tmpfs to its used size, so that it is full.
    pub fn fill(&self) {
        // A tmpfs does not shrink below its contents, which a running program adds to.
        let shrink = |_| {
            let used = run("df", &["--output=used", "-k", &self.mount_point()]);
            let size = format!(
                "remount,size={}k",
                used.lines().last().unwrap_or_default().trim()
            );
            let mount = Command::new("mount")
                .args(["-o", &size])
                .arg(&self.at)
                .output();
            mount.is_ok_and(|output| output.status.success())
        };
        assert!((0..50).any(shrink), "the tmpfs does not shrink");
    }

    /// Restores the original size of the tmpfs.
    pub fn restore_capacity(&self) {
        run("mount", &["-o", "remount,size=4g", &self.mount_point()]);
    }

    /// Unmounts the tmpfs, and keeps its contents in the original directory.
    pub fn unmount(self) {
        let emptied =
            std::fs::remove_dir_all(&self.aside).and_then(|()| std::fs::create_dir(&self.aside));
        emptied.unwrap_or_else(|error| panic!("{}: {error}", self.aside.display()));
        copy(&self.at, &self.aside);
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // Unmount lazily, because a process may still use the directory.
        let _ = Command::new("umount").arg("-l").arg(&self.at).status();
        let _ = std::fs::remove_dir(&self.at);
        let _ = std::fs::rename(&self.aside, &self.at);
    }
}
