//! What a user of release 0.1.0 relies on after an upgrade: its stored state and its public names.
//!
//! The released programs wrote the fixtures in `tests/data/release-0.1.0`. A failure here is a breaking change, so the
//! fix belongs in the product and not in a fixture.

mod cloud;
mod fixture;
mod public_names;
mod stored_json;
mod upgrade;

use std::path::PathBuf;

use crate::e2e::introspection::repository;

fn fixture_path(name: &str) -> PathBuf {
    repository().join("tests/data/release-0.1.0").join(name)
}
