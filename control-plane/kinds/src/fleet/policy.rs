//! The strategy of PropagationPolicy and ClusterPropagationPolicy: the spec and the permanent ID.

use evenkeel_api::{
    kind::{RequestContext, Strategy},
    status::StatusError,
};
use evenkeel_shared::{
    field::FieldError,
    gates::order::PolicyName,
    moves::Fencing,
    policy::{PropagationSpec, StatusAggregation},
    validate::names::subdomain,
    well_known,
};
use serde_json::Value;

use super::{gates::validate_name, typed::PROPAGATION};

/// The most policies in one `dependsOn`.
const MAX_DEPENDENCIES: usize = 16;

/// Labels a policy with its permanent ID, by which Karmada's tools find its bindings and templates.
fn set_permanent_id(context: &RequestContext, policy: &mut Value, old: &Value) {
    let label = match context.namespace {
        Some(_) => well_known::POLICY_ID_LABEL,
        None => well_known::CLUSTER_POLICY_ID_LABEL,
    };
    let candidates = [
        &policy["metadata"]["labels"][label],
        &old["metadata"]["labels"][label],
        &old["metadata"]["uid"],
        &policy["metadata"]["uid"],
    ];
    let id = candidates.into_iter().find(|id| id.is_string()).cloned();
    if let Some(id) = id {
        policy["metadata"]["labels"][label] = id;
    }
}

fn validate_order(names: &[PolicyName]) -> Vec<FieldError> {
    if names.len() > MAX_DEPENDENCIES {
        return vec![FieldError::too_many(
            "spec.dependsOn",
            names.len(),
            MAX_DEPENDENCIES,
        )];
    }
    let mut errors = Vec::new();
    for (index, one) in names.iter().enumerate() {
        let path = format!("spec.dependsOn[{index}].name");
        if names[..index].contains(one) {
            errors.push(FieldError::duplicate(&path, &one.name.as_str().into()));
        }
        errors.extend(validate_name(path, &one.name, subdomain));
    }
    errors
}

/// Validates the fields that Karmada's policies do not have.
pub(super) fn validate_additions(spec: &PropagationSpec) -> Vec<FieldError> {
    let mut errors = validate_order(&spec.depends_on);
    if let Some(StatusAggregation::Other(given)) = &spec.status_aggregation {
        errors.push(FieldError::not_supported(
            "spec.statusAggregation",
            &given.as_str().into(),
            StatusAggregation::KNOWN,
        ));
    }
    let failover = spec
        .failover
        .as_ref()
        .and_then(|failover| failover.cluster.as_ref());
    if let Some(Fencing::Other(given)) = failover.and_then(|cluster| cluster.fencing.as_ref()) {
        errors.push(FieldError::not_supported(
            "spec.failover.cluster.fencing",
            &given.as_str().into(),
            Fencing::KNOWN,
        ));
    }
    if !spec.rollout_strategy_name.is_empty() {
        errors.extend(validate_name(
            "spec.rolloutStrategyName".to_owned(),
            &spec.rollout_strategy_name,
            subdomain,
        ));
    }
    errors
}

pub(crate) struct PolicyStrategy;

impl Strategy for PolicyStrategy {
    fn prune(&self, object: &mut Value) -> Vec<String> {
        PROPAGATION.prune(object)
    }

    fn default(&self, object: &mut Value) {
        Strategy::default(&PROPAGATION, object);
    }

    fn prepare_create(
        &self,
        context: &RequestContext,
        object: &mut Value,
    ) -> Result<(), StatusError> {
        set_permanent_id(context, object, &Value::Null);
        Ok(())
    }

    fn prepare_update(
        &self,
        context: &RequestContext,
        new: &mut Value,
        old: &Value,
    ) -> Result<(), StatusError> {
        set_permanent_id(context, new, old);
        Ok(())
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        PROPAGATION.validate(object)
    }

    fn warnings(&self, new: &Value, old: Option<&Value>) -> Vec<String> {
        let (mut warnings, failover) = (PROPAGATION.warnings(new, old), &new["spec"]["failover"]);
        let is_direct = ["cluster", "application"]
            .iter()
            .any(|cause| failover[cause]["purgeMode"] == "Directly");
        if failover["cluster"]["fencing"].is_string() && !is_direct {
            warnings.push(
                "spec.failover.cluster.fencing has no effect without purgeMode: Directly"
                    .to_owned(),
            );
        }
        warnings
    }
}
