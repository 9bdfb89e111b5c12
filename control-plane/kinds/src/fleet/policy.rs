//! The strategy of PropagationPolicy and ClusterPropagationPolicy: Karmada's spec, Evenkeel's extensions and the permanent ID.

use evenkeel_api::{
    kind::{RequestContext, Strategy},
    status::StatusError,
};
use evenkeel_shared::{
    decode,
    field::FieldError,
    gates::order::{DependsOn, PolicyName},
    moves::{ClusterFailoverExtensions, Fencing, STATUS_AGGREGATIONS},
    openapi::Shape,
    policy::PropagationExtensions,
    validate::names::subdomain,
    well_known,
};
use serde_json::Value;

use super::{
    extension::{self, Extension},
    gates::validate_name,
    typed::{self, PROPAGATION},
};

const ROLLOUT_STRATEGY: &str = "rolloutStrategyName";
/// The most policies in one `dependsOn`.
const MAX_DEPENDENCIES: usize = 16;
pub const EXTENSIONS: [Extension; 3] = [
    Extension {
        path: &["spec"],
        shape: DependsOn::shape,
        fields: &["dependsOn"],
    },
    Extension {
        path: &["spec"],
        shape: PropagationExtensions::shape,
        fields: &["statusAggregation", ROLLOUT_STRATEGY],
    },
    Extension {
        path: &["spec", "failover", "cluster"],
        shape: ClusterFailoverExtensions::shape,
        fields: &["fencing"],
    },
];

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

pub struct PolicyStrategy;

impl Strategy for PolicyStrategy {
    fn prune(&self, object: &mut Value) -> Vec<String> {
        let mut dropped = extension::prune(&EXTENSIONS, object, |object| PROPAGATION.prune(object));
        let unknown = (object.get_mut("spec").into_iter())
            .flat_map(|spec| typed::prune::<Vec<PolicyName>>(spec, "dependsOn"));
        dropped.extend(unknown.map(|path| format!("spec.{path}")));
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
        errors.extend(extension::one_of(
            object,
            "spec.statusAggregation",
            &STATUS_AGGREGATIONS,
        ));
        errors.extend(extension::one_of(
            object,
            "spec.failover.cluster.fencing",
            Fencing::KNOWN,
        ));
        if object["spec"].is_object() {
            match decode::read::<DependsOn>(&object["spec"], "spec") {
                Ok(fields) => errors.extend(validate_order(&fields.value.depends_on)),
                Err(error) => errors.push(error),
            }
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
        let (mut warnings, failover) = (PROPAGATION.warnings(new, old), &new["spec"]["failover"]);
        let is_direct = ["cluster", "application"]
            .iter()
            .any(|cause| failover[cause]["purgeMode"] == "Directly");
        if failover["cluster"]["fencing"] == Fencing::Required.as_str() && !is_direct {
            warnings.push(
                "spec.failover.cluster.fencing has no effect without purgeMode: Directly"
                    .to_owned(),
            );
        }
        warnings
    }
}
