//! The scale subresource: a view of an object's replicas in `autoscaling/v1`.

use std::sync::LazyLock;

use bytes::Bytes;
use evenkeel_shared::field::FieldError;
use http::StatusCode;
use serde_json::{Value, json};

use super::{
    Answer, Call, managed,
    update::{self, Candidate, Part, Source},
    write,
};
use crate::{
    kind::{Cell, Column, Kind, SubresourceKind},
    object::{encode, meta},
    protobuf::Decoder,
    request::{
        body,
        query::{FieldValidation, WriteOptions},
    },
    server::Server,
    status::Failure,
};

const API_VERSION: &str = "autoscaling/v1";

/// The Scale kind, whose table shows the desired and observed replicas.
static SCALE: LazyLock<Kind> = LazyLock::new(|| {
    let replicas = |name: &'static str, description: &'static str, cell| Column {
        name: name.into(),
        type_: "integer".into(),
        format: "".into(),
        priority: 0,
        description: description.into(),
        cell: Cell::Computed(cell),
    };
    let mut kind = Kind::new("autoscaling", "v1", "Scale", "scales", "scale");
    kind.builtin = true;
    kind.protobuf = Decoder::of(API_VERSION, "Scale");
    let name = Column {
        name: "Name".into(),
        type_: "string".into(),
        format: "".into(),
        priority: 0,
        description: "".into(),
        cell: Cell::Pointer("/metadata/name"),
    };
    let columns = [
        name,
        replicas(
            "Desired",
            "replicas is the desired number of instances for the scaled object.",
            |scale, _| count(scale, "/spec/replicas"),
        ),
        replicas(
            "Available",
            "replicas is the actual number of observed instances of the scaled object.",
            |scale, _| count(scale, "/status/replicas"),
        ),
    ];
    kind.columns.splice(0..0, columns);
    if let Some(age) = kind.columns.last_mut() {
        age.type_ = "string".into();
        age.description = CREATED.into();
    }
    kind
});

/// Returns the Scale kind.
pub(crate) fn kind() -> &'static Kind {
    &SCALE
}

/// The description of the Age column in kube-apiserver.
const CREATED: &str = "CreationTimestamp is a timestamp representing the server time when this object was created. It is not guaranteed to be set in happens-before order across separate operations. Clients may not set this value. It is represented in RFC3339 form and is in UTC.\n\nPopulated by the system. Read-only. Null for lists. More info: https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md#metadata";

fn count(scale: &Value, pointer: &str) -> Value {
    scale.pointer(pointer).cloned().unwrap_or_else(|| 0.into())
}

/// Returns the kind whose columns a subresource's Table uses: Scale for the scale of a built-in kind, otherwise `kind`.
pub(crate) fn shown_as<'a>(kind: &'a Kind, part: Option<&SubresourceKind>) -> &'a Kind {
    match part {
        Some(SubresourceKind::Scale { .. }) if kind.builtin => &SCALE,
        _ => kind,
    }
}

/// The JSON pointers to a kind's replicas and selector.
#[derive(Clone, Copy)]
struct Paths {
    spec_replicas: &'static str,
    status_replicas: &'static str,
    label_selector: Option<&'static str>,
}

impl Paths {
    fn of(kind: &Kind) -> Result<Self, Failure> {
        kind.subresources
            .iter()
            .find_map(|subresource| match subresource.kind {
                SubresourceKind::Scale {
                    spec_replicas,
                    status_replicas,
                    label_selector,
                } => Some(Self {
                    spec_replicas,
                    status_replicas,
                    label_selector,
                }),
                _ => None,
            })
            .ok_or_else(Failure::unknown_path)
    }
}

/// Returns the JSON pointer to the desired replicas, if the kind has a scale subresource.
pub(crate) fn replicas_of(kind: &Kind) -> Option<&'static str> {
    Paths::of(kind).ok().map(|paths| paths.spec_replicas)
}

