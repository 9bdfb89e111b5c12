//! Validates a HostedCluster against its provider's field table.

use std::collections::BTreeSet;

use evenkeel_shared::{
    field::FieldError,
    hosted::{
        ConflictPolicy, DeletionPolicy, HostedClusterStatus, Provider,
        table::{Field, Form, Use},
    },
};
use serde::Deserialize;
use serde_json::Value;

use crate::json::{at, items};

/// The maximum number of items in a list or keys in a map.
const ITEMS_MAX: usize = 1000;
/// The maximum length of a string, in bytes. User data is the longest field: AWS accepts 16 KiB before base64 encoding.
const TEXT_MAX: usize = 32 * 1024;

/// Validates a spec that has already been decoded without type errors.
pub(super) fn spec(spec: &Value) -> Vec<FieldError> {
    let mut errors = Vec::new();
    for (field, known) in [
        ("conflictPolicy", ConflictPolicy::KNOWN),
        ("deletionPolicy", DeletionPolicy::KNOWN),
    ] {
        let word = &spec[field];
        if word.as_str().is_some_and(|word| !known.contains(&word)) {
            errors.push(FieldError::not_supported(
                format!("spec.{field}"),
                word,
                known,
            ));
        }
    }
    let fields = Provider::ALL.map(Provider::config_field);
    let present = fields.iter().filter(|field| !spec[**field].is_null());
    match present.copied().collect::<Vec<_>>()[..] {
        [] => {
            let why = format!("exactly one of {} is required", fields.join(", "));
            errors.push(FieldError::required("spec", &why));
        }
        [_] => {}
        [first, ref others @ ..] => {
            for other in others {
                let why = format!("may not be set together with {first}");
                errors.push(FieldError::forbidden(format!("spec.{other}"), &why));
            }
        }
    }
    if let Some((provider, config)) = Provider::of(spec) {
        let path = format!("spec.{}", provider.config_field());
        validate_fields(provider.fields(), config, &path, &mut errors);
        errors.extend(validate_provider(provider, config, &path));
    }
    errors
}

fn validate_fields(fields: &[Field], value: &Value, path: &str, errors: &mut Vec<FieldError>) {
    for field in fields {
        let (value, path) = (&value[field.name], format!("{path}.{}", field.name));
        if value.is_null() || (field.required && value == "") {
            if field.required {
                errors.push(FieldError::required(path, ""));
            }
            continue;
        }
        validate_value(field, field.form, value, &path, errors);
    }
}

fn validate_value(
    field: &Field,
    form: Form,
    value: &Value,
    path: &str,
    errors: &mut Vec<FieldError>,
) {
    let count = value
        .as_array()
        .map_or(0, Vec::len)
        .max(value.as_object().map_or(0, serde_json::Map::len));
    if count > ITEMS_MAX {
        errors.push(FieldError::too_many(path, count, ITEMS_MAX));
        return;
    }
    let expected_type = match form {
        Form::Text if !value.is_string() => Some("string"),
        Form::Integer if !value.is_i64() => Some("integer"),
        Form::Boolean if !value.is_boolean() => Some("boolean"),
        _ => None,
    };
    if let Some(name) = expected_type {
        errors.push(FieldError::invalid(
            path,
            value,
            &format!("must be of type {name}"),
        ));
        return;
    }
    match form {
        Form::Text => {
            let text = value.as_str().unwrap_or_default();
            if text.len() > TEXT_MAX {
                errors.push(FieldError::too_long(path, TEXT_MAX));
            } else if !field.words.is_empty() && !field.words.contains(&text) {
                errors.push(FieldError::not_supported(path, value, field.words));
            } else if field.version && !is_version(text) {
                let why = "must be a Kubernetes version such as 1.34 or 1.34.2";
                errors.push(FieldError::invalid(path, value, why));
            }
        }
        Form::Integer if value.as_i64().is_some_and(i64::is_negative) => {
            errors.push(FieldError::invalid(path, value, "must not be negative"));
        }
        Form::Integer | Form::Boolean => {}
        Form::Set(element) => {
            for (i, item) in value.as_array().into_iter().flatten().enumerate() {
                validate_value(field, *element, item, &format!("{path}[{i}]"), errors);
            }
        }
        Form::Map => {
            for (key, text) in value.as_object().into_iter().flatten() {
                if key.len() > TEXT_MAX || text.as_str().is_some_and(|text| text.len() > TEXT_MAX) {
                    errors.push(FieldError::too_long(format!("{path}[{key}]"), TEXT_MAX));
                }
            }
        }
        Form::Struct(fields) | Form::Whole(fields) => validate_fields(fields, value, path, errors),
        Form::Keyed(key, fields) => {
            let mut seen = BTreeSet::new();
            for (i, item) in value.as_array().into_iter().flatten().enumerate() {
                let path = format!("{path}[{i}]");
                validate_fields(fields, item, &path, errors);
                if let Some(name) = item[key].as_str().filter(|name| !seen.insert(*name)) {
                    errors.push(FieldError::duplicate(format!("{path}.{key}"), &name.into()));
                }
            }
        }
    }
}

