//! A binding that was imported from Karmada keeps its placement until Evenkeel has everything that it needs to take over.
//!
//! Its template, its policy and the agents of its clusters arrive one by one. Scheduling in between would move the workload to
//! the clusters that happen to have joined first.

use evenkeel_render::text::{full_name, join_truncated};

use crate::{
    input::Snapshot,
    memory::TrackedBinding,
    objects::binding::{annotation, claiming_policy},
};

/// On a binding: it was imported, and has not been scheduled here yet.
pub const ANNOTATION: &str = "propagation.evenkeel.io/imported";
/// On a binding: the UID that its template had in Karmada. It breaks the ties of a division, which the new UID might break otherwise.
pub const FORMER_UID_ANNOTATION: &str = evenkeel_shared::delivery::FORMER_UID_ANNOTATION;
/// The reason of the Scheduled condition of such a binding.
pub(crate) const AWAITING_TAKEOVER: &str = "AwaitingTakeover";

/// Returns whether a binding was imported ahead of its template.
pub(crate) fn awaits_template(binding: &TrackedBinding) -> bool {
    annotation(binding, ANNOTATION).is_some() && binding.spec.resource.uid.is_empty()
}

/// Returns the message that says what an imported binding waits for, or `None` if it can be scheduled.
pub(crate) fn awaited(snapshot: &Snapshot<'_>, binding: &TrackedBinding) -> Option<String> {
    annotation(binding, ANNOTATION)?;
    let claim = snapshot
        .claim
        .as_ref()
        .map(|claim| (claim.namespace.as_str(), claim.name.as_str()));
    let policy = claiming_policy(binding).filter(|holder| Some(*holder) != claim);
    let targets = snapshot.fleet.iter().filter(|cluster| {
        binding
            .spec
            .clusters
            .iter()
            .any(|target| target.name == cluster.name)
    });
    let clusters: Vec<_> = targets
        .filter(|cluster| !cluster.ready && !cluster.terminating)
        .map(|cluster| cluster.name.clone())
        .collect();
    let condition = match policy {
        Some((namespace, name)) => format!(
            "the policy {} claims the template",
            full_name(namespace, name)
        ),
        None if clusters.is_empty() => return None,
        None => format!("these clusters are Ready: {}", join_truncated(clusters)),
    };
    Some(format!(
        "The imported placement is kept until {condition}. To schedule now, remove the annotation {ANNOTATION}."
    ))
}
