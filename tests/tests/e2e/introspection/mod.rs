//! Reads the public interface of the two programs from their help, their metrics and their API. The compatibility tests
//! compare it with the release, and the reference pages are rendered from it.

pub mod api;
pub mod flags;
pub mod metrics;

use std::{
    fs,
    path::{Path, PathBuf},
};

pub const CONTROL_PLANE: &str = "evenkeel-control-plane";
pub const AGENT: &str = "evenkeel-agent";

pub fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

/// Returns all files below a folder in the order of their paths. A missing folder has none.
pub fn files_below(folder: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder).into_iter().flatten() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files.extend(files_below(&path));
        } else {
            files.push(path);
        }
    }
    files.sort();
    files
}

/// Returns the Rust source of the product as one text, without comments and tests.
pub fn product_source() -> String {
    let folders = ["shared", "agent", "control-plane"].map(|name| repository().join(name));
    let mut source = String::new();
    for path in folders.iter().flat_map(|folder| files_below(folder)) {
        let relative = path.strip_prefix(repository()).unwrap().with_extension("");
        let has = |name: &str| relative.iter().any(|part| part == name);
        let is_test = ["tests", "fixture", "fake", "simulation"]
            .into_iter()
            .any(has);
        if path.extension().is_none_or(|extension| extension != "rs") || !has("src") || is_test {
            continue;
        }
        let text = fs::read_to_string(&path).unwrap();
        let code = text.split("\nmod tests {").next().unwrap_or_default();
        let lines = code.lines().map(str::trim_start);
        source.extend(lines.filter(|line| !line.starts_with("//")));
    }
    source
}