/// Returns whether `text` looks like `1.34`, `1.34.2` or `1.34.2-gke.100`.
fn is_version(text: &str) -> bool {
    let mut parts = text.split('.');
    let mut number = || {
        parts
            .next()
            .is_some_and(|part| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit()))
    };
    number()
        && number()
        && text
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b".-".contains(&byte))
}

/// Runs the provider-specific checks that the field table cannot express.
fn validate_provider(provider: Provider, config: &Value, path: &str) -> Vec<FieldError> {
    let mut errors = Vec::new();
    let secret = &config[provider.secret_field()];
    if let Some(name) = secret.as_str().filter(|name| !name.is_empty())
        && name.split(':').filter(|part| !part.is_empty()).count() != 2
    {
        let path = format!("{path}.{}", provider.secret_field());
        errors.push(FieldError::invalid(
            path,
            secret,
            "must reference a Secret as NAMESPACE:NAME",
        ));
    }
    for (i, pool) in at(config, &format!("/{}", provider.pools_field()))
        .as_array()
        .into_iter()
        .flatten()
        .enumerate()
    {
        let (holder, min, max) = match provider {
            Provider::Eks => ("", "minSize", "maxSize"),
            Provider::Aks => ("", "minCount", "maxCount"),
            Provider::Gke => ("/autoscaling", "minNodeCount", "maxNodeCount"),
        };
        let holder = at(pool, holder);
        if let (Some(least), Some(most)) = (holder[min].as_i64(), holder[max].as_i64())
            && least > most
        {
            let path = format!("{path}.{}[{i}].{min}", provider.pools_field());
            let why = format!("must not be greater than {max} ({most})");
            errors.push(FieldError::invalid(path, &holder[min], &why));
        }
    }
    if provider == Provider::Eks
        && config["publicAccess"] == false
        && config["privateAccess"] == false
    {
        let why = "at least one of publicAccess and privateAccess must be true";
        errors.push(FieldError::invalid(
            format!("{path}.privateAccess"),
            &false.into(),
            why,
        ));
    }
    if provider == Provider::Gke {
        let is_set = |field: &str| {
            config[field]
                .as_str()
                .is_some_and(|is_set| !is_set.is_empty())
        };
        match (is_set("region"), is_set("zone")) {
            (false, false) => {
                errors.push(FieldError::required(
                    format!("{path}.region"),
                    "either region or zone must be set",
                ));
            }
            (true, true) => {
                let why = "may not be set together with region";
                errors.push(FieldError::forbidden(format!("{path}.zone"), why));
            }
            _ => {}
        }
        let pools = config["nodePools"]
            .as_array()
            .is_some_and(|pools| !pools.is_empty());
        if config["autopilotConfig"]["enabled"] == true && pools {
            let why = "may not be set for an Autopilot cluster";
            errors.push(FieldError::forbidden(format!("{path}.nodePools"), why));
        }
    }
    errors
}

