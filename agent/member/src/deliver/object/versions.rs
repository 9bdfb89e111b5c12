//! Reads resourceVersions as numbers, by which events are ordered.

use evenkeel_shared::work::Work;
use serde_json::Value;

/// Returns a Work's resourceVersion as a number, for ordering events.
pub(crate) fn work_version(work: &Work) -> u64 {
    let version = work.metadata.resource_version.as_deref();
    version
        .and_then(|version| version.parse().ok())
        .unwrap_or_default()
}

/// Returns an object's resourceVersion as a number, for ordering events.
pub(crate) fn version(object: &Value) -> u64 {
    let text = object["metadata"]["resourceVersion"].as_str();
    text.and_then(|text| text.parse().ok()).unwrap_or_default()
}
