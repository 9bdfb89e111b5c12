//! Admission checks for policy fields that are contradictory or would have no effect. None is ignored silently: it is
//! rejected with its field path or, where Karmada accepts it and existing policies must keep working, causes a warning.

use evenkeel_shared::{
    field::FieldError,
    placement::{Placement, Rebalance, ReplicaDivisionPreference, ReplicaSchedulingType},
    policy::PropagationSpec,
};

use crate::claim::is_template_kind;

/// Returns the errors for which admission rejects a policy, in addition to schema validation.
pub fn admission_errors(spec: &PropagationSpec) -> Vec<FieldError> {
    let placement = &spec.placement;
    let mut errors = Vec::new();
    if spec.association {
        let why = "is deprecated and has no effect, also in Karmada; use spec.propagateDeps to propagate a template's dependencies";
        errors.push(FieldError::forbidden("spec.association", why));
    }
    let priority = spec.schedule_priority.as_ref();
    if priority.is_some_and(|priority| priority.priority_class_name.is_empty()) {
        let path = "spec.schedulePriority.priorityClassName";
        errors.push(FieldError::required(path, ""));
    }
    let duplicated = is_duplicated(placement);
    let spreads = !placement.topology_spread_constraints.is_empty()
        || placement.inherit_topology_spread_constraints;
    if placement.rebalance == Some(Rebalance::OnViolation) && !spreads {
        errors.push(FieldError::forbidden(
            "spec.placement.rebalance",
            "OnViolation requires topologySpreadConstraints or inheritTopologySpreadConstraints",
        ));
    }
    for (field, is_set) in [
        (
            "topologySpreadConstraints",
            !placement.topology_spread_constraints.is_empty(),
        ),
        (
            "inheritTopologySpreadConstraints",
            placement.inherit_topology_spread_constraints,
        ),
    ] {
        if duplicated && is_set {
            errors.push(FieldError::forbidden(
                format!("spec.placement.{field}"),
                "cannot be combined with replicaSchedulingType Duplicated, which gives every cluster all replicas",
            ));
        }
    }
    // Inherited constraints do not conflict, because a template without any is divided by the policy's strategy.
    if !placement.topology_spread_constraints.is_empty() && !duplicated {
        errors.extend(topology_spread_conflicts(placement));
    }
    errors
}

fn is_duplicated(placement: &Placement) -> bool {
    let strategy = placement.replica_scheduling.as_ref();
    strategy.is_some_and(|strategy| {
        strategy.replica_scheduling_type == Some(ReplicaSchedulingType::Duplicated)
    })
}

/// Returns errors for the fields that assign replicas to clusters, and so conflict with topology spread constraints.
fn topology_spread_conflicts(placement: &Placement) -> Vec<FieldError> {
    let why = "cannot be combined with topology spread constraints, which already determine how many replicas each cluster gets";
    let mut paths = Vec::new();
    for (i, term) in placement.cluster_affinities.iter().enumerate() {
        if !term.overflow_affinities.is_empty() {
            paths.push(format!("clusterAffinities[{i}].overflowAffinities"));
        }
    }
    if let Some(strategy) = &placement.replica_scheduling {
        let preference = strategy.replica_division_preference.as_ref();
        if preference == Some(&ReplicaDivisionPreference::Aggregated) {
            paths.push("replicaScheduling.replicaDivisionPreference".to_owned());
        }
        if strategy.weight_preference.is_some() {
            paths.push("replicaScheduling.weightPreference".to_owned());
        }
    }
    let paths = paths.into_iter();
    paths
        .map(|path| FieldError::forbidden(format!("spec.placement.{path}"), why))
        .collect()
}

/// Returns warnings, each with its field path, for settings that Karmada accepts and ignores.
pub fn admission_warnings(spec: &PropagationSpec) -> Vec<String> {
    let placement = &spec.placement;
    let mut warnings = Vec::new();
    if let Some(strategy) = &placement.replica_scheduling {
        let preference = strategy.replica_division_preference.as_ref();
        let weights = strategy.weight_preference.as_ref();
        let lists = weights.is_some_and(|weights| !weights.static_weight_list.is_empty());
        let dynamic = weights.is_some_and(|weights| weights.dynamic_weight.is_some());
        let scheduling = "spec.placement.replicaScheduling";
        let mut warn = |field: &str, why: &str| {
            warnings.push(format!("{scheduling}.{field}: has no effect {why}"));
        };
        if is_duplicated(placement) {
            let why = "with replicaSchedulingType Duplicated: every cluster gets all replicas";
            if preference.is_some() {
                warn("replicaDivisionPreference", why);
            }
            if weights.is_some() {
                warn("weightPreference", why);
            }
        } else if preference == Some(&ReplicaDivisionPreference::Aggregated) {
            if weights.is_some() {
                let why = "with replicaDivisionPreference Aggregated: clusters are filled in order of available capacity";
                warn("weightPreference", why);
            }
        } else if lists && dynamic {
            warn(
                "weightPreference.staticWeightList",
                "when dynamicWeight is set",
            );
        }
    }
    for (i, selector) in spec.resource_selectors.iter().enumerate() {
        let (api_version, kind) = (selector.api_version.as_str(), selector.kind.as_str());
        let group = api_version.split_once('/').map_or("", |(group, _)| group);
        // A namespace is propagated automatically with the objects in it, so selecting one is harmless.
        let is_namespace = kind == "Namespace" && group.is_empty();
        if !is_namespace && api_version != crate::claim::WILDCARD && !is_template_kind(group, kind)
        {
            warnings.push(format!(
                "spec.resourceSelectors[{i}]: selects nothing: objects of this kind belong to the control plane and are never propagated"
            ));
        }
    }
    warnings
}
