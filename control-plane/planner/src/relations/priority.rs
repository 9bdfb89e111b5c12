//! Resolves the PriorityClass that a policy names, and whether the template's namespace has been given it.

use evenkeel_shared::key::{Key, Resource};

use super::source::Source;
use crate::{
    input::{Priority, preemption::PreemptionInputs},
    objects::{binding::Claim, restriction::Restrictions},
};

pub fn priority_classes() -> Resource {
    Resource::new("scheduling.k8s.io", "priorityclasses")
}

/// Returns a template's priority, and notes in `preemption` what its class allows.
pub fn of(
    source: &dyn Source,
    claim: &Claim,
    restrictions: &Restrictions,
    preemption: &mut PreemptionInputs,
) -> Priority {
    let Some(named) = &claim.spec.schedule_priority else {
        return Priority::Unset;
    };
    let name = &named.priority_class_name;
    let Ok(Some(class)) = source.template(&Key::new(priority_classes(), None, name)) else {
        return Priority::MissingClass(name.clone());
    };
    let value = i32::try_from(class["value"].as_i64().unwrap_or(0)).unwrap_or(0);
    if is_given(name, claim, restrictions, preemption.is_enabled) {
        preemption.may_preempt = preemption.is_enabled && class["preemptionPolicy"] != "Never";
        return Priority::Value(value);
    }
    // Anybody may ask for less than the default.
    if value > 0 {
        preemption.denied_class = Some(name.clone());
    }
    Priority::Value(value.min(0))
}

fn is_given(class: &str, claim: &Claim, restrictions: &Restrictions, preempts: bool) -> bool {
    let lists: Vec<_> = restrictions
        .0
        .iter()
        .filter_map(|restriction| restriction.allowed_priority_classes())
        .collect();
    if lists.is_empty() {
        // Otherwise each team could evict the others with a policy of its own.
        return !preempts || claim.namespace.is_empty();
    }
    lists
        .iter()
        .all(|list| list.iter().any(|name| name == class))
}
