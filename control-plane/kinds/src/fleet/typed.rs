//! A generic strategy for kinds whose spec and status are Rust types of the shared crate. It prunes unknown fields, reports
//! type errors with their field path, applies defaults and validates.

use std::marker::PhantomData;

use evenkeel_api::{crd::Schema, kind::Strategy};
use evenkeel_placement::{topology_spread, unsupported};
use evenkeel_shared::{
    binding::{ResourceBindingSpec, ResourceBindingStatus},
    customization::CustomizationSpec,
    decode,
    field::FieldError,
    openapi::Shape,
    overrides::OverrideSpec,
    policy::{ClusterTaintPolicySpec, MatchConditionOperator, PropagationSpec},
    rebalancer::{RebalancerSpec, RebalancerStatus},
    validate, well_known,
    work::{WorkSpec, WorkStatus},
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::json::{at, fill, text};

/// The strategy of a kind with a spec of type `S` and, optionally, a status of type `T`.
pub(super) struct Typed<S, T = ()> {
    /// Applies defaults to the spec.
    pub default: fn(&mut Value),
    /// Validates the spec, given the object's namespace (empty if it is cluster-scoped).
    pub validate: fn(&S, &str) -> Vec<FieldError>,
    /// Returns warnings about settings that have no effect.
    pub warn: Option<fn(&S) -> Vec<String>>,
    /// `Some` if the kind has a status.
    pub status: Option<PhantomData<T>>,
}

impl<S, T> Clone for Typed<S, T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<S, T> Copy for Typed<S, T> {}

/// Work has no defaults. Its manifests come from the resource template and are left untouched.
pub(super) const WORK: Typed<WorkSpec, WorkStatus> = Typed {
    default: |_| {},
    validate: |spec, _| validate::work(spec),
    warn: None,
    status: Some(PhantomData),
};

/// ResourceBinding and ClusterResourceBinding.
pub(super) const BINDING: Typed<ResourceBindingSpec, ResourceBindingStatus> = Typed {
    default: |spec| {
        fill(spec, "conflictResolution", "Abort");
        default_failover(spec);
        default_placement(spec);
    },
    validate: |spec, _| validate::binding(spec),
    warn: None,
    status: Some(PhantomData),
};

/// PropagationPolicy and ClusterPropagationPolicy.
pub(super) const PROPAGATION: Typed<PropagationSpec> = Typed {
    default: |spec| {
        fill(spec, "conflictResolution", "Abort");
        fill(spec, "preemption", "Never");
        fill(spec, "priority", 0);
        fill(spec, "schedulerName", "default-scheduler");
        default_failover(spec);
        default_placement(spec);
    },
    validate: validate_propagation,
    warn: Some(unsupported::admission_warnings),
    status: None,
};

/// OverridePolicy and ClusterOverridePolicy.
pub(super) const OVERRIDES: Typed<OverrideSpec> = Typed {
    default: |_| {},
    validate: validate::override_policy,
    warn: None,
    status: None,
};

/// ResourceInterpreterCustomization.
pub(crate) const CUSTOMIZATION: Typed<CustomizationSpec> = Typed {
    default: |_| {},
    validate: |spec, _| evenkeel_interpreter::script::validate(spec),
    warn: None,
    status: None,
};

/// WorkloadRebalancer.
pub(crate) const REBALANCER: Typed<RebalancerSpec, RebalancerStatus> = Typed {
    default: |_| {},
    validate: |spec, _| validate_rebalancer(spec),
    warn: None,
    status: Some(PhantomData),
};

fn validate_rebalancer(spec: &RebalancerSpec) -> Vec<FieldError> {
    if spec.workloads.is_empty() {
        return vec![FieldError::required("spec.workloads", "")];
    }
    let mut errors = Vec::new();
    for (i, workload) in spec.workloads.iter().enumerate() {
        let fields = [
            ("apiVersion", &workload.api_version),
            ("kind", &workload.kind),
            ("name", &workload.name),
        ];
        for (name, _) in fields.iter().filter(|(_, value)| value.is_empty()) {
            let path = format!("spec.workloads[{i}].{name}");
            errors.push(FieldError::required(path, ""));
        }
    }
    if let Some(ttl) = spec.ttl_seconds_after_finished
        && ttl < 0
    {
        let why = "must be greater than or equal to 0";
        let path = "spec.ttlSecondsAfterFinished";
        errors.push(FieldError::invalid(path, &ttl.into(), why));
    }
    errors
}

/// ClusterTaintPolicy. NoExecute taints are always allowed: permission to write the policy is enough.
pub(super) const TAINTS: Typed<ClusterTaintPolicySpec> = Typed {
    default: |_| {},
    validate: |spec, _| {
        let mut errors = validate::taint_policy(spec, true);
        errors.extend(validate_taint_policy(spec));
        errors
    },
    warn: None,
    status: None,
};

/// Applies the constraints of Karmada's CRD schema for ClusterTaintPolicy.
fn validate_taint_policy(spec: &ClusterTaintPolicySpec) -> Vec<FieldError> {
    let mut errors = Vec::new();
    if spec.taints.is_empty() {
        errors.push(FieldError::required("spec.taints", ""));
    }
    for (i, taint) in spec.taints.iter().enumerate() {
        let path = format!("spec.taints[{i}]");
        if taint.key.is_empty() {
            errors.push(FieldError::required(format!("{path}.key"), ""));
        }
        let effects = [well_known::NO_SCHEDULE, well_known::NO_EXECUTE];
        if !effects.contains(&taint.effect.as_str()) {
            let given = taint.effect.as_str().into();
            errors.push(FieldError::not_supported(
                format!("{path}.effect"),
                &given,
                &effects,
            ));
        }
    }
    for (field, conditions) in [
        ("addOnConditions", &spec.add_on_conditions),
        ("removeOnConditions", &spec.remove_on_conditions),
    ] {
        for (i, condition) in conditions.iter().enumerate() {
            let path = format!("spec.{field}[{i}]");
            if condition.condition_type.is_empty() {
                errors.push(FieldError::required(format!("{path}.conditionType"), ""));
            }
            let known = matches!(
                condition.operator,
                Some(MatchConditionOperator::In | MatchConditionOperator::NotIn)
            );
            if !known {
                let given = condition.operator.as_ref();
                let given = given.map_or("", MatchConditionOperator::as_str).into();
                errors.push(FieldError::not_supported(
                    format!("{path}.operator"),
                    &given,
                    &["In", "NotIn"],
                ));
            }
        }
    }
    errors
}

fn validate_propagation(spec: &PropagationSpec, namespace: &str) -> Vec<FieldError> {
    let mut errors = validate::propagation_policy(spec, namespace);
    // Adds errors for unsupported settings and for Kubernetes' topology spread rules, unless that path already has an error.
    let constraints = &spec.placement.topology_spread_constraints;
    let path = "spec.placement.topologySpreadConstraints";
    let more = unsupported::admission_errors(spec).into_iter();
    let mut known: std::collections::HashSet<_> =
        errors.iter().map(|one| one.path.clone()).collect();
    for error in more.chain(topology_spread::validate::validate(constraints, path)) {
        if known.insert(error.path.clone()) {
            errors.push(error);
        }
    }
    errors.extend(super::policy::validate_additions(spec));
    errors
}

fn default_failover(spec: &mut Value) {
    if let Some(application) = spec.pointer_mut("/failover/application") {
        fill(application, "purgeMode", "Gracefully");
        if application["purgeMode"] == "Gracefully" {
            fill(application, "gracePeriodSeconds", 600);
        }
        if let Some(conditions) = application.get_mut("decisionConditions") {
            fill(conditions, "tolerationSeconds", 300);
        }
    }
    if let Some(cluster) = spec.pointer_mut("/failover/cluster") {
        fill(cluster, "purgeMode", "Gracefully");
    }
}

fn default_placement(spec: &mut Value) {
    if let Some(scheduling) = spec.pointer_mut("/placement/replicaScheduling") {
        fill(scheduling, "replicaSchedulingType", "Divided");
        if text(scheduling, "/replicaSchedulingType") == "Divided" {
            fill(scheduling, "replicaDivisionPreference", "Weighted");
        }
    }
}

/// Prunes the fields that `T` does not know and returns the paths of those that were not null. A value that fails to decode
/// is left for validation to report.
pub(super) fn prune<T: DeserializeOwned>(object: &mut Value, field: &str) -> Vec<String> {
    let Some(part) = object.get_mut(field) else {
        return Vec::new();
    };
    let Ok(dropped) = decode::read::<T>(part, field).map(|decoded| decoded.dropped) else {
        return Vec::new();
    };
    let named = dropped
        .iter()
        .filter(|steps| !decode::value_at(part, steps).is_none_or(Value::is_null))
        .map(|steps| decode::path(field, steps))
        .collect();
    decode::prune(part, &dropped);
    named
}

/// Prunes unknown top-level fields and returns their names.
pub(crate) fn prune_fields(object: &mut Value, known: &[&str]) -> Vec<String> {
    let mut dropped = Vec::new();
    if let Some(fields) = object.as_object_mut() {
        fields.retain(|name, value| {
            let keeps = ["apiVersion", "kind", "metadata"].contains(&name.as_str())
                || known.contains(&name.as_str());
            if !keeps && !value.is_null() {
                dropped.push(name.clone());
            }
            keeps && !value.is_null()
        });
    }
    dropped
}

/// Returns all type errors that the schema finds in `field`, or else the decoder's single error `found`.
pub(crate) fn type_errors<S: Shape, T: Shape>(
    object: &Value,
    field: &str,
    found: FieldError,
) -> Vec<FieldError> {
    let part = if field == "status" {
        T::shape()
    } else {
        S::shape()
    };
    let schema = Schema::read(&json!({"type": "object", "properties": {field: part}}));
    let errors = schema.check(&json!({field: object[field]}));
    if errors.is_empty() {
        vec![found]
    } else {
        errors
    }
}

/// Returns the type errors in the object's status, if it has one.
pub(crate) fn check_status<S: Shape, T: Shape + DeserializeOwned>(
    object: &Value,
) -> Vec<FieldError> {
    let read = |status| decode::read::<T>(status, "status").err();
    let error = object.get("status").and_then(read);
    error.map_or_else(Vec::new, |error| {
        type_errors::<S, T>(object, "status", error)
    })
}

impl<S, T> Strategy for Typed<S, T>
where
    S: DeserializeOwned + Shape + Send + Sync + 'static,
    T: DeserializeOwned + Shape + Send + Sync + 'static,
{
    fn orphan(&self, object: &mut Value) {
        if ["Work", "ResourceBinding", "ClusterResourceBinding"]
            .iter()
            .any(|kind| object["kind"] == *kind)
        {
            object["metadata"]["annotations"][evenkeel_shared::delivery::ORPHANED_ANNOTATION] =
                "true".into();
            object["spec"]["preserveResourcesOnDeletion"] = true.into();
        }
    }

    fn lose_owner(&self, object: &mut Value) {
        if object["kind"] != "Work" {
            self.orphan(object);
        }
    }

    fn prune(&self, object: &mut Value) -> Vec<String> {
        let known = if self.status.is_some() {
            &["spec", "status"][..]
        } else {
            &["spec"]
        };
        let mut dropped = prune_fields(object, known);
        dropped.extend(prune::<S>(object, "spec"));
        if self.status.is_some() {
            dropped.extend(prune::<T>(object, "status"));
        }
        dropped
    }

    fn default(&self, object: &mut Value) {
        if let Some(spec) = object.get_mut("spec").filter(|spec| spec.is_object()) {
            (self.default)(spec);
        }
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let spec = at(object, "/spec");
        if spec.is_null() {
            return vec![FieldError::required("spec", "")];
        }
        let mut errors = Vec::new();
        match decode::read::<S>(spec, "spec") {
            Ok(decoded) => {
                let namespace = text(object, "/metadata/namespace");
                errors.extend((self.validate)(&decoded.value, namespace));
            }
            Err(error) => errors.extend(type_errors::<S, T>(object, "spec", error)),
        }
        if self.status.is_some() {
            errors.extend(check_status::<S, T>(object));
        }
        errors
    }

    fn independent_fields(&self) -> &'static [evenkeel_shared::json::parse::Path] {
        &[&["spec"]]
    }

    /// Validates only the status: it is the only subresource, and a write to it leaves the stored spec unchanged.
    fn check_part(&self, _: &str, new: &Value, _: &Value, errors: &mut Vec<FieldError>) {
        errors.extend(check_status::<S, T>(new));
    }

    fn warnings(&self, new: &Value, _: Option<&Value>) -> Vec<String> {
        let read = |_| decode::read::<S>(at(new, "/spec"), "spec").ok();
        let decoded = self.warn.and_then(read);
        let warn = self.warn.zip(decoded);
        warn.map_or_else(Vec::new, |(warn, decoded)| warn(&decoded.value))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn taint_policy_errors_name_their_fields() {
        let paths = |spec: Value| -> Vec<String> {
            let policy = json!({
                "apiVersion": "policy.karmada.io/v1alpha1", "kind": "ClusterTaintPolicy", "metadata": {"name": "p"},
                "spec": spec,
            });
            let errors = TAINTS.validate(&policy);
            errors.into_iter().map(|error| error.path).collect()
        };
        let ready = json!({"conditionType": "Ready", "operator": "In", "statusValues": ["False"]});
        let taint = json!({"key": "k", "effect": "NoExecute"});
        let table = [
            (
                json!({"addOnConditions": [ready], "taints": [taint]}),
                vec![],
            ),
            (json!({"addOnConditions": [ready]}), vec!["spec.taints"]),
            (
                json!({"taints": [{"effect": "PreferNoSchedule"}]}),
                vec!["spec.taints[0].key", "spec.taints[0].effect"],
            ),
            (
                json!({"removeOnConditions": [{"operator": "Is"}], "taints": [taint]}),
                vec![
                    "spec.removeOnConditions[0].conditionType",
                    "spec.removeOnConditions[0].operator",
                ],
            ),
            (json!({"taints": [taint, taint]}), vec!["spec.taints[0]"]),
        ];
        for (spec, expected) in table {
            assert_eq!(paths(spec.clone()), expected, "{spec}");
        }
    }

    #[test]
    fn unsupported_settings_are_rejected_with_their_path() {
        let paths = |change: Value| -> Vec<String> {
            let mut policy = json!({
                "apiVersion": "policy.karmada.io/v1alpha1", "kind": "PropagationPolicy", "metadata": {"name": "p"},
                "spec": {"resourceSelectors": [{"apiVersion": "v1", "kind": "Pod"}], "placement": {}},
            });
            for (field, value) in change.as_object().unwrap() {
                policy["spec"][field] = value.clone();
            }
            PROPAGATION.default(&mut policy);
            let errors = PROPAGATION.validate(&policy);
            errors.into_iter().map(|error| error.path).collect()
        };
        let key = "topology.kubernetes.io/zone";
        let zone = json!({"maxSkew": 1, "topologyKey": key, "whenUnsatisfiable": "ScheduleAnyway"});
        let mut odd = zone.clone();
        odd["minDomains"] = json!(2);
        let topology = "spec.placement.topologySpreadConstraints";
        let duplicated = json!({"replicaSchedulingType": "Duplicated"});
        let table = [
            (json!({}), vec![]),
            (json!({"placement": {"rebalance": "Never"}}), vec![]),
            (
                json!({"placement": {"rebalance": "OnViolation"}}),
                vec!["spec.placement.rebalance".to_owned()],
            ),
            (
                json!({"placement": {"topologySpreadConstraints": [zone], "rebalance": "OnViolation"}}),
                vec![],
            ),
            (json!({"dependentOverrides": ["o"]}), vec![]),
            (json!({"activationPreference": "Lazy"}), vec![]),
            (
                json!({"placement": {"workloadAffinity": {"affinity": {"groupByLabelKey": "a"}}}}),
                vec![],
            ),
            (
                json!({"association": true}),
                vec!["spec.association".to_owned()],
            ),
            (
                json!({"schedulePriority": {"priorityClassSource": "KubePriorityClass", "priorityClassName": "a"}}),
                vec![],
            ),
            (
                json!({"schedulePriority": {"priorityClassSource": "KubePriorityClass"}}),
                vec!["spec.schedulePriority.priorityClassName".to_owned()],
            ),
            (
                json!({"placement": {"topologySpreadConstraints": [zone], "replicaScheduling": duplicated}}),
                vec![topology.to_owned()],
            ),
            (
                json!({"placement": {"topologySpreadConstraints": [odd]}}),
                vec![format!("{topology}[0].minDomains")],
            ),
        ];
        for (change, expected) in table {
            assert_eq!(paths(change.clone()), expected, "{change}");
        }
    }

    #[test]
    fn defaults_match_karmada() {
        let mut policy = json!({
            "apiVersion": "policy.karmada.io/v1alpha1", "kind": "PropagationPolicy", "metadata": {"name": "p"},
            "spec": {
                "resourceSelectors": [{"apiVersion": "v1", "kind": "Pod", "odd": 1}],
                "placement": {"replicaScheduling": {}},
                "failover": {"application": {"decisionConditions": {}}, "cluster": {}},
            },
            "status": {"x": 1},
        });
        assert_eq!(
            PROPAGATION.prune(&mut policy),
            ["status", "spec.resourceSelectors[0].odd"]
        );
        PROPAGATION.default(&mut policy);
        assert_eq!(
            policy["spec"],
            json!({
                "conflictResolution": "Abort", "preemption": "Never", "priority": 0, "schedulerName": "default-scheduler",
                "resourceSelectors": [{"apiVersion": "v1", "kind": "Pod"}],
                "placement": {"replicaScheduling": {"replicaSchedulingType": "Divided", "replicaDivisionPreference": "Weighted"}},
                "failover": {
                    "application": {"decisionConditions": {"tolerationSeconds": 300}, "purgeMode": "Gracefully", "gracePeriodSeconds": 600},
                    "cluster": {"purgeMode": "Gracefully"},
                },
            })
        );
        assert!(policy.get("status").is_none());
        let again = policy.clone();
        PROPAGATION.default(&mut policy);
        assert_eq!(policy, again, "defaulting must be idempotent");
    }
}
