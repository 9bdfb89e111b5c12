//! A disk that can be full: memory, mounted where a program keeps its data. Needs root.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

/// See the [module](self).
pub struct Disk {
    at: PathBuf,
    /// What was there before lies here.
    aside: PathBuf,
}

/// Runs a program, and gives what it printed. Panics when it fails.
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
    /// Skips the test unless this user may mount one.
    pub fn require_mount() {
        let folder = super::Folder::new();
        let mounted = Command::new("mount")
            .args(["-t", "tmpfs", "-o", "size=4k", "evenkeel"])
            .arg(folder.path())
            .output();
        if !mounted.is_ok_and(|output| output.status.success()) {
            super::skip::unsupported("this user may not mount a tmpfs");
        }
        let _ = Command::new("umount").arg(folder.path()).status();
    }

    /// Takes the place of a folder, with what is in it and room for more.
    pub fn over(folder: &Path) -> Self {
        let this = Self {
            at: folder.to_owned(),
            aside: folder.with_extension("aside"),
        };
        let made =
            std::fs::rename(&this.at, &this.aside).and_then(|()| std::fs::create_dir(&this.at));
        made.unwrap_or_else(|error| panic!("{}: {error}", this.at.display()));
        run(
            "mount",
            &["-t", "tmpfs", "-o", "size=4g", "evenkeel", &this.place()],
        );
        copy(&this.aside, &this.at);
        this
    }

    fn place(&self) -> String {
        self.at.display().to_string()
    }

    /// Takes away all room that is not in use.
    pub fn fill(&self) {
        let used = run("df", &["--output=used", "-k", &self.place()]);
        let used = used.lines().last().unwrap_or_default().trim().to_owned();
        run(
            "mount",
            &["-o", &format!("remount,size={used}k"), &self.place()],
        );
    }

    /// Gives room again.
    pub fn relieve(&self) {
        run("mount", &["-o", "remount,size=4g", &self.place()]);
    }

    /// Goes, and leaves what is on it in the folder that it stood for.
    pub fn give_back(self) {
        let emptied =
            std::fs::remove_dir_all(&self.aside).and_then(|()| std::fs::create_dir(&self.aside));
        emptied.unwrap_or_else(|error| panic!("{}: {error}", self.aside.display()));
        copy(&self.at, &self.aside);
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // At once, whoever still uses it.
        let _ = Command::new("umount").arg("-l").arg(&self.at).status();
        let _ = std::fs::remove_dir(&self.at);
        let _ = std::fs::rename(&self.aside, &self.at);
    }
}
