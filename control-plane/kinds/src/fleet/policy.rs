//! The strategy of PropagationPolicy and ClusterPropagationPolicy: Karmada's spec, Evenkeel's extensions and the permanent ID.

use evenkeel_api::{
    kind::{RequestContext, Strategy},
    status::StatusError,
};
use evenkeel_shared::{
    field::FieldError,
    openapi::Shape,
    policy::{PropagationExtensions, StatusAggregation},
    validate::names::subdomain,
    well_known,
};
use serde_json::Value;

use super::typed::PROPAGATION;

const STATUS_AGGREGATION: &str = "statusAggregation";
const ROLLOUT_STRATEGY: &str = "rolloutStrategyName";
/// The fields of [`PropagationExtensions`].
const EXTENSIONS: [&str; 2] = [STATUS_AGGREGATION, ROLLOUT_STRATEGY];

/// Returns the schema of a policy kind, with the fields of [`PropagationExtensions`] in its spec.
pub fn shape<T: Shape>() -> Value {
    let mut shape = T::shape();
    let mut extensions = PropagationExtensions::shape();
    for field in EXTENSIONS {
        shape["properties"]["spec"]["properties"][field] = extensions["properties"][field].take();
    }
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
        let extensions = EXTENSIONS.map(|field| {
            Some((
                field,
                object.get_mut("spec")?.as_object_mut()?.remove(field)?,
            ))
        });
        let dropped = PROPAGATION.prune(object);
        for (field, value) in extensions
            .into_iter()
            .flatten()
            .filter(|(_, value)| !value.is_null())
        {
            object["spec"][field] = value;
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
        let (strategy, path) = (
            &object["spec"][ROLLOUT_STRATEGY],
            format!("spec.{ROLLOUT_STRATEGY}"),
        );
        match strategy {
            Value::Null => {}
            Value::String(name) if name.is_empty() => {}
            Value::String(name) => errors.extend(
                subdomain(name)
                    .iter()
                    .map(|why| FieldError::invalid(&path, strategy, why)),
            ),
            _ => errors.push(FieldError::type_invalid(
                path,
                strategy,
                "must be of type string",
            )),
        }
        errors
    }

    fn warnings(&self, new: &Value, old: Option<&Value>) -> Vec<String> {
        PROPAGATION.warnings(new, old)
    }
}
