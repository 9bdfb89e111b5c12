//! Validation of propagation policies and taint policies.

use super::{invalid_values, names, placement, to_json, unsupported_value};
use crate::{
    field::FieldError,
    policy::{
        ApplicationFailoverBehavior, ClusterTaintPolicySpec, FailoverBehavior, PreemptionBehavior,
        PropagationSpec, PurgeMode, ResourceSelector, StatePreservation,
    },
    well_known,
};

/// Validates a propagation policy. `namespace` is empty for a ClusterPropagationPolicy.
pub fn propagation_policy(spec: &PropagationSpec, namespace: &str) -> Vec<FieldError> {
    let mut errors = placement::placement(&spec.placement, "spec.placement");
    if let Some(failover) = &spec.failover {
        if failover.application.is_some() && !spec.propagate_deps {
            let detail = "application failover is set, propagateDeps must be true";
            errors.push(FieldError::invalid(
                "spec.propagateDeps",
                &false.into(),
                detail,
            ));
        }
        errors.extend(self::failover(failover));
    }
    if spec.resource_selectors.is_empty() {
        errors.push(FieldError::required("spec.resourceSelectors", ""));
    }
    errors.extend(selectors(&spec.resource_selectors, namespace));
    if spec.preemption == Some(PreemptionBehavior::Always) {
        for (i, selector) in spec.resource_selectors.iter().enumerate() {
            if selector.name.is_empty() {
                let detail = "name cannot be empty if preemption is Always, the empty name may cause unexpected resources preemption";
                let path = format!("spec.resourceSelectors[{i}].name");
                errors.push(FieldError::invalid(path, &"".into(), detail));
            }
        }
    }
    if let Some(suspension) = &spec.suspension
        && suspension.dispatching == Some(true)
        && suspension
            .dispatching_on_clusters
            .as_ref()
            .is_some_and(|clusters| !clusters.cluster_names.is_empty())
    {
        let detail =
            "suspension dispatching cannot co-exist with dispatchingOnClusters.clusterNames";
        errors.push(FieldError::invalid(
            "spec.suspension",
            &to_json(suspension),
            detail,
        ));
    }
    errors.extend(unsupported_value(
        spec.preemption.as_ref(),
        "spec.preemption",
    ));
    errors.extend(unsupported_value(
        spec.conflict_resolution.as_ref(),
        "spec.conflictResolution",
    ));
    errors.extend(unsupported_value(
        spec.activation_preference.as_ref(),
        "spec.activationPreference",
    ));
    if let Some(priority) = &spec.schedule_priority {
        let path = "spec.schedulePriority.priorityClassSource";
        errors.extend(unsupported_value(
            priority.priority_class_source.as_ref(),
            path,
        ));
    }
    errors
}

/// Validates resource selectors. Each needs an `apiVersion` and a `kind`, and a namespaced policy is limited to its namespace.
pub(crate) fn selectors(selectors: &[ResourceSelector], namespace: &str) -> Vec<FieldError> {
    let mut errors = Vec::new();
    for (i, selector) in selectors.iter().enumerate() {
        let path = format!("spec.resourceSelectors[{i}]");
        for (field, value) in [
            ("apiVersion", &selector.api_version),
            ("kind", &selector.kind),
        ] {
            if value.is_empty() {
                errors.push(FieldError::required(format!("{path}.{field}"), ""));
            }
        }
        if !namespace.is_empty()
            && !selector.namespace.is_empty()
            && selector.namespace != namespace
        {
            let detail =
                "namespace of resource selector must be the same as the namespace of the policy";
            let path = format!("{path}.namespace");
            errors.push(FieldError::invalid(
                path,
                &selector.namespace.as_str().into(),
                detail,
            ));
        }
    }
    errors
}

fn failover(failover: &FailoverBehavior) -> Vec<FieldError> {
    let mut errors = Vec::new();
    if let Some(application) = &failover.application {
        errors.extend(self::application(application));
    }
    if let Some(cluster) = &failover.cluster {
        errors.extend(unsupported_value(
            cluster.purge_mode.as_ref(),
            "spec.failover.cluster.purgeMode",
        ));
        errors.extend(preservation(
            cluster.state_preservation.as_ref(),
            "spec.failover.cluster",
        ));
    }
    errors
}

fn application(application: &ApplicationFailoverBehavior) -> Vec<FieldError> {
    let path = "spec.failover.application";
    let mut errors = Vec::new();
    if let Some(seconds) = application.decision_conditions.toleration_seconds
        && seconds < 0
    {
        let path = format!("{path}.decisionConditions.tolerationSeconds");
        let detail = "must be greater than or equal to 0";
        errors.push(FieldError::invalid(path, &seconds.into(), detail));
    }
    let gracefully = application.purge_mode == Some(PurgeMode::Gracefully);
    let grace_path = format!("{path}.gracePeriodSeconds");
    let grace = application.grace_period_seconds;
    if !gracefully && grace.is_some() {
        let detail = "only takes effect when purgeMode is gracefully";
        errors.push(FieldError::invalid(
            grace_path.as_str(),
            &to_json(&grace),
            detail,
        ));
    }
    if gracefully && grace.is_none() {
        let detail = "should not be empty when purgeMode is gracefully";
        errors.push(FieldError::invalid(
            grace_path.as_str(),
            &to_json(&grace),
            detail,
        ));
    }
    if grace.is_some_and(|seconds| seconds <= 0) {
        errors.push(FieldError::invalid(
            grace_path,
            &to_json(&grace),
            "must be greater than 0",
        ));
    }
    errors.extend(unsupported_value(
        application.purge_mode.as_ref(),
        format!("{path}.purgeMode"),
    ));
    errors.extend(preservation(application.state_preservation.as_ref(), path));
    errors
}

fn preservation(state: Option<&StatePreservation>, path: &str) -> Vec<FieldError> {
    let rules = state.map_or_default(|state| state.rules.as_slice());
    let mut errors = Vec::new();
    for (i, rule) in rules.iter().enumerate() {
        let path = format!("{path}.statePreservation.rules[{i}].aliasLabelName");
        let name = &rule.alias_label_name;
        errors.extend(invalid_values(&path, name, &names::qualified_name(name)));
    }
    errors
}

/// Validates a ClusterTaintPolicy. `NoExecute` taints are only accepted if `allow_no_execute` is true.
pub fn taint_policy(spec: &ClusterTaintPolicySpec, allow_no_execute: bool) -> Vec<FieldError> {
    let mut errors = Vec::new();
    if let Some(clusters) = &spec.target_clusters {
        errors.extend(placement::affinity(clusters, "spec.targetClusters"));
    }
    for (i, taint) in spec.taints.iter().enumerate() {
        let path = format!("spec.taints[{i}]");
        if taint.effect == well_known::NO_EXECUTE && !allow_no_execute {
            let detail = "Configuring taint with NoExecute effect is not allowed, this capability must be explicitly enabled by administrators through command-line flags";
            errors.push(FieldError::forbidden(path.as_str(), detail));
        }
        let is_duplicate = spec.taints[i + 1..]
            .iter()
            .any(|other| other.key == taint.key && other.effect == taint.effect);
        if is_duplicate {
            errors.push(FieldError::duplicate(path, &to_json(taint)));
        }
    }
    errors
}
