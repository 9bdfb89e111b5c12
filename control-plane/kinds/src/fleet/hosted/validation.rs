//! The rules of a HostedCluster, by the table of fields.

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

use crate::json::at;

/// Items of one list, keys of one map.
const ITEMS_MAX: usize = 1000;
/// Bytes of one text. User data are the longest: AWS takes 16 KiB before base64.
const TEXT_MAX: usize = 32 * 1024;

/// The rules of a spec that has its type.
pub fn spec(spec: &Value) -> Vec<FieldError> {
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
            let why = format!("exactly one of {} is needed", fields.join(", "));
            errors.push(FieldError::required("spec", &why));
        }
        [_] => {}
        [first, ref others @ ..] => {
            for other in others {
                let why = format!("{first} is there already, and only one may be");
                errors.push(FieldError::forbidden(format!("spec.{other}"), &why));
            }
        }
    }
    if let Some((provider, config)) = Provider::of(spec) {
        let path = format!("spec.{}", provider.config_field());
        structure(provider.fields(), config, &path, &mut errors);
        errors.extend(of_provider(provider, config, &path));
    }
    errors
}

fn structure(fields: &[Field], value: &Value, path: &str, errors: &mut Vec<FieldError>) {
    for field in fields {
        let (value, path) = (&value[field.name], format!("{path}.{}", field.name));
        if value.is_null() || (field.required && value == "") {
            if field.required {
                errors.push(FieldError::required(path, ""));
            }
            continue;
        }
        one(field, field.form, value, &path, errors);
    }
}

fn one(field: &Field, form: Form, value: &Value, path: &str, errors: &mut Vec<FieldError>) {
    let count = value
        .as_array()
        .map_or(0, Vec::len)
        .max(value.as_object().map_or(0, serde_json::Map::len));
    if count > ITEMS_MAX {
        errors.push(FieldError::too_many(path, count, ITEMS_MAX));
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
                let why = "must be a Kubernetes version (1.34, or more exactly)";
                errors.push(FieldError::invalid(path, value, why));
            }
        }
        Form::Integer if value.as_i64().is_some_and(i64::is_negative) => {
            errors.push(FieldError::invalid(path, value, "must be 0 or more"));
        }
        Form::Integer | Form::Boolean => {}
        Form::Set(element) => {
            for (i, item) in value.as_array().into_iter().flatten().enumerate() {
                one(field, *element, item, &format!("{path}[{i}]"), errors);
            }
        }
        Form::Map => {
            for (key, text) in value.as_object().into_iter().flatten() {
                if key.len() > TEXT_MAX || text.as_str().is_some_and(|text| text.len() > TEXT_MAX) {
                    errors.push(FieldError::too_long(format!("{path}[{key}]"), TEXT_MAX));
                }
            }
        }
        Form::Struct(fields) | Form::Whole(fields) => structure(fields, value, path, errors),
        Form::Keyed(key, fields) => {
            let mut seen = BTreeSet::new();
            for (i, item) in value.as_array().into_iter().flatten().enumerate() {
                let path = format!("{path}[{i}]");
                structure(fields, item, &path, errors);
                if let Some(name) = item[key].as_str().filter(|name| !seen.insert(*name)) {
                    errors.push(FieldError::duplicate(format!("{path}.{key}"), &name.into()));
                }
            }
        }
    }
}

/// `1.34`, `1.34.2`, `1.34.2-gke.100`.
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

