//! The configuration of property tests.

use proptest::prelude::ProptestConfig;

/// Runs `cases` cases, unless `PROPTEST_CASES` is set. Failures are not persisted: add a regression test instead.
pub fn cases(cases: u32) -> ProptestConfig {
    let from_env = std::env::var("PROPTEST_CASES")
        .ok()
        .and_then(|from_env| from_env.parse().ok());
    ProptestConfig {
        cases: from_env.unwrap_or(cases),
        failure_persistence: None,
        ..ProptestConfig::default()
    }
}
