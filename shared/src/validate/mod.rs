//! Validation of the fleet's API types, with Karmada's messages and field paths where Karmada has the same check.
//!
//! These functions run after [`crate::decode`] has checked the JSON types.

pub mod capacity;
pub mod cluster;
pub mod names;
mod overrides;
mod placement;
mod policy;
mod rollout;
mod tenancy;
mod url;

pub use cluster::cluster;
pub use overrides::override_policy;
pub use placement::{affinity, placement};
pub use policy::{propagation_policy, taint_policy};
pub use rollout::{rollout_approval, rollout_strategy};
use serde_json::Value;
pub use tenancy::{federated_resource_quota, placement_restriction};

use crate::{binding::ResourceBindingSpec, field::FieldError, work::WorkSpec};

/// Validates the spec of a Work. Every manifest must be an object with an `apiVersion` and a `kind`.
pub fn work(spec: &WorkSpec) -> Vec<FieldError> {
    let mut errors = Vec::new();
    for (i, manifest) in spec.workload.manifests.iter().enumerate() {
        let path = format!("spec.workload.manifests[{i}]");
        if !manifest.is_object() {
            errors.push(FieldError::type_invalid(
                path,
                manifest,
                "must be an object",
            ));
            continue;
        }
        for field in ["apiVersion", "kind"] {
            if manifest[field].as_str().is_none_or(str::is_empty) {
                errors.push(FieldError::required(format!("{path}.{field}"), ""));
            }
        }
    }
    errors
}

/// Validates the spec of a binding.
pub fn binding(spec: &ResourceBindingSpec) -> Vec<FieldError> {
    let mut errors = Vec::new();
    let resource = &spec.resource;
    for (field, value) in [
        ("apiVersion", &resource.api_version),
        ("kind", &resource.kind),
        ("name", &resource.name),
    ] {
        if value.is_empty() {
            errors.push(FieldError::required(format!("spec.resource.{field}"), ""));
        }
    }
    for (i, target) in spec.clusters.iter().enumerate() {
        if target.name.is_empty() {
            errors.push(FieldError::required(format!("spec.clusters[{i}].name"), ""));
        }
    }
    for (i, task) in spec.graceful_eviction_tasks.iter().enumerate() {
        let path = format!("spec.gracefulEvictionTasks[{i}]");
        for (field, value) in [
            ("fromCluster", &task.from_cluster),
            ("producer", &task.producer),
            ("reason", &task.reason),
        ] {
            if value.is_empty() {
                errors.push(FieldError::required(format!("{path}.{field}"), ""));
            }
        }
        errors.extend(unsupported_value(
            task.purge_mode.as_ref(),
            format!("{path}.purgeMode"),
        ));
    }
    errors.extend(unsupported_value(
        spec.conflict_resolution.as_ref(),
        "spec.conflictResolution",
    ));
    if let Some(rules) = &spec.placement {
        errors.extend(placement(rules, "spec.placement"));
    }
    errors
}

/// A string enum that preserves unknown values.
pub(crate) trait StringEnum {
    fn known(&self) -> bool;
    fn text(&self) -> &str;
    fn all() -> &'static [&'static str];
}

macro_rules! word {
    ($($type:ty),* $(,)?) => { $(
        impl StringEnum for $type {
            fn known(&self) -> bool { self.is_known() }
            fn text(&self) -> &str { self.as_str() }
            fn all() -> &'static [&'static str] { Self::KNOWN }
        }
    )* };
}
word!(
    crate::cluster::SyncMode,
    crate::overrides::ImageComponent,
    crate::overrides::OverriderOperator,
    crate::placement::DynamicWeightFactor,
    crate::placement::Rebalance,
    crate::placement::ReplicaDivisionPreference,
    crate::placement::ReplicaSchedulingType,
    crate::placement::SpreadField,
    crate::policy::ActivationPreference,
    crate::policy::ConflictResolution,
    crate::policy::MatchConditionOperator,
    crate::policy::PreemptionBehavior,
    crate::policy::PurgeMode,
    crate::policy::SchedulePrioritySource,
    crate::upgrade::ApprovedKind,
);

/// Returns an "Unsupported value" error if an enum field is set to an unknown value.
pub(crate) fn unsupported_value<W: StringEnum>(
    word: Option<&W>,
    path: impl Into<String>,
) -> Option<FieldError> {
    let word = word.filter(|word| !word.known())?;
    Some(FieldError::not_supported(
        path,
        &word.text().into(),
        W::all(),
    ))
}

/// Converts each message about a value into an "Invalid value" error at `path`.
pub(crate) fn invalid_values(path: &str, value: &str, messages: &[String]) -> Vec<FieldError> {
    messages
        .iter()
        .map(|message| FieldError::invalid(path, &value.into(), message))
        .collect()
}

/// Validates a JSON pointer, which must be empty or start with a slash.
pub(crate) fn pointer(path: impl Into<String>, pointer: &str) -> Option<FieldError> {
    (!pointer.is_empty() && !pointer.starts_with('/')).then(|| {
        let detail = "JSON pointer must be empty or start with a \"/\"";
        FieldError::invalid(path, &pointer.into(), detail)
    })
}

/// Validates label keys and values.
pub(crate) fn labels<'a>(
    path: &str,
    labels: impl IntoIterator<Item = (&'a String, &'a String)>,
) -> Vec<FieldError> {
    let mut errors = Vec::new();
    for (key, value) in labels {
        errors.extend(invalid_values(path, key, &names::qualified_name(key)));
        errors.extend(invalid_values(path, value, &names::label_value(value)));
    }
    errors
}

/// Validates annotation keys, ignoring case.
pub(crate) fn annotation_keys<'a>(
    path: &str,
    keys: impl IntoIterator<Item = &'a String>,
) -> Vec<FieldError> {
    keys.into_iter()
        .flat_map(|key| invalid_values(path, key, &names::qualified_name(&key.to_lowercase())))
        .collect()
}

/// Serializes a value for display in an error.
pub(crate) fn to_json<T: serde::Serialize>(value: &T) -> Value {
    serde_json::to_value(value).unwrap_or_default()
}
