//! `hosted.evenkeel.io/v1alpha1` HostedCluster.

mod applied;
mod validation;

use std::sync::Arc;

use evenkeel_api::{
    kind::{Cell, Column, Kind, KindScope, RequestContext, Strategy},
    openapi::Packed,
    schema::TypeRef,
    status::StatusError,
};
use evenkeel_shared::{
    decode,
    field::FieldError,
    hosted::{
        FINALIZER, GROUP, HostedCluster, HostedClusterSpec, HostedClusterStatus, Provider, VERSION,
        intent::{ConflictChoice, RESOLVE},
        safety::ADOPTION,
    },
    openapi::Shape,
};
use jiff::Timestamp;
use serde_json::Value;

use super::type_errors;
use crate::{
    column::custom,
    json::{at, condition, items, text},
    print, status,
};

/// Returns the HostedCluster kind.
pub(super) fn kinds() -> Vec<Kind> {
    let shape = HostedCluster::shape();
    let kind = Kind {
        schema: Some(TypeRef::structural(&shape)),
        openapi: Some(Packed::of_value(&shape)),
        scope: KindScope::Cluster,
        short_names: &["hc"],
        columns: columns(),
        subresources: vec![status()],
        strategy: Arc::new(HostedStrategy),
        ..Kind::new(
            GROUP,
            VERSION,
            HostedCluster::KIND,
            "hostedclusters",
            "hostedcluster",
        )
    };
    vec![kind]
}

fn config(object: &Value) -> Option<(Provider, &Value)> {
    Provider::of(at(object, "/spec"))
}

fn columns() -> Vec<Column> {
    let column = |name, description, print: fn(&Value, Timestamp) -> Value| {
        custom(name, "string", 0, description, Cell::Computed(print))
    };
    vec![
        column("Provider", "The cloud provider.", |object, _| {
            config(object)
                .map_or(print::NONE, |(provider, _)| provider.name())
                .into()
        }),
        column("Location", "The region, zone or location.", |object, _| {
            let location = config(object).map(|(provider, config)| provider.location(config));
            print::or(location.unwrap_or_default(), print::NONE).into()
        }),
        column(
            "Version",
            "The control plane's Kubernetes version, as the cloud provider reports it.",
            |object, _| print::or(hosted_version(object), print::NONE).into(),
        ),
        column("Phase", "The lifecycle phase.", |object, _| {
            if is_terminating(object) {
                return "Deleting".into();
            }
            print::or(text(object, "/status/phase"), print::NONE).into()
        }),
        column(
            "Synced",
            "Whether the cloud matches the spec.",
            |object, _| synced(object).0.into(),
        ),
        column(
            "Conflicts",
            "The number of fields that were changed to different values in the spec and in the cloud.",
            |object, _| items(object, "/status/conflicts").len().to_string().into(),
        ),
        column(
            "Reason",
            "Why the cloud does not match the spec.",
            |object, _| print::or(synced(object).1, print::NONE).into(),
        ),
        custom("Age", "date", 0, crate::column::CREATED, Cell::Age),
        // The control plane adds this field for tables only.
        column(
            "State",
            "The state that `status` and the web UI show.",
            |object, _| text(object, "/status/state").into(),
        ),
    ]
}

fn is_terminating(object: &Value) -> bool {
    !at(object, "/metadata/deletionTimestamp").is_null()
}

/// Returns the status of the Synced condition, and its reason unless it is True. It is not True for a spec that is newer.
fn synced(object: &Value) -> (&str, &str) {
    let is_current = at(object, "/status/observedGeneration") == at(object, "/metadata/generation");
    match condition(object, "Synced").map(|one| (text(one, "/status"), text(one, "/reason"))) {
        Some(("True", _)) if is_current => ("True", ""),
        Some(("True", _)) | None => ("Unknown", ""),
        Some(other) => other,
    }
}