/// Returns the Scale of an object, or `None` for a custom resource whose replicas are not set.
fn view(object: &Value, paths: Paths, builtin: bool) -> Option<Value> {
    let replicas = object.pointer(paths.spec_replicas).and_then(Value::as_i64);
    if replicas.is_none() && !builtin {
        return None;
    }
    let mut metadata = json!({});
    for field in [
        "name",
        "namespace",
        "uid",
        "resourceVersion",
        "creationTimestamp",
    ] {
        let text = meta::text(object, field);
        if !text.is_empty() {
            metadata[field] = text.into();
        }
    }
    let mut spec = json!({});
    if let Some(replicas) = replicas.filter(|replicas| *replicas != 0) {
        spec["replicas"] = replicas.into();
    }
    let current = object
        .pointer(paths.status_replicas)
        .and_then(Value::as_i64)
        .unwrap_or_default();
    let mut status = json!({"replicas": current});
    let selector = paths
        .label_selector
        .and_then(|path| object.pointer(path))
        .map(selector_text)
        .unwrap_or_default();
    if !selector.is_empty() {
        status["selector"] = selector.into();
    }
    Some(json!({
        "kind": "Scale",
        "apiVersion": API_VERSION,
        "metadata": metadata,
        "spec": spec,
        "status": status,
    }))
}

