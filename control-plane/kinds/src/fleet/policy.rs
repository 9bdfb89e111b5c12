//! The strategy of PropagationPolicy and ClusterPropagationPolicy: Karmada's spec, Evenkeel's extensions and the permanent ID.

use evenkeel_api::{
    kind::{RequestContext, Strategy},
    status::StatusError,
};
use evenkeel_shared::{
    field::FieldError,
    openapi::Shape,
    policy::{PropagationExtensions, StatusAggregation},
    well_known,
};
use serde_json::Value;

use super::typed::PROPAGATION;

const STATUS_AGGREGATION: &str = "statusAggregation";

/// Returns the schema of a policy kind, with the fields of [`PropagationExtensions`] in its spec.
pub fn shape<T: Shape>() -> Value {
    let mut shape = T::shape();
    shape["properties"]["spec"]["properties"][STATUS_AGGREGATION] =
        PropagationExtensions::shape()["properties"][STATUS_AGGREGATION].take();
    shape
}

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

pub struct PolicyStrategy;

impl Strategy for PolicyStrategy {
    fn prune(&self, object: &mut Value) -> Vec<String> {
        let extension = object
            .get_mut("spec")
            .and_then(Value::as_object_mut)
            .and_then(|spec| spec.remove(STATUS_AGGREGATION));
        let dropped = PROPAGATION.prune(object);
        if let Some(value) = extension.filter(|value| !value.is_null()) {
            object["spec"][STATUS_AGGREGATION] = value;
        }
        dropped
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
        let mut errors = PROPAGATION.validate(object);
        let mode = &object["spec"][STATUS_AGGREGATION];
        if !mode.is_null() && !StatusAggregation::KNOWN.iter().any(|known| mode == known) {
            errors.push(FieldError::not_supported(
                format!("spec.{STATUS_AGGREGATION}"),
                mode,
                StatusAggregation::KNOWN,
            ));
        }
        errors
    }

    fn warnings(&self, new: &Value, old: Option<&Value>) -> Vec<String> {
        PROPAGATION.warnings(new, old)
    }
}