/// Returns the Kubernetes version that the cloud provider reports.
fn hosted_version(object: &Value) -> &str {
    let provider = config(object).map(|(provider, _)| provider.status_field());
    provider.map_or("", |field| {
        at(object, "/status")[field]["upstreamSpec"]["kubernetesVersion"]
            .as_str()
            .unwrap_or_default()
    })
}

struct HostedStrategy;

impl HostedStrategy {
    /// Prunes unknown fields and returns their paths. Nulls are kept: absent, null and empty stay distinct in storage.
    fn drop_unknown<T: serde::de::DeserializeOwned>(
        object: &mut Value,
        field: &str,
    ) -> Vec<String> {
        let Some(part) = object.get_mut(field) else {
            return Vec::new();
        };
        let Ok(reading) = decode::read::<T>(part, field) else {
            return Vec::new();
        };
        let unknown = reading
            .dropped
            .into_iter()
            .filter(|steps| !decode::value_at(part, steps).is_none_or(Value::is_null))
            .collect::<Vec<_>>();
        decode::prune(part, &unknown);
        unknown
            .iter()
            .map(|steps| decode::path(field, steps))
            .collect()
    }
}

impl Strategy for HostedStrategy {
    fn prune(&self, object: &mut Value) -> Vec<String> {
        let mut dropped = super::prune_fields(object, &["spec", "status"]);
        dropped.extend(Self::drop_unknown::<HostedClusterSpec>(object, "spec"));
        dropped.extend(Self::drop_unknown::<HostedClusterStatus>(object, "status"));
        dropped
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let spec = at(object, "/spec");
        if spec.is_null() {
            return vec![FieldError::required("spec", "")];
        }
        let mut errors = Vec::new();
        match decode::read::<HostedClusterSpec>(spec, "spec") {
            Ok(_) => errors.extend(validation::spec(spec)),
            Err(error) => errors.extend(type_errors::<HostedClusterSpec, HostedClusterStatus>(
                object, "spec", error,
            )),
        }
        if let Err(error) = ConflictChoice::open_of(object) {
            errors.push(FieldError::invalid(
                format!("metadata.annotations[{RESOLVE}]"),
                &object["metadata"]["annotations"][RESOLVE],
                &error.to_string(),
            ));
        }
        if let Some(status) = object.get("status")
            && let Err(error) = decode::read::<HostedClusterStatus>(status, "status")
        {
            errors.extend(type_errors::<HostedClusterSpec, HostedClusterStatus>(
                object, "status", error,
            ));
        }
        errors
    }

    /// Keeps the controller's metadata, which `kubectl replace` would drop. Without the finalizer, the cloud's cluster would outlive a
    /// deletion unnoticed. Without the adoption token, a restarted controller would take the cloud's values for the user's edits.
    fn prepare_update(
        &self,
        _: &RequestContext,
        new: &mut Value,
        old: &Value,
    ) -> Result<(), StatusError> {
        let mut finalizers = items(new, "/metadata/finalizers").to_vec();
        let own = Value::from(FINALIZER);
        if !is_terminating(old)
            && items(old, "/metadata/finalizers").contains(&own)
            && !finalizers.contains(&own)
        {
            finalizers.push(own);
            new["metadata"]["finalizers"] = finalizers.into();
        }
        let token = &old["metadata"]["annotations"][ADOPTION];
        if token.is_string() && new["metadata"]["annotations"][ADOPTION].is_null() {
            new["metadata"]["annotations"][ADOPTION] = token.clone();
        }
        Ok(())
    }

    fn finish_apply(&self, object: &mut Value, old: &Value, configuration: &Value) {
        applied::remove_dropped_items(object, old, configuration);
    }

    /// Leaves the cloud's cluster alone.
    fn orphan(&self, object: &mut Value) {
        if let Some(finalizers) = object["metadata"]["finalizers"].as_array_mut() {
            finalizers.retain(|name| name != FINALIZER);
        }
    }

    fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        validation::validate_update(new, old)
    }
}

#[cfg(test)]
mod tests;