/// Rejects changes to immutable fields. A create-only field may still be set to the value that the cloud reports, or
/// to one that it had before it changed there.
pub(crate) fn validate_update(new: &Value, old: &Value) -> Vec<FieldError> {
    let mut errors = Vec::new();
    let (Some((provider, new_config)), Some((before, old_config))) = (
        Provider::of(at(new, "/spec")),
        Provider::of(at(old, "/spec")),
    ) else {
        return errors;
    };
    if provider != before {
        let why = format!("the provider cannot be changed from {}", before.name());
        errors.push(FieldError::forbidden(
            format!("spec.{}", provider.config_field()),
            &why,
        ));
        return errors;
    }
    let status = at(old, "/status");
    let upstream = &status[provider.status_field()]["upstreamSpec"];
    let path = format!("spec.{}", provider.config_field());
    let mut old_config = old_config.clone();
    if old_config["imported"] == false && new_config["imported"] == true {
        let status = HostedClusterStatus::deserialize(status).unwrap_or_default();
        if !status.has_made(provider) {
            // This object has not created a cluster yet, so it may adopt an existing one instead.
            old_config["imported"] = true.into();
        }
    }
    let is_former = |path: &str, value: &Value| {
        let mut former = items(status, "/formerValues").iter();
        former.any(|one| one["value"] == *value && path.strip_prefix('.') == one["path"].as_str())
    };
    validate_immutable(
        provider.fields(),
        [new_config, &old_config, upstream],
        (&path, ""),
        &is_former,
        &mut errors,
    );
    if provider == Provider::Eks {
        errors.extend(sizes_out_of_range(new_config, &old_config, upstream));
    }
    errors
}

/// Returns an error for each node group that gets a size which EKS would reject.
fn sizes_out_of_range(new: &Value, old: &Value, upstream: &Value) -> Vec<FieldError> {
    let mut errors = Vec::new();
    for (index, group) in items(new, "/nodeGroups").iter().enumerate() {
        let [before, in_force] = [old, upstream].map(|config| {
            let mut groups = items(config, "/nodeGroups").iter();
            groups
                .find(|other| other["nodegroupName"] == group["nodegroupName"])
                .unwrap_or(&Value::Null)
        });
        let desired = &group["desiredSize"];
        // A stored size must not block other edits, and the controller writes the cloud's size into the spec.
        if *desired == before["desiredSize"] || *desired == in_force["desiredSize"] {
            continue;
        }
        let bound = |field: &str| group[field].as_i64().or(in_force[field].as_i64());
        let why = match (desired.as_i64(), bound("minSize"), bound("maxSize")) {
            (Some(size), Some(least), _) if size < least => {
                format!("must not be less than minSize ({least})")
            }
            (Some(size), _, Some(most)) if size > most => {
                format!("must not be greater than maxSize ({most})")
            }
            _ => continue,
        };
        errors.push(FieldError::invalid(
            format!("spec.eksConfig.nodeGroups[{index}].desiredSize"),
            desired,
            &why,
        ));
    }
    errors
}

/// `path` has the indexes of list items, for errors, and `keyed_path` has their keys.
fn validate_immutable(
    fields: &[Field],
    values: [&Value; 3],
    (path, keyed_path): (&str, &str),
    is_former: &dyn Fn(&str, &Value) -> bool,
    errors: &mut Vec<FieldError>,
) {
    for field in fields {
        let [new, old, upstream] = values.map(|value| &value[field.name]);
        let [path, keyed_path] = [path, keyed_path].map(|path| format!("{path}.{}", field.name));
        if field.usage == Use::Identity {
            // Identity fields cannot be added or removed either: replacing a region with a zone identifies another cluster.
            let part = |value: &Value| Some(value.clone()).filter(|it| !it.is_null() && *it != "");
            if part(new) != part(old) {
                errors.push(FieldError::invalid(path, new, "field is immutable"));
            }
            continue;
        }
        if field.is_immutable() && !matches!(field.form, Form::Struct(_)) {
            let managed = !old.is_null() && !new.is_null();
            if managed && new != old && new != upstream && !is_former(&keyed_path, new) {
                errors.push(FieldError::invalid(path, new, "field is immutable"));
            }
            continue;
        }
        match field.form {
            Form::Struct(fields) => validate_immutable(
                fields,
                [new, old, upstream],
                (&path, &keyed_path),
                is_former,
                errors,
            ),
            Form::Keyed(key, fields) => {
                for (i, item) in new.as_array().into_iter().flatten().enumerate() {
                    let same = |list: &Value| {
                        let items = list.as_array().into_iter().flatten();
                        items.clone().find(|other| other[key] == item[key]).cloned()
                    };
                    if let Some(old) = same(old) {
                        let upstream = same(upstream).unwrap_or_default();
                        let name = item[key].as_str().unwrap_or_default();
                        let paths = (&*format!("{path}[{i}]"), &*format!("{keyed_path}[{name}]"));
                        validate_immutable(
                            fields,
                            [item, &old, &upstream],
                            paths,
                            is_former,
                            errors,
                        );
                    }
                }
            }
            _ => {}
        }
    }
}
