//! Validation of PlacementRestrictions and FederatedResourceQuotas.

use std::collections::BTreeSet;

use super::{affinity, capacity::non_negative, to_json};
use crate::{
    cluster::ResourceList,
    field::FieldError,
    quota::FederatedResourceQuotaSpec,
    restriction::{POD_SECURITY_LEVELS, PlacementRestrictionSpec},
    selector::LabelSelector,
};

/// Validates a PlacementRestriction. A malformed selector is an error, because it would restrict nothing or everything.
pub fn placement_restriction(spec: &PlacementRestrictionSpec) -> Vec<FieldError> {
    let mut errors = Vec::new();
    let level = spec.pod_security.as_str();
    if !level.is_empty() && !POD_SECURITY_LEVELS.contains(&level) {
        errors.push(FieldError::not_supported(
            "spec.podSecurity",
            &level.into(),
            &POD_SECURITY_LEVELS,
        ));
    }
    let clusters = spec.cluster_affinity.as_ref();
    for (path, selector) in [
        ("spec.namespaceSelector", spec.namespace_selector.as_ref()),
        (
            "spec.clusterAffinity.labelSelector",
            clusters.and_then(|clusters| clusters.label_selector.as_ref()),
        ),
    ] {
        if let Some(selector) = selector
            && let Err(error) = LabelSelector::of(selector)
        {
            errors.push(FieldError::invalid(
                path,
                &to_json(selector),
                &error.to_string(),
            ));
        }
    }
    errors.extend(
        clusters
            .into_iter()
            .flat_map(|clusters| affinity(clusters, "spec.clusterAffinity")),
    );
    for (i, toleration) in spec.allowed_tolerations.iter().enumerate() {
        for (field, value, supported) in [
            ("operator", &toleration.operator, ["", "Exists", "Equal"]),
            (
                "effect",
                &toleration.effect,
                ["", "NoSchedule", "NoExecute"],
            ),
        ] {
            let value = value.as_deref().unwrap_or_default();
            if !supported.contains(&value) {
                let path = format!("spec.allowedTolerations[{i}].{field}");
                errors.push(FieldError::not_supported(path, &value.into(), &supported));
            }
        }
        if toleration.toleration_seconds.is_some() {
            let path = format!("spec.allowedTolerations[{i}].tolerationSeconds");
            errors.push(FieldError::forbidden(
                path,
                "a restriction cannot limit the duration of a toleration",
            ));
        }
    }
    errors
}

/// Validates a FederatedResourceQuota.
pub fn federated_resource_quota(spec: &FederatedResourceQuotaSpec) -> Vec<FieldError> {
    if spec.overall.is_empty() {
        return vec![FieldError::required("spec.overall", "")];
    }
    let mut errors = non_negative("spec.overall", &spec.overall);
    let (mut clusters, mut assigned) = (BTreeSet::new(), ResourceList::new());
    for (i, assignment) in spec.static_assignments.iter().enumerate() {
        let path = format!("spec.staticAssignments[{i}]");
        let cluster = assignment.cluster_name.as_str();
        if cluster.is_empty() {
            errors.push(FieldError::required(format!("{path}.clusterName"), ""));
        } else if !clusters.insert(cluster) {
            errors.push(FieldError::duplicate(
                format!("{path}.clusterName"),
                &cluster.into(),
            ));
        }
        errors.extend(non_negative(&format!("{path}.hard"), &assignment.hard));
        for (name, amount) in &assignment.hard {
            *assigned.entry(name.clone()).or_default() += *amount;
            if !spec.overall.contains_key(name) {
                errors.push(FieldError::forbidden(
                    format!("{path}.hard[{name}]"),
                    "the resource is not in spec.overall",
                ));
            }
        }
    }
    for (name, limit) in &spec.overall {
        if let Some(sum) = assigned.get(name).filter(|sum| *sum > limit) {
            let detail = format!("is less than the sum of the static assignments, {sum}");
            errors.push(FieldError::invalid(
                format!("spec.overall[{name}]"),
                &limit.to_string().into(),
                &detail,
            ));
        }
    }
    errors
}
