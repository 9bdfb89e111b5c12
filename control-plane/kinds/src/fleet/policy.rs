//! The strategy of PropagationPolicy and ClusterPropagationPolicy: Karmada's spec, Evenkeel's extensions and the permanent ID.

use evenkeel_api::{
    kind::{RequestContext, Strategy},
    status::StatusError,
};
use evenkeel_shared::{
    field::FieldError,
    moves::{ClusterFailoverExtensions, Fencing, STATUS_AGGREGATIONS},
    openapi::Shape,
    policy::PropagationExtensions,
    validate::names::subdomain,
    well_known,
};
use serde_json::Value;

use super::{
    extension::{self, Extension},
    typed::PROPAGATION,
};

const ROLLOUT_STRATEGY: &str = "rolloutStrategyName";
pub const EXTENSIONS: [Extension; 2] = [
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

pub struct PolicyStrategy;

impl Strategy for PolicyStrategy {
    fn prune(&self, object: &mut Value) -> Vec<String> {
        extension::prune(&EXTENSIONS, object, |object| PROPAGATION.prune(object))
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
