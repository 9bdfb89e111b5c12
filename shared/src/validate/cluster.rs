//! Validation of Clusters.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Taint;

use super::{StringEnum, invalid_values, names, to_json, url};
use crate::{
    cluster::{ClusterSpec, LocalSecretReference, ResourceModel, SyncMode},
    field::FieldError,
    quantity::Quantity,
    well_known,
};

/// The maximum length of a cluster name in bytes, which leaves space for the prefix of its execution namespace.
const NAME_MAX: usize = 48;

/// Validates the name and spec of a Cluster. The status is not validated.
pub fn cluster(cluster_name: &str, cluster_spec: &ClusterSpec) -> Vec<FieldError> {
    let mut errors = name(cluster_name);
    errors.extend(spec(cluster_spec));
    errors
}

fn name(name: &str) -> Vec<FieldError> {
    let path = "metadata.name";
    if name.is_empty() {
        return vec![FieldError::required(path, "")];
    }
    if name.contains('.') {
        return vec![FieldError::invalid(
            path,
            &name.into(),
            "must not contain dots",
        )];
    }
    if name.len() > NAME_MAX {
        let detail = format!("must be no more than {NAME_MAX} characters");
        return vec![FieldError::invalid(path, &name.into(), &detail)];
    }
    invalid_values(path, name, &names::dns_label(name))
}

fn spec(spec: &ClusterSpec) -> Vec<FieldError> {
    let mut errors = Vec::new();
    match &spec.sync_mode {
        None => errors.push(FieldError::required("spec.syncMode", "")),
        Some(mode) if mode.text().is_empty() => {
            errors.push(FieldError::required("spec.syncMode", ""));
        }
        Some(_) => {}
    }
    if !matches!(spec.sync_mode, Some(SyncMode::Pull | SyncMode::Push)) {
        let mode = spec.sync_mode.as_ref().map_or_default(SyncMode::as_str);
        errors.push(FieldError::not_supported(
            "spec.syncMode",
            &mode.into(),
            &["Pull", "Push"],
        ));
    }
    if !spec.api_endpoint.is_empty() {
        errors.extend(url::endpoint("spec.apiEndpoint", &spec.api_endpoint));
    }
    errors.extend(secret("spec.secretRef", spec.secret_ref.as_ref()));
    errors.extend(secret(
        "spec.impersonatorSecretRef",
        spec.impersonator_secret_ref.as_ref(),
    ));
    if !spec.proxy_url.is_empty() {
        errors.extend(url::proxy("spec.proxyURL", &spec.proxy_url));
    }
    for (path, value) in [
        ("spec.provider", &spec.provider),
        ("spec.region", &spec.region),
    ] {
        errors.extend(invalid_values(path, value, &names::label_value(value)));
    }
    if !spec.zone.is_empty() && !spec.zones.is_empty() {
        let detail = "zone and zones cannot co-exist";
        errors.push(FieldError::type_invalid(
            "spec",
            &to_json(&spec.zone),
            detail,
        ));
    } else {
        errors.extend(invalid_values(
            "spec.zone",
            &spec.zone,
            &names::label_value(&spec.zone),
        ));
        for (i, zone) in spec.zones.iter().enumerate() {
            errors.extend(invalid_values(
                &format!("spec.zones[{i}]"),
                zone,
                &names::label_value(zone),
            ));
        }
    }
    errors.extend(taints(&spec.taints));
    errors.extend(models(&spec.resource_models));
    errors
}

fn secret(path: &str, reference: Option<&LocalSecretReference>) -> Vec<FieldError> {
    let Some(reference) = reference else {
        return Vec::new();
    };
    [
        ("namespace", &reference.namespace),
        ("name", &reference.name),
    ]
    .into_iter()
    .filter(|(_, value)| value.is_empty())
    .map(|(field, _)| FieldError::required(format!("{path}.{field}"), ""))
    .collect()
}

fn taints(taints: &[Taint]) -> Vec<FieldError> {
    let mut errors = Vec::new();
    let mut seen = BTreeSet::new();
    for (i, taint) in taints.iter().enumerate() {
        let path = format!("spec.taints[{i}]");
        let key_path = format!("{path}.key");
        errors.extend(invalid_values(
            &key_path,
            &taint.key,
            &names::qualified_name(&taint.key),
        ));
        let value = taint.value.as_deref().unwrap_or_default();
        errors.extend(invalid_values(
            &format!("{path}.value"),
            value,
            &names::label_value(value),
        ));
        match taint.effect.as_str() {
            "" => errors.push(FieldError::required(format!("{path}.effect"), "")),
            well_known::NO_SCHEDULE | well_known::NO_EXECUTE => {}
            other => errors.push(FieldError::not_supported(
                format!("{path}.effect"),
                &other.into(),
                &[well_known::NO_SCHEDULE, well_known::NO_EXECUTE],
            )),
        }
        if !seen.insert((&taint.key, &taint.effect)) {
            let mut error = FieldError::duplicate(path, &to_json(taint));
            error
                .message
                .push_str(": taints must be unique by key and effect pair");
            errors.push(error);
        }
    }
    errors
}

/// Returns the first error in the resource models. They must already be sorted by grade, which the API server does.
fn models(models: &[ResourceModel]) -> Option<FieldError> {
    let invalid = |detail| {
        Some(FieldError::invalid(
            "spec.resourceModels",
            &to_json(&models),
            detail,
        ))
    };
    for (i, model) in models.iter().enumerate() {
        let before = i.checked_sub(1).map(|before| &models[before]);
        if before.is_some_and(|before| before.grade == model.grade) {
            return invalid("The grade of each models should not be the same");
        }
        if before.is_some_and(|before| before.ranges.len() != model.ranges.len()) {
            return invalid("The number of resource types should be the same");
        }
        for (k, range) in model.ranges.iter().enumerate() {
            if range.max <= range.min {
                return invalid(
                    "The max value of each resource must be greater than the min value",
                );
            }
            match before.map(|before| &before.ranges[k]) {
                None if range.min != Quantity::ZERO => {
                    return invalid(
                        "The min value of each resource in the first model should be 0",
                    );
                }
                Some(before) if before.name != range.name => {
                    return invalid("The resource types of each models should be the same");
                }
                Some(before) if before.max != range.min => {
                    return invalid(
                        "Model intervals for resources must be contiguous and non-overlapping",
                    );
                }
                _ => {}
            }
            if i + 1 == models.len() && range.max.value() != i64::MAX {
                return invalid(
                    "The max value of each resource in the last model should be MaxInt64",
                );
            }
        }
    }
    None
}
