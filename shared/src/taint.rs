//! Cluster taints and the tolerations of policies.

use jiff::Timestamp;
use k8s_openapi::{
    api::core::v1::{Taint, Toleration},
    apimachinery::pkg::apis::meta::v1::Time,
};

use crate::{condition::whole_second, well_known};

/// Adds a taint without a value, unless one with that key and effect exists. Returns whether anything changed.
pub fn add(taints: &mut Vec<Taint>, key: &str, effect: &str, now: Timestamp) -> bool {
    if has(taints, key, effect) {
        return false;
    }
    taints.push(Taint {
        key: key.to_owned(),
        effect: effect.to_owned(),
        value: None,
        time_added: Some(Time(whole_second(now))),
    });
    true
}

/// Removes the taints of that key and effect. Returns whether anything changed.
pub fn remove(taints: &mut Vec<Taint>, key: &str, effect: &str) -> bool {
    let before = taints.len();
    taints.retain(|taint| !(taint.key == key && taint.effect == effect));
    taints.len() != before
}

/// Returns whether a taint with that key and effect exists.
pub fn has(taints: &[Taint], key: &str, effect: &str) -> bool {
    taints
        .iter()
        .any(|taint| taint.key == key && taint.effect == effect)
}

/// Returns whether a toleration matches a taint. An operator other than `Exists`, `Equal` or empty matches nothing.
pub fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
    let is_set = |part: &Option<String>| part.as_deref().is_some_and(|part| !part.is_empty());
    let text = |part: &'_ Option<String>| part.clone().unwrap_or_default();
    if is_set(&toleration.effect) && text(&toleration.effect) != taint.effect {
        return false;
    }
    if is_set(&toleration.key) && text(&toleration.key) != taint.key {
        return false;
    }
    match toleration.operator.as_deref().unwrap_or_default() {
        "" | "Equal" => text(&toleration.value) == text(&taint.value),
        "Exists" => true,
        _ => false,
    }
}

/// Returns the first `NoSchedule` or `NoExecute` taint that no toleration matches.
pub fn first_untolerated<'a>(taints: &'a [Taint], tolerations: &[Toleration]) -> Option<&'a Taint> {
    taints.iter().find(|taint| {
        matches!(
            taint.effect.as_str(),
            well_known::NO_SCHEDULE | well_known::NO_EXECUTE
        ) && !tolerations
            .iter()
            .any(|toleration| tolerates(toleration, taint))
    })
}

/// When a workload must be evicted from a cluster because of its taints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Eviction {
    /// A taint is not tolerated, or its toleration has expired.
    Now,
    /// A toleration expires in this many seconds.
    After(i64),
    /// There are no `NoExecute` taints, or all are tolerated forever.
    Never,
}

/// Returns when a cluster's `NoExecute` taints evict a workload with these tolerations.
///
/// Each taint uses the first toleration that matches it. Each used toleration sets a deadline for every taint that it
/// matches and that has a `timeAdded`. The earliest deadline applies.
pub fn eviction(taints: &[Taint], tolerations: &[Toleration], now: Timestamp) -> Eviction {
    let taints = taints
        .iter()
        .filter(|taint| taint.effect == well_known::NO_EXECUTE)
        .collect::<Vec<_>>();
    let mut used = Vec::new();
    for taint in &taints {
        match tolerations
            .iter()
            .find(|toleration| tolerates(toleration, taint))
        {
            Some(toleration) => used.push(toleration),
            None => return Eviction::Now,
        }
    }
    let deadline = used
        .iter()
        .filter_map(|toleration| Some((toleration, toleration.toleration_seconds?)))
        .flat_map(|(toleration, seconds)| {
            taints
                .iter()
                .filter(|taint| tolerates(toleration, taint))
                .filter_map(|taint| taint.time_added.as_ref())
                .map(move |added| added.0.as_second().saturating_add(seconds.max(0)))
        })
        .min();
    match deadline {
        None => Eviction::Never,
        Some(deadline) if deadline <= now.as_second() => Eviction::Now,
        Some(deadline) => Eviction::After(deadline - now.as_second()),
    }
}
