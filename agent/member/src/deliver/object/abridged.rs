//! Large Works are cached with digests in place of their long strings, so that the agent's memory does not grow with their data.
//!
//! An abridged Work has the same fields as the whole one, which is all that drift detection and deletion need, and it differs
//! whenever the whole one does. Before an apply, the whole Work is read from the control plane again.

use std::hash::{BuildHasher, RandomState};

use evenkeel_shared::{
    delivery::{AUTHORSHIP_ANNOTATION, Authorship},
    work::Work,
};
use serde_json::Value;

/// Strings up to this length are kept. It exceeds the length of any object's name.
const MAX_KEPT_BYTES: usize = 256;
/// A Work is abridged if its longer strings have this many bytes. Smaller Works can be reapplied without the control plane.
const ABRIDGE_FROM_BYTES: usize = 16 << 10;
const DIGEST_PREFIX: &str = "\0digest:";

/// The hasher has a random key, so that no author of a manifest can make two versions look equal.
static HASHER: std::sync::LazyLock<RandomState> = std::sync::LazyLock::new(RandomState::new);

/// Sums `weigh` over the strings in a value.
fn sum_strings(value: &Value, weigh: &impl Fn(&str) -> usize) -> usize {
    match value {
        Value::String(text) => weigh(text),
        Value::Array(items) => items.iter().map(|item| sum_strings(item, weigh)).sum(),
        Value::Object(fields) => fields.values().map(|field| sum_strings(field, weigh)).sum(),
        _ => 0,
    }
}

fn sum_in_manifests(work: &Work, weigh: impl Fn(&str) -> usize) -> usize {
    work.spec
        .workload
        .manifests
        .iter()
        .map(|manifest| sum_strings(manifest, &weigh))
        .sum()
}

fn replace_long_strings(value: &mut Value) {
    match value {
        Value::String(text) if text.len() > MAX_KEPT_BYTES => {
            *text = format!("{DIGEST_PREFIX}{:016x}", HASHER.hash_one(&*text));
        }
        Value::Array(items) => items.iter_mut().for_each(replace_long_strings),
        Value::Object(fields) => fields
            .iter_mut()
            .filter(|(name, _)| *name != AUTHORSHIP_ANNOTATION)
            .for_each(|(_, field)| replace_long_strings(field)),
        _ => {}
    }
}

/// Returns the form in which a Work is cached.
pub(crate) fn abridge(mut work: Work) -> Work {
    if sum_in_manifests(&work, |text| {
        if text.len() > MAX_KEPT_BYTES {
            text.len()
        } else {
            0
        }
    }) >= ABRIDGE_FROM_BYTES
    {
        for manifest in &mut work.spec.workload.manifests {
            let authorship = Authorship::of(manifest);
            // A long default would not be recognized by its digest.
            authorship.remove_defaults(manifest);
            replace_long_strings(manifest);
        }
    }
    work
}

/// Returns whether a cached Work must be read again before it is applied.
pub(crate) fn is_abridged(work: &Work) -> bool {
    sum_in_manifests(work, |text| usize::from(text.starts_with(DIGEST_PREFIX))) > 0
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn cached(data: &str) -> Work {
        let mut work = Work::default();
        work.spec.workload.manifests =
            vec![json!({"metadata": {"name": "n".repeat(253)}, "data": {"file": data}})];
        abridge(work)
    }

    #[test]
    fn only_a_large_work_is_abridged_and_its_changes_still_show() {
        assert!(!is_abridged(&cached(&"a".repeat(10_000))));
        let large = "a".repeat(1 << 20);
        let work = cached(&large);
        assert!(is_abridged(&work));
        assert!(json!(work).to_string().len() < 1_000);
        assert_eq!(
            work.spec.workload.manifests[0]["metadata"]["name"],
            "n".repeat(253)
        );
        assert_eq!(work, cached(&large));
        assert_ne!(work, cached(&format!("{large}b")));
    }
}
