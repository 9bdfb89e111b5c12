//! What a user of a release relies on after an upgrade: its stored state and its public names.
//!
//! The released programs wrote the fixtures in `tests/data/release-*`. A failure here is a breaking change, so the
//! fix belongs in the product and not in a fixture.

mod cloud;
mod fixture;
mod in_progress;
mod moves;
mod public_names;
mod recording;
mod replicas;
mod scenario;
mod stored_json;
mod upgrade;
mod waits;

use std::path::PathBuf;

use crate::e2e::introspection::repository;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Release {
    /// Commit f42eb7a, with a store of format 1.
    #[default]
    V0_1,
    /// Commit 11c21bb, with an encrypted store of format 2.
    V0_2,
    /// Commit 07b36f8, which added no format.
    V0_3,
    /// Commit f8365834, with an embedded store of format 3.
    V0_4,
}

impl Release {
    fn fixture_path(self, name: &str) -> PathBuf {
        let folder = match self {
            Self::V0_1 => "tests/data/release-0.1.0",
            Self::V0_2 => "tests/data/release-0.2.0",
            Self::V0_3 => "tests/data/release-0.3.0",
            Self::V0_4 => "tests/data/release-0.4.0",
        };
        repository().join(folder).join(name)
    }
}
