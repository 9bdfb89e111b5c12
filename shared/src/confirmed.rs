//! The waits that only a person can end, and the annotation with which `confirm` ends them.

use std::collections::BTreeSet;

use crate::binding::ResourceBinding;

/// On a binding: the waits that a user has ended, each as `REASON/CLUSTER`, separated by commas. The control plane removes an entry once
/// it has been used, so that it allows no later move.
pub const ANNOTATION: &str = "placement.evenkeel.io/confirmed";

/// The object would leave its data behind in the cluster.
pub const DATA: &str = "Data";
/// The pods in the cluster are behind a load balancer, and no replacement has an address.
pub const ADDRESS: &str = "Address";
/// The name of a GlobalEndpoint may still lead to the cluster.
pub const TRAFFIC: &str = "Traffic";
/// The Cluster was deleted, and its member still has the data or may still run the single writer.
pub const ABANDONED: &str = "Abandoned";
/// The pods would mount a claim from an earlier namespace of the same name.
pub const EARLIER_DATA: &str = "EarlierData";
/// The policy has `purgeMode: Never`.
pub const RELEASE: &str = "Release";

/// Returns whether `confirm` ends the wait with this reason.
pub fn is_confirmable(reason: &str) -> bool {
    [DATA, ADDRESS, TRAFFIC, ABANDONED, EARLIER_DATA, RELEASE].contains(&reason)
}

/// Returns whether the wait with this reason protects data, and so is shown at once and in every state.
pub fn is_about_data(reason: &str) -> bool {
    [DATA, ABANDONED, EARLIER_DATA].contains(&reason)
}

/// Returns the entry of the annotation that ends one wait.
pub fn entry(reason: &str, cluster: &str) -> String {
    format!("{reason}/{cluster}")
}

/// Returns the entries of a binding's annotation.
pub fn entries(binding: &ResourceBinding) -> BTreeSet<String> {
    let annotations = binding.metadata.annotations.as_ref();
    let Some(text) = annotations.and_then(|all| all.get(ANNOTATION)) else {
        return BTreeSet::new();
    };
    text.split(',')
        .map(|entry| entry.trim().to_owned())
        .collect()
}

/// Returns the value of the annotation, or `None` if it has no entry.
pub fn text(entries: BTreeSet<String>) -> Option<String> {
    if entries.is_empty() {
        return None;
    }
    Some(Vec::from_iter(entries).join(","))
}

/// Returns whether a user has ended a wait of a binding.
pub fn is_given(binding: &ResourceBinding, reason: &str, cluster: &str) -> bool {
    entries(binding).contains(&entry(reason, cluster))
}
