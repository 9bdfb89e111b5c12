//! `coordination.k8s.io/v1`: Lease. Renewals of the member clusters' leases are volatile writes, which need not be durable.

use std::sync::Arc;

use evenkeel_api::{
    kind::{Kind, RequestContext, Strategy},
    object::meta::same_but,
    status::StatusError,
};
use evenkeel_shared::{field::FieldError, names};
use serde_json::Value;

use crate::{
    builtin,
    column::{age, shown},
    field_errors::{FieldErrors, FieldPath},
    json::{drop_field, items, text},
};

pub(crate) fn kinds() -> Vec<Kind> {
    vec![Kind {
        columns: vec![
            shown(
                "Holder",
                "string",
                "holderIdentity contains the identity of the holder of a current lease. If Coordinated Leader Election is used, the holder identity must be equal to the elected LeaseCandidate.metadata.name field.",
                |object, _| text(object, "/spec/holderIdentity").into(),
            ),
            age(),
        ],
        strategy: Arc::new(Lease),
        create_on_update: true,
        ..builtin("coordination.k8s.io", "v1", "Lease", "leases", "lease")
    }]
}

struct Lease;

/// Fields behind a feature gate that is off in kube-apiserver.
const DISABLED_FIELDS: [&str; 2] = ["strategy", "preferredHolder"];

fn drop_disabled_fields(lease: &mut Value) {
    if let Some(spec) = lease.get_mut("spec") {
        for field in DISABLED_FIELDS {
            drop_field(spec, field);
        }
    }
}

impl Strategy for Lease {
    fn prepare_create(&self, _: &RequestContext, object: &mut Value) -> Result<(), StatusError> {
        drop_disabled_fields(object);
        Ok(())
    }

    fn prepare_update(
        &self,
        _: &RequestContext,
        new: &mut Value,
        _: &Value,
    ) -> Result<(), StatusError> {
        drop_disabled_fields(new);
        Ok(())
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let (spec, at, mut errors) = (
            &object["spec"],
            FieldPath::Root("spec"),
            FieldErrors::default(),
        );
        let duration = spec["leaseDurationSeconds"].as_i64();
        if let Some(duration) = duration.filter(|duration| *duration <= 0) {
            let at = at.field("leaseDurationSeconds");
            errors.invalid(at, duration, "must be greater than 0");
        }
        errors.not_negative(at.field("leaseTransitions"), &spec["leaseTransitions"]);
        errors.into_vec()
    }

    /// A renewal changes `spec.renewTime`, and with it the times in managedFields, and nothing else.
    fn is_volatile(&self, new: &Value, old: &Value) -> bool {
        text(new, "/metadata/namespace") == names::CLUSTER_NAMESPACE && is_renewal(new, old)
    }
}

/// Returns whether two versions of a lease differ only in the fields that a renewal changes.
fn is_renewal(new: &Value, old: &Value) -> bool {
    let [owners, before] = [new, old].map(|lease| items(lease, "/metadata/managedFields"));
    same_but(new, old, &["metadata", "spec"])
        && same_but(&new["spec"], &old["spec"], &["renewTime"])
        && same_but(
            &new["metadata"],
            &old["metadata"],
            &["resourceVersion", "managedFields"],
        )
        && owners.len() == before.len()
        && std::iter::zip(owners, before).all(|(new, old)| same_but(new, old, &["time"]))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_renewals_of_members_leases_are_volatile() {
        let lease = |namespace: &str, holder: &str, renewed: &str, entry: &str| {
            json!({
                "metadata": {"name": "a", "namespace": namespace, "resourceVersion": renewed, "managedFields": [
                    {"manager": "m", "time": renewed, "fieldsV1": {"f:spec": {entry: {}}}},
                ]},
                "spec": {"holderIdentity": holder, "renewTime": renewed},
            })
        };
        let old = lease("karmada-cluster", "a", "1", "f:x");
        for (name, new, volatile) in [
            ("a renewal", lease("karmada-cluster", "a", "2", "f:x"), true),
            (
                "another holder",
                lease("karmada-cluster", "b", "2", "f:x"),
                false,
            ),
            (
                "another owner of a field",
                lease("karmada-cluster", "a", "2", "f:y"),
                false,
            ),
        ] {
            assert_eq!(Lease.is_volatile(&new, &old), volatile, "{name}");
        }
        let elsewhere = lease("default", "a", "1", "f:x");
        assert!(!Lease.is_volatile(&lease("default", "a", "2", "f:x"), &elsewhere));
    }
}
