//! The kinds that limit a team: PlacementRestriction and FederatedResourceQuota.

use std::{marker::PhantomData, sync::Arc};

use evenkeel_api::kind::{Kind, KindScope};
use evenkeel_shared::{
    field::FieldError,
    names,
    quota::{
        FederatedResourceQuota, FederatedResourceQuotaSpec, FederatedResourceQuotaStatus,
        counted_resource,
    },
    restriction::{PlacementRestriction, PlacementRestrictionSpec},
    validate,
};
use serde_json::Value;

use super::{age_column, computed, fleet_kind, typed::Typed};
use crate::status;

const RESTRICTION: Typed<PlacementRestrictionSpec> = Typed {
    default: |spec| crate::json::fill(spec, "podSecurity", evenkeel_shared::restriction::BASELINE),
    validate: |spec, _| {
        let mut errors = validate::placement_restriction(spec);
        errors.extend(validate_classes(spec));
        errors
    },
    warn: None,
    status: None,
};

fn validate_classes(spec: &PlacementRestrictionSpec) -> Vec<FieldError> {
    spec.allowed_priority_classes
        .iter()
        .flatten()
        .enumerate()
        .filter(|(_, name)| !names::is_valid(name))
        .map(|(index, name)| {
            let path = format!("spec.allowedPriorityClasses[{index}]");
            FieldError::invalid(
                path,
                &name.as_str().into(),
                "must be the name of a PriorityClass",
            )
        })
        .collect()
}

const QUOTA: Typed<FederatedResourceQuotaSpec, FederatedResourceQuotaStatus> = Typed {
    default: |_| {},
    validate: |spec, _| validate::federated_resource_quota(spec),
    warn: Some(uncounted_resources),
    status: Some(PhantomData),
};

fn uncounted_resources(spec: &FederatedResourceQuotaSpec) -> Vec<String> {
    let uncounted = spec
        .overall
        .keys()
        .filter(|name| counted_resource(name).is_none());
    let warning = |name| {
        format!(
            "spec.overall[{name}]: the scheduler counts only pods with their requests and limits, so only staticAssignments can limit this resource"
        )
    };
    uncounted.map(warning).collect()
}

/// Formats a resource list as `cpu=2,memory=1Gi`.
fn format_amounts(list: &Value) -> Value {
    let amounts = list.as_object().into_iter().flatten();
    let amounts =
        amounts.map(|(name, amount)| format!("{name}={}", amount.as_str().unwrap_or_default()));
    amounts.collect::<Vec<_>>().join(",").into()
}

pub(super) fn kinds() -> [Kind; 2] {
    [
        Kind {
            scope: KindScope::Cluster,
            columns: vec![age_column()],
            strategy: Arc::new(RESTRICTION),
            ..Kind::new(
                "policy.evenkeel.io",
                "v1alpha1",
                PlacementRestriction::KIND,
                "placementrestrictions",
                "placementrestriction",
            )
        },
        Kind {
            columns: vec![
                computed("OVERALL", "The limits over all clusters.", |object, _| {
                    format_amounts(&object["status"]["overall"])
                }),
                computed(
                    "OVERALL_USED",
                    "The requests of the scheduled replicas.",
                    |object, _| format_amounts(&object["status"]["overallUsed"]),
                ),
                age_column(),
            ],
            subresources: vec![status()],
            strategy: Arc::new(QUOTA),
            ..fleet_kind(
                "policy.karmada.io",
                "v1alpha1",
                FederatedResourceQuota::KIND,
                "federatedresourcequotas",
                "federatedresourcequota",
            )
        },
    ]
}