/// Formats a label selector as a string. A kind may already store it as one.
fn selector_text(selector: &Value) -> String {
    if let Some(text) = selector.as_str() {
        return text.to_owned();
    }
    let labels = selector.get("matchLabels").unwrap_or(selector);
    let mut terms = labels
        .as_object()
        .into_iter()
        .flatten()
        .filter_map(|(key, value)| Some(format!("{key}={}", value.as_str()?)))
        .collect::<Vec<_>>();
    for expression in selector
        .get("matchExpressions")
        .and_then(Value::as_array)
        .into_iter()
        .flatten()
    {
        let key = expression["key"].as_str().unwrap_or_default();
        let mut values = expression["values"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(Value::as_str)
            .collect::<Vec<_>>();
        values.sort_unstable();
        let values = values.join(",");
        terms.push(match expression["operator"].as_str() {
            Some("In") => format!("{key} in ({values})"),
            Some("NotIn") => format!("{key} notin ({values})"),
            Some("DoesNotExist") => format!("!{key}"),
            _ => key.to_owned(),
        });
    }
    terms.sort();
    terms.join(",")
}

/// Reads the scale of an object.
pub(crate) fn get(server: &Server, call: &Call) -> Result<Answer, Failure> {
    let paths = Paths::of(&call.kind)?;
    let current = server
        .store()
        .get(&call.key(&call.name))
        .ok_or_else(|| call.not_found(&call.name))?;
    let object = encode::decode(&current, &call.kind);
    view(&object, paths, call.kind.builtin)
        .map(Answer::value)
        .ok_or_else(|| no_replicas(paths))
}

fn no_replicas(paths: Paths) -> Failure {
    let path = paths.spec_replicas.replace('/', ".");
    Failure::internal(format!(
        "Internal error occurred: the spec replicas field \"{path}\" does not exist"
    ))
    .with_details(json!({"causes": [{
        "message": format!("the spec replicas field \"{path}\" does not exist"),
    }]}))
}

/// Decodes a Scale from the body of a PUT, and returns it with its warnings.
pub(crate) fn decode(
    call: &Call,
    text: &Bytes,
    media: body::Media,
    validation: FieldValidation,
) -> Result<(Value, Vec<String>), Failure> {
    // The CRD handler of kube-apiserver has no Scale type registered, and reports that for any malformed Scale.
    let misread = |failure: Failure| {
        if call.kind.builtin || failure.code != StatusCode::BAD_REQUEST {
            return failure;
        }
        Failure::bad_request("no kind is registered for the type v1.Scale in scheme \"evenkeel\"")
    };
    let mut read = body::object(text, media, &SCALE).map_err(misread)?;
    let warnings = write::take_in(&mut read, &SCALE, validation).map_err(misread)?;
    write::settle_name(call, &read.object)?;
    Ok((read.object, warnings))
}

/// Replaces the replicas of an object.
pub(crate) async fn update(
    server: &Server,
    call: &Call,
    options: &WriteOptions,
    text: &Bytes,
    media: body::Media,
) -> Result<Answer, Failure> {
    let (wanted, warnings) = decode(call, text, media, options.field_validation)?;
    match change(server, call, options, |_| Ok(wanted.clone())).await {
        Ok(mut answer) => {
            answer.warnings.splice(0..0, warnings);
            Ok(answer)
        }
        Err(failure) => Err(failure.with_warnings(warnings)),
    }
}

/// Updates the replicas of an object. `next` computes the desired Scale from the current one.
pub(crate) async fn change(
    server: &Server,
    call: &Call,
    options: &WriteOptions,
    mut next: impl FnMut(&Value) -> Result<Value, Failure>,
) -> Result<Answer, Failure> {
    let paths = Paths::of(&call.kind)?;
    let answer = update::change(server, call, options, Part::Scale, Source::Put, |old| {
        // Treat the object as built-in, so that unset replicas can be set.
        let shown = view(old, paths, true).ok_or_else(|| no_replicas(paths))?;
        let scale = next(&shown)?;
        let replicas = replicas(&scale, call)?;
        let mut object = old.clone();
        set_pointer(&mut object, paths.spec_replicas, replicas.into());
        for field in ["resourceVersion", "uid"] {
            meta::copy(&mut object, &scale, field);
        }
        Ok(Candidate::new(object))
    })
    .await?;
    of_object(call, paths, answer)
}

/// Converts a response with the parent object to a response with its Scale.
fn of_object(call: &Call, paths: Paths, mut answer: Answer) -> Result<Answer, Failure> {
    let (code, warnings) = (answer.code, std::mem::take(&mut answer.warnings));
    let object = answer.into_value(&call.kind);
    let scale = view(&object, paths, call.kind.builtin).ok_or_else(|| no_replicas(paths))?;
    Ok(Answer {
        code,
        warnings,
        ..Answer::value(scale)
    })
}

/// Handles a server-side apply of a Scale. The manager owns the object's replicas through the subresource.
pub(crate) async fn apply(
    server: &Server,
    call: &Call,
    options: &WriteOptions,
    text: &[u8],
) -> Result<Answer, Failure> {
    let paths = Paths::of(&call.kind)?;
    let scale = body::yaml(text).map_err(Failure::bad_request)?;
    if scale["kind"] != SCALE.kind || scale["apiVersion"] != API_VERSION {
        return Err(Failure::bad_request(
            "no kind is registered for the type v1.Scale in scheme \"evenkeel\"",
        ));
    }
    write::settle_name(call, &scale)?;
    let mut config = json!({
        "apiVersion": call.kind.api_version(),
        "kind": call.kind.kind,
        "metadata": {"name": call.name},
    });
    if let Some(namespace) = &call.namespace {
        meta::set(&mut config, "namespace", namespace.as_str());
    }
    if scale.pointer("/spec/replicas").is_some() {
        let replicas = replicas(&scale, call)?;
        set_pointer(&mut config, paths.spec_replicas, replicas.into());
    }
    meta::copy(&mut config, &scale, "resourceVersion");
    let answer = update::change(server, call, options, Part::Scale, Source::Put, |old| {
        let default = |object: &mut Value| write::fill_in_applied(object, &call.kind);
        let mut object = managed::applied(call, options, Some(old), &config, &default)
            .map_err(|failure| as_scaled(call, failure))?;
        meta::copy(&mut object, &config, "resourceVersion");
        forget_time(&mut object);
        Ok(Candidate {
            object,
            tracked: true,
            warnings: Vec::new(),
        })
    })
    .await?;
    of_object(call, paths, answer)
}

/// Rewrites an apply conflict to name the API version of Scale instead of that of the parent object.
fn as_scaled(call: &Call, mut failure: Failure) -> Failure {
    let (own, scale) = (
        format!(" using {}", call.kind.api_version()),
        format!(" using {API_VERSION}"),
    );
    failure.message = failure.message.replace(&own, &scale);
    let causes = failure.details["causes"].as_array_mut();
    for cause in causes.into_iter().flatten() {
        if let Some(message) = cause["message"].as_str() {
            cause["message"] = message.replace(&own, &scale).into();
        }
    }
    failure
}

/// Removes the time from the managedFields entries of the scale subresource, as kube-apiserver does.
fn forget_time(object: &mut Value) {
    let entries = object.pointer_mut("/metadata/managedFields");
    let entries = entries.and_then(Value::as_array_mut);
    for entry in entries.into_iter().flatten() {
        if entry["subresource"] == "scale"
            && let Some(entry) = entry.as_object_mut()
        {
            entry.remove("time");
        }
    }
}

/// Returns the desired replicas of a Scale. An omitted value means 0.
fn replicas(scale: &Value, call: &Call) -> Result<i64, Failure> {
    let wanted = match scale.pointer("/spec/replicas") {
        None | Some(Value::Null) => 0,
        Some(value) => value
            .as_i64()
            .filter(|replicas| i32::try_from(*replicas).is_ok())
            .ok_or_else(|| {
                Failure::bad_request(format!(
                    "Scale in version \"v1\" cannot be handled as a Scale: spec.replicas: expected a 32-bit integer, got {}",
                    crate::json_type::type_name(value)
                ))
            })?,
    };
    // For a custom resource, the schema decides whether negative values are valid.
    if wanted < 0 && call.kind.builtin {
        return Err(Failure::invalid(
            "autoscaling",
            "Scale",
            &call.name,
            &[FieldError::invalid(
                "spec.replicas",
                &json!(wanted),
                "must be greater than or equal to 0",
            )],
        ));
    }
    Ok(wanted)
}

/// Sets the value at a JSON pointer that has no escapes, creating missing parent objects.
fn set_pointer(object: &mut Value, pointer: &str, value: Value) {
    let mut place = object;
    for field in pointer.split('/').skip(1) {
        if !place.is_object() {
            *place = json!({});
        }
        place = &mut place[field];
    }
    *place = value;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::{table, table::Include};

    #[test]
    fn the_scale_of_a_built_in_kind_is_a_table_of_replicas() {
        let part = SubresourceKind::Scale {
            spec_replicas: "/spec/replicas",
            status_replicas: "/status/replicas",
            label_selector: None,
        };
        let now = "2026-01-01T00:00:09Z".parse().expect("a time");
        let metadata = json!({"name": "web", "creationTimestamp": "2026-01-01T00:00:00Z"});
        for (name, builtin, scale, names, cells) in [
            (
                "scaled",
                true,
                json!({"metadata": metadata, "spec": {"replicas": 3}, "status": {"replicas": 2}}),
                json!(["Name", "Desired", "Available", "Age"]),
                json!(["web", 3, 2, "9s"]),
            ),
            (
                "scaled to zero",
                true,
                json!({"metadata": metadata, "spec": {}, "status": {"replicas": 0}}),
                json!(["Name", "Desired", "Available", "Age"]),
                json!(["web", 0, 0, "9s"]),
            ),
            (
                "custom resource",
                false,
                json!({"metadata": metadata}),
                json!(["Name", "Age"]),
                json!(["web", "9s"]),
            ),
        ] {
            let mut kind = Kind::new("apps", "v1", "Deployment", "deployments", "deployment");
            kind.builtin = builtin;
            let shown = shown_as(&kind, Some(&part));
            let table = table::one(&scale, shown, "v1", Include::None, now);
            let columns = table["columnDefinitions"].as_array().expect("columns");
            let heads = columns.iter().map(|column| column["name"].clone());
            assert_eq!(Value::from(heads.collect::<Vec<_>>()), names, "{name}");
            assert_eq!(table["rows"][0]["cells"], cells, "{name}");
        }
    }
}
