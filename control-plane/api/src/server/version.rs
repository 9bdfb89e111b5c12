//! The `/version` endpoint.

use serde::{Deserialize, Serialize};

/// The response of `/version`: the Kubernetes API version that this server implements, and its build.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct VersionInfo {
    /// The major version of the implemented Kubernetes API.
    pub major: String,
    /// The minor version of the implemented Kubernetes API.
    pub minor: String,
    /// The emulated major version, which equals `major`.
    pub emulation_major: String,
    /// The emulated minor version, which equals `minor`.
    pub emulation_minor: String,
    /// The major part of the oldest compatible version.
    pub min_compatibility_major: String,
    /// The minor part of the oldest compatible version.
    pub min_compatibility_minor: String,
    /// The version that clients compare, with Evenkeel's own version after a `+`.
    pub git_version: String,
    /// The commit of the build, or `unknown`.
    pub git_commit: String,
    /// The state of the build's source tree, such as `clean`.
    pub git_tree_state: String,
    /// The date of the build, or `unknown`.
    pub build_date: String,
    /// The Go version that clients expect. It is `none`, because this program is not written in Go.
    pub go_version: String,
    /// The compiler that built the program.
    pub compiler: String,
    /// Operating system and architecture.
    pub platform: String,
}

impl VersionInfo {
    /// Returns the version information for the Evenkeel version `build`, such as `0.1.0`.
    pub fn of(build: &str) -> Self {
        Self {
            git_version: format!("v1.37.0+evenkeel-{build}"),
            ..Self::default()
        }
    }
}

impl Default for VersionInfo {
    fn default() -> Self {
        // Clients compare against Go's architecture names.
        let architecture = match std::env::consts::ARCH {
            "x86_64" => "amd64",
            "aarch64" => "arm64",
            other => other,
        };
        Self {
            major: "1".into(),
            minor: "37".into(),
            emulation_major: "1".into(),
            emulation_minor: "37".into(),
            min_compatibility_major: "1".into(),
            min_compatibility_minor: "36".into(),
            git_version: "v1.37.0+evenkeel".into(),
            git_commit: "unknown".into(),
            git_tree_state: "clean".into(),
            build_date: "unknown".into(),
            go_version: "none".into(),
            compiler: "rustc".into(),
            platform: format!("{}/{architecture}", std::env::consts::OS),
        }
    }
}