/// What the table does not say.
fn of_provider(provider: Provider, config: &Value, path: &str) -> Vec<FieldError> {
    let mut errors = Vec::new();
    let secret = &config[provider.secret_field()];
    if let Some(name) = secret.as_str().filter(|name| !name.is_empty())
        && name.split(':').filter(|part| !part.is_empty()).count() != 2
    {
        let path = format!("{path}.{}", provider.secret_field());
        errors.push(FieldError::invalid(
            path,
            secret,
            "must be namespace:name of a Secret",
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
            let why = format!("must not be more than {max}, which is {most}");
            errors.push(FieldError::invalid(path, &holder[min], &why));
        }
    }
    if provider == Provider::Eks
        && config["publicAccess"] == false
        && config["privateAccess"] == false
    {
        let why = "the API server must be reached in one way at least";
        errors.push(FieldError::invalid(
            format!("{path}.privateAccess"),
            &false.into(),
            why,
        ));
    }
    if provider == Provider::Gke {
        let place = |field: &str| {
            config[field]
                .as_str()
                .is_some_and(|place| !place.is_empty())
        };
        match (place("region"), place("zone")) {
            (false, false) => {
                errors.push(FieldError::required(
                    format!("{path}.region"),
                    "this or the zone",
                ));
            }
            (true, true) => {
                let why = "region is there already, and only one may be";
                errors.push(FieldError::forbidden(format!("{path}.zone"), why));
            }
            _ => {}
        }
        let pools = config["nodePools"]
            .as_array()
            .is_some_and(|pools| !pools.is_empty());
        if config["autopilotConfig"]["enabled"] == true && pools {
            let why = "an Autopilot cluster has no node pools of its own";
            errors.push(FieldError::forbidden(format!("{path}.nodePools"), why));
        }
    }
    errors
}

/// What may not change. A field that is decided at creation may still take the value that the cloud has.
pub fn change(new: &Value, old: &Value) -> Vec<FieldError> {
    let mut errors = Vec::new();
    let (Some((provider, wanted)), Some((before, had))) = (
        Provider::of(at(new, "/spec")),
        Provider::of(at(old, "/spec")),
    ) else {
        return errors;
    };
    if provider != before {
        let why = format!("the cluster is in {}", before.name());
        errors.push(FieldError::forbidden(
            format!("spec.{}", provider.config_field()),
            &why,
        ));
        return errors;
    }
    let status = at(old, "/status");
    let upstream = &status[provider.status_field()]["upstreamSpec"];
    let path = format!("spec.{}", provider.config_field());
    let mut had = had.clone();
    if had["imported"] == false && wanted["imported"] == true {
        let status = HostedClusterStatus::deserialize(status).unwrap_or_default();
        if !status.has_made(provider) {
            // What exists already is adopted.
            had["imported"] = true.into();
        }
    }
    immutable(
        provider.fields(),
        [wanted, &had, upstream],
        &path,
        &mut errors,
    );
    errors
}

fn immutable(fields: &[Field], values: [&Value; 3], path: &str, errors: &mut Vec<FieldError>) {
    for field in fields {
        let [new, old, upstream] = values.map(|value| &value[field.name]);
        let path = format!("{path}.{}", field.name);
        if field.usage == Use::Identity {
            // Nor is a part of it given or taken away: a region for a zone is another place.
            let part = |value: &Value| Some(value.clone()).filter(|it| !it.is_null() && *it != "");
            if part(new) != part(old) {
                errors.push(FieldError::invalid(path, new, "field is immutable"));
            }
            continue;
        }
        if field.is_immutable() && !matches!(field.form, Form::Struct(_)) {
            let managed = !old.is_null() && !new.is_null();
            if managed && new != old && new != upstream {
                errors.push(FieldError::invalid(path, new, "field is immutable"));
            }
            continue;
        }
        match field.form {
            Form::Struct(fields) => immutable(fields, [new, old, upstream], &path, errors),
            Form::Keyed(key, fields) => {
                for (i, item) in new.as_array().into_iter().flatten().enumerate() {
                    let same = |list: &Value| {
                        let items = list.as_array().into_iter().flatten();
                        items.clone().find(|other| other[key] == item[key]).cloned()
                    };
                    if let Some(old) = same(old) {
                        let upstream = same(upstream).unwrap_or_default();
                        let path = format!("{path}[{i}]");
                        immutable(fields, [item, &old, &upstream], &path, errors);
                    }
                }
            }
            _ => {}
        }
    }
}
